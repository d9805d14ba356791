//! Lets a listing skip the keys that an attempt has copied, such as those that it has deleted.

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_store::{Entry, KeyHasher, Tables};

/// Ranges of hashes in which all keys of the slot have copies.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    end_by_start: BTreeMap<(Database, u64), u64>,
    slot_version: Option<Version>,
}

impl Gaps {
    /// A listing locks nothing, so another client may have added a key to a gap.
    pub(super) fn forget_unless_at(&mut self, slot_version: Version) {
        if self.slot_version.replace(slot_version) != Some(slot_version) {
            self.end_by_start.clear();
        }
    }

    /// Walks over the selected database's entries without copies, and remembers the gaps between
    /// them. A key that is copied must stay so.
    pub(super) fn walk(
        &mut self,
        slot: &Tables,
        hasher: &KeyHasher,
        from: u64,
        mut is_copied: impl FnMut(&[u8]) -> bool,
        mut visit: impl FnMut(u64, Entry<'_>) -> bool,
    ) {
        let (database, mut next, mut continues) = (slot.database(), Some(from), true);
        let (mut start, mut has_skipped) = (from, false);
        while let Some(from) = next.take().filter(|_| continues) {
            slot.selected.walk(hasher, from, |hash, entry| {
                if is_copied(entry.key) {
                    (next, has_skipped) = (self.end_of_gap(database, hash), true);
                    return next.is_none();
                }
                if std::mem::take(&mut has_skipped) {
                    self.insert(database, start..hash);
                }
                start = hash.saturating_add(1);
                continues &= visit(hash, entry);
                continues
            });
        }
        if continues && has_skipped {
            self.insert(database, start..u64::MAX);
        }
    }

    fn end_of_gap(&self, database: Database, hash: u64) -> Option<u64> {
        let (_, &end) = self.end_by_start.range((database, 0)..=(database, hash)).next_back()?;
        (end > hash).then_some(end)
    }

    /// Replaces the gaps that start within the new one.
    fn insert(&mut self, database: Database, Range { start, end }: Range<u64>) {
        if start < end {
            let within = (database, start)..(database, end);
            while let Some((&inner, _)) = self.end_by_start.range(within.clone()).next() {
                self.end_by_start.remove(&inner);
            }
            self.end_by_start.insert((database, start), end);
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;

    const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

    fn put(slot: &mut Tables, keys: Range<u16>) {
        for key in keys.map(u16::to_be_bytes) {
            slot.selected.put(HASHER.hash(&key), &Entry::new(&key, b"", Version::ZERO));
        }
    }

    /// How many keys are visited and examined, if those below `copied` have copies.
    fn walk(gaps: &mut Gaps, slot: &Tables, copied: u16) -> (usize, usize) {
        let (mut visited, mut examined) = (0, 0);
        let is_copied = |key: &[u8]| {
            examined += 1;
            key < &copied.to_be_bytes()[..]
        };
        gaps.walk(slot, &HASHER, 0, is_copied, |_, _| {
            visited += 1;
            true
        });
        (visited, examined)
    }

    #[test]
    fn a_second_walk_examines_one_copied_key_for_each_gap() {
        let (mut gaps, mut slot) = (Gaps::default(), Tables::new());
        put(&mut slot, 0..1000);
        for copied in [0, 500, 990, 1000] {
            let left = 1000 - usize::from(copied);
            assert_eq!(walk(&mut gaps, &slot, copied).0, left);
            let (visited, examined) = walk(&mut gaps, &slot, copied);
            assert!(visited == left && examined <= 2 * left + 1, "{visited}, {examined}");
        }
    }

    #[test]
    fn a_key_that_is_added_to_a_gap_is_visited() {
        let (mut gaps, mut slot) = (Gaps::default(), Tables::new());
        put(&mut slot, 0..100);
        gaps.forget_unless_at(Version::ZERO);
        assert_eq!(walk(&mut gaps, &slot, 100).0, 0);
        put(&mut slot, 100..105);
        gaps.forget_unless_at(Version::ZERO.next());
        assert_eq!(walk(&mut gaps, &slot, 100).0, 5);
    }
}
