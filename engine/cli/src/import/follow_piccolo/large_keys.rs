//! Decides how a mark of a large key is followed: by its elements, by a whole copy now, or by a
//! whole copy once the key has stopped changing.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::collection::Kind;

use super::marks::{Key, Part};
use crate::deadline::Deadline;
use crate::import::source::scan::LargeKey;

/// A smaller key is copied at each change.
const POSTPONED_BYTES_MIN: usize = 1 << 20;
/// A postponed key is copied once it has had no change for this long, or at the cut-over.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// Bounds the memory for the entries. Further keys are copied at each change.
const ENTRY_BYTES_MAX: usize = 32 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 160;

#[derive(Default)]
pub(super) struct LargeKeys {
    entries: BTreeMap<Key, Entry>,
    entry_bytes: usize,
}

pub(super) struct Entry {
    pub(super) bytes: usize,
    pub(super) copy_time: Duration,
    /// The type, if the target has a complete copy whose elements can be followed.
    followed_kind: Option<Kind>,
    is_postponed: bool,
    quiet_at: Deadline,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Plan {
    CopyWhole,
    CopyElements,
    Postpone,
}

impl LargeKeys {
    /// Records a whole copy.
    pub(super) fn insert(&mut self, database: u64, key: LargeKey, copy_time: Duration) {
        let LargeKey { name, bytes, persistent_kind } = key;
        if self.entry_bytes < ENTRY_BYTES_MAX || bytes >= POSTPONED_BYTES_MIN {
            let (key, quiet_at) = ((database, name), Deadline::after(QUIET_TIME));
            let followed_kind = persistent_kind.filter(|kind| *kind != Kind::List);
            self.remove(&key);
            self.entry_bytes += entry_bytes(&key);
            self.entries.insert(
                key,
                Entry { bytes, copy_time, followed_kind, is_postponed: false, quiet_at },
            );
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.entry_bytes -= self.entries.remove(key).map_or(0, |_| entry_bytes(key));
    }

    pub(super) fn plan(&mut self, key: &Key, part: &Part) -> Plan {
        let Some(entry) = self.entries.get_mut(key) else { return Plan::CopyWhole };
        if *part != Part::Whole && entry.followed_kind.is_some() {
            // The key does not count as changing: after one more copy, it is followed again.
            return if entry.is_postponed { Plan::Postpone } else { Plan::CopyElements };
        }
        let quiet_at = std::mem::replace(&mut entry.quiet_at, Deadline::after(QUIET_TIME));
        entry.is_postponed |= quiet_at.remaining().is_some() && entry.bytes >= POSTPONED_BYTES_MIN;
        if entry.is_postponed { Plan::Postpone } else { Plan::CopyWhole }
    }

    pub(super) fn followed_kind(&self, key: &Key) -> Option<Kind> {
        self.entries.get(key).filter(|it| !it.is_postponed)?.followed_kind
    }

    /// A key that was deleted without a mark may be created again, with marks of only its elements.
    /// So the next mark of any key in these databases, given as bits, copies it whole.
    pub(super) fn forget(&mut self, databases: u64) {
        if databases != 0 {
            self.entries
                .retain(|(database, _), it| it.is_postponed || databases >> database & 1 == 0);
            self.entry_bytes = self.entries.keys().map(entry_bytes).sum();
        }
    }

    pub(super) fn is_postponed(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|it| it.is_postponed)
    }

    pub(super) fn postponed(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        self.entries.iter().filter(|(_, it)| it.is_postponed)
    }

    /// The postponed keys that are to be copied now.
    pub(super) fn due(&self, is_cut_over: bool) -> Vec<Key> {
        let due =
            self.postponed().filter(|(_, it)| is_cut_over || it.quiet_at.remaining().is_none());
        due.map(|(key, _)| key.clone()).collect()
    }
}

fn entry_bytes((_, name): &Key) -> usize {
    name.len() + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(bytes: usize, persistent_kind: Option<Kind>) -> (LargeKeys, Key) {
        let mut keys = LargeKeys::default();
        keys.insert(2, LargeKey { name: b"k".into(), bytes, persistent_kind }, Duration::ZERO);
        (keys, (2, b"k".into()))
    }

    fn element() -> Part {
        Part::Element(b"e".into())
    }

    #[test]
    fn a_key_that_keeps_changing_waits_for_the_cut_over_unless_it_is_small() {
        let (mut keys, key) = copied(POSTPONED_BYTES_MIN, None);
        assert_eq!(keys.plan(&key, &element()), Plan::Postpone);
        assert_eq!((keys.due(false), keys.due(true)), (vec![], vec![key]));
        let (mut keys, key) = copied(POSTPONED_BYTES_MIN - 1, None);
        assert_eq!(keys.plan(&key, &element()), Plan::CopyWhole);
    }

    #[test]
    fn elements_are_followed_only_while_the_copy_is_current() {
        let (mut keys, key) = copied(POSTPONED_BYTES_MIN, Some(Kind::Set));
        keys.forget(1 << 3);
        assert_eq!(keys.plan(&key, &element()), Plan::CopyElements);
        keys.forget(1 << 2);
        assert_eq!(keys.plan(&key, &element()), Plan::CopyWhole);

        let (mut keys, key) = copied(POSTPONED_BYTES_MIN, Some(Kind::Set));
        assert_eq!(keys.plan(&key, &Part::Whole), Plan::Postpone);
        keys.forget(1 << 2);
        assert_eq!((keys.plan(&key, &element()), keys.followed_kind(&key)), (Plan::Postpone, None));
        assert_eq!(keys.due(true), [key]);
    }
}
