//! Iteration over a table in hash order, for SCAN, snapshots, eviction and defragmentation.

use super::SlotTable;
use crate::raw::EntryHandle;
use crate::{Entry, KeyHasher};

/// The top hash bits that a SCAN cursor holds. With 25 million entries in one slot, about 24
/// entries share each value.
pub const WALK_BITS: u32 = 20;

/// The mask of the top `WALK_BITS` bits of a key's hash, which a SCAN cursor holds.
const WALK_HASH_PREFIX_MASK: u64 = !(u64::MAX >> WALK_BITS);

/// How many buckets ahead a walk prefetches entries.
const PREFETCH_BUCKETS: usize = 16;

impl SlotTable {
    /// Visits entries in hash order, starting at hash `from`, until `visit` returns false. Entries
    /// with equal hashes are always visited together. Returns the hash to resume from; `None` at
    /// the end. Beyond the visits it costs at most one sort of a part (4096 entries), and usually
    /// one sort of a few entries.
    pub fn walk(
        &self,
        hasher: &KeyHasher,
        from: u64,
        visit: impl FnMut(u64, Entry<'_>) -> bool,
    ) -> Option<u64> {
        self.walk_with_mask(u64::MAX, hasher, from, visit)
    }

    /// Whether any entry, expired or not, satisfies `predicate`.
    pub fn any_entry(&self, hasher: &KeyHasher, predicate: impl Fn(Entry<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.walk(hasher, 0, |_, entry| {
            is_found |= predicate(entry);
            !is_found
        });
        is_found
    }

    /// A [`Self::walk`] whose result fits into a cursor: entries that share the top [`WALK_BITS`]
    /// of their hash are visited together, and no other bits of the result are set.
    pub fn walk_in_steps(
        &self,
        hasher: &KeyHasher,
        from: u64,
        visit: impl FnMut(u64, Entry<'_>) -> bool,
    ) -> Option<u64> {
        self.walk_with_mask(WALK_HASH_PREFIX_MASK, hasher, from, visit)
    }

    /// Visits all entries in arbitrary order, which avoids hashing and sorting them. Meant for a
    /// table that fits into the CPU cache.
    pub(crate) fn visit_all(&self, mut visit: impl FnMut(Entry<'_>)) {
        for at in std::iter::successors(Some(0), |at| self.parts.hash_range_of_part(*at).1) {
            let part = self.parts.part(at);
            part.handles().for_each(EntryHandle::prefetch_for_copy);
            part.handles().map(EntryHandle::entry).for_each(&mut visit);
        }
    }

    /// A `walk` that stops only between entries whose hashes differ within `mask`. Returns the
    /// masked hash to resume from; `None` at the end.
    fn walk_with_mask(
        &self,
        mask: u64,
        hasher: &KeyHasher,
        from: u64,
        mut visit: impl FnMut(u64, Entry<'_>) -> bool,
    ) -> Option<u64> {
        let (mut at, mut stopped_at) = (from, None);
        let (mut group, mut sorted) = (Vec::new(), Vec::new());
        loop {
            let part = self.parts.part(at);
            let mut position = part.home_bucket_of_hash(at);
            let mut fetched = position;
            while let Some(next) = part.collect_next_bucket_run(position, &mut group) {
                part.prefetch_entries(fetched..next + PREFETCH_BUCKETS);
                fetched = next + PREFETCH_BUCKETS;
                position = next;
                sorted.clear();
                let entries = group.iter().filter_map(|index| part.entry(*index));
                sorted.extend(entries.map(|entry| (hasher.hash(entry.key), entry)));
                sorted.sort_unstable_by_key(|(hash, _)| *hash);
                for (hash, entry) in sorted.drain(..).filter(|(hash, _)| *hash >= from) {
                    let prefix = hash & mask;
                    if stopped_at.is_some_and(|at| at != prefix) {
                        return Some(prefix);
                    }
                    if !visit(hash, entry) {
                        stopped_at = Some(prefix);
                    }
                }
            }
            at = self.parts.hash_range_of_part(at).1?;
        }
    }

    /// Prefetches the first entries that [`Self::scan_mut`] visits from hash `from` on.
    pub(crate) fn prefetch_scan(&self, from: u64) {
        let part = self.parts.part(from);
        let position = part.home_bucket_of_hash(from);
        part.prefetch_entries(position..position + PREFETCH_BUCKETS);
    }

    /// Visits the entries in hash order, starting at hash `from`, until the callback returns false.
    /// A few more entries may be visited after that. Returns the hash to resume from; `None` at the
    /// end. `group` is a scratch buffer.
    pub(crate) fn scan_mut(
        &mut self,
        from: u64,
        group: &mut Vec<usize>,
        mut visit: impl FnMut(&mut EntryHandle) -> bool,
    ) -> Option<u64> {
        let mut at = from;
        loop {
            let (first, next_part) = self.parts.hash_range_of_part(at);
            let part = self.parts.part_mut(at);
            let mut position = part.home_bucket_of_hash(at);
            while let Some(next) = part.collect_next_bucket_run(position, group) {
                position = next;
                let mut keep_going = true;
                for index in &*group {
                    keep_going &= part.handle_mut(*index).is_none_or(&mut visit);
                }
                if !keep_going {
                    return part
                        .first_hash_from_bucket(position)
                        .map(|hash| first | hash)
                        .or(next_part);
                }
            }
            at = next_part?;
        }
    }
}
