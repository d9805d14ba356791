//! Prefetches the entries of many tables at once.

use super::SlotTable;
use crate::prefetch::{prefetch_line, prefetch_slice};

/// The entries whose cache misses overlap. They fit into the first-level cache together.
const GROUP_ENTRIES: usize = 64;

/// Few probes go further than this beyond their first bucket.
const PROBE_BYTES: usize = 48;

impl SlotTable {
    /// Prefetches the entries with these hashes, including their values.
    ///
    /// Each step has a short loop of its own. A prefetch that misses the TLB stalls the CPU until
    /// the page table is read, and only the prefetches that follow closely overlap with it.
    pub fn prefetch_all(hashes: &[(&Self, u64)]) {
        for group in hashes.chunks(GROUP_ENTRIES) {
            let mut buckets = [std::ptr::null(); GROUP_ENTRIES];
            for (bucket, (table, hash)) in buckets.iter_mut().zip(group) {
                *bucket = table.parts.part(*hash).bucket_address(*hash);
            }
            for offset in [0, PROBE_BYTES] {
                for bucket in &buckets[..group.len()] {
                    prefetch_line(bucket.wrapping_add(offset));
                }
            }
            let (mut found, mut count) = ([None; GROUP_ENTRIES], 0);
            for (table, hash) in group {
                found[count] = table.likely_handle(*hash);
                count += usize::from(found[count].is_some());
            }
            let handles = found[..count].iter().flatten();
            handles.clone().for_each(|handle| handle.prefetch_for_copy());
            handles.for_each(|handle| prefetch_slice(handle.entry().value));
        }
    }
}
