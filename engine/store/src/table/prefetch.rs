//! Prefetches the entries of many tables at once.

use super::SlotTable;
use crate::prefetch_slice;

/// The entries whose cache misses overlap. They fit into the first-level cache together.
const GROUP_ENTRIES: usize = 32;

impl SlotTable {
    /// Prefetches the entries with these hashes, including their values.
    ///
    /// Each step has a short loop of its own. A prefetch that misses the TLB stalls the CPU until
    /// the page table is read, and only the prefetches that follow closely overlap with it.
    pub fn prefetch_all(hashes: &[(&Self, u64)]) {
        for (table, hash) in hashes {
            table.prefetch_bucket(*hash);
        }
        for group in hashes.chunks(GROUP_ENTRIES) {
            let (mut found, mut count) = ([None; GROUP_ENTRIES], 0);
            for (table, hash) in group {
                found[count] = table.likely_handle(*hash);
                count += usize::from(found[count].is_some());
            }
            let handles = found[..count].iter().flatten();
            handles.clone().for_each(|handle| handle.prefetch());
            handles.for_each(|handle| prefetch_slice(handle.entry().value));
        }
    }
}
