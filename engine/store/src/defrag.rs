//! Active defragmentation: moves entries out of sparse pages, so that the pages can be freed.
//!
//! The allocator has separate pages for each size class. When value sizes shift, the few remaining
//! entries of the old size pin pages that no other size can use.

use piccolo_schema::long_value::StoredValue;

use super::collection::{PageCursor, SmallOrLarge};
use super::out_of_line::OutOfLine;
use super::raw::EntryHandle;
use super::{SlotTable, allocator};

/// The cost of examining an entry or a page, as the bytes that could be moved in that time.
const VISIT_COST_BYTES: usize = 256;

/// Walks a table in steps, and moves its entries out of sparse allocator pages.
#[derive(Debug, Default)]
pub struct Defragmenter {
    /// The key hash at which the scan of the current table resumes; 0 at its start.
    hash_cursor: u64,
    /// The finished entries in the run of buckets at `hash_cursor`. A scan resumes only at a run.
    finished_in_run: usize,
    /// The position in the next entry, if that is a large collection.
    page_cursor: PageCursor,
    /// A reused buffer for the bucket indices of one step of the scan.
    bucket_scratch: Vec<usize>,
    /// Bytes moved since the caller last reset this field.
    pub moved: usize,
}

impl Defragmenter {
    /// Continues over a table until the `work` budget, in bytes moved, is used up, and subtracts
    /// what it uses. Returns whether it has reached the end of the table.
    pub fn advance(&mut self, table: &mut SlotTable, work: &mut usize) -> bool {
        loop {
            let (mut bucket_scratch, mut seen) = (std::mem::take(&mut self.bucket_scratch), 0);
            table.prefetch_scan(self.hash_cursor);
            let next = table.scan_mut(self.hash_cursor, &mut bucket_scratch, |handle| {
                if seen == self.finished_in_run && self.advance_in_entry(handle, work) {
                    self.finished_in_run += 1;
                    self.page_cursor = PageCursor::default();
                }
                seen += 1;
                false
            });
            self.bucket_scratch = bucket_scratch;
            if self.finished_in_run < seen {
                return false;
            }
            (self.hash_cursor, self.finished_in_run) = (next.unwrap_or(0), 0);
            self.page_cursor = PageCursor::default();
            if next.is_none() || *work == 0 {
                return next.is_none();
            }
        }
    }

    /// Returns whether the entry is finished.
    fn advance_in_entry(&mut self, handle: &mut EntryHandle, work: &mut usize) -> bool {
        let mut charge = |bytes| {
            self.moved += bytes;
            *work = work.saturating_sub(VISIT_COST_BYTES + bytes);
            *work > 0
        };
        charge(handle.reallocate_if_sparse());
        match handle.out_of_line_mut() {
            Some(OutOfLine::Collection(_, Some(SmallOrLarge::Large(large)))) => {
                return large.defragment(&mut self.page_cursor, charge);
            }
            Some(OutOfLine::Collection(_, Some(SmallOrLarge::Small(small)))) => {
                charge(small.reallocate_if_sparse());
            }
            Some(OutOfLine::String(stored)) => _ = charge(reallocate_string_if_sparse(stored)),
            Some(OutOfLine::Collection(_, None)) | None => {}
        }
        true
    }
}

/// Keeps the capacity, which the table has counted. Returns the bytes moved.
fn reallocate_string_if_sparse(stored: &mut StoredValue) -> usize {
    if !allocator::is_sparse(stored.value().as_ptr()) {
        return 0;
    }
    let mut moved = Vec::with_capacity(stored.capacity());
    moved.extend_from_slice(stored.value());
    *stored = moved.into();
    stored.value().len()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{ClusterId, Version};
    use piccolo_schema::time::UnixMillis;
    use proptest::prelude::*;

    use super::*;
    use crate::records::Patch;
    use crate::{Entry, KeyHasher, LONG_VALUE_BYTES_MIN};

    const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

    fn entry<'a>(number: u32, key: &'a [u8], value: &'a [u8]) -> Entry<'a> {
        let expiry = number.is_multiple_of(3).then_some(UnixMillis(u64::from(number)));
        let meta = if number.is_multiple_of(5) { &b"text/plain"[..] } else { b"" };
        Entry { key, value, is_collection: false, meta, expires: expiry, version: Version::ZERO }
    }

    /// Defragments the whole table in small steps. Returns the bytes moved.
    fn pass(table: &mut SlotTable) -> usize {
        let mut defragmenter = Defragmenter::default();
        while !defragmenter.advance(table, &mut 10_000) {}
        defragmenter.moved
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// After most entries are removed, the rest is moved once and keeps its contents.
        #[test]
        #[ignore = "needs more time than `cargo test` has"]
        fn what_is_left_is_moved_and_stays_the_same(
            keys in 1_u32..30_000, left in 1_u32..20, bytes in 0_usize..3000,
        ) {
            let mut table = SlotTable::new();
            // Each size class must span several pages, and lose the same share of its entries.
            let (has_many_pages, keys) = (keys > 20_000, if bytes < 200 { 8 * keys } else { keys });
            let value = |number: u32| vec![number as u8; bytes + (number / left) as usize % 4];
            for number in 0..keys {
                let key = number.to_be_bytes();
                table.put(HASHER.hash(&key), &entry(number / left, &key, &value(number)));
            }
            let kept = |number: &u32| number.is_multiple_of(left);
            for key in (0..keys).filter(|number| !kept(number)).map(u32::to_be_bytes) {
                table.remove(HASHER.hash(&key), &key);
            }
            let held = table.bytes();
            let moved = pass(&mut table);
            if left > 3 && has_many_pages {
                prop_assert!(moved > held / 4, "{moved} of {held} bytes");
            }
            let again = pass(&mut table);
            prop_assert!(again <= moved / 2 + (1 << 20), "{again} bytes again, {moved} before");
            prop_assert_eq!(table.bytes(), held);
            for number in (0..keys).filter(kept) {
                let (key, value) = (number.to_be_bytes(), value(number));
                let found = table.get(HASHER.hash(&key), &key);
                prop_assert_eq!(found, Some(entry(number / left, &key, &value)));
            }
        }
    }

    #[test]
    fn an_out_of_line_value_survives_defragmentation() {
        let mut table = SlotTable::new();
        let value = vec![7; LONG_VALUE_BYTES_MIN];
        for number in 0_u32..4000 {
            let key = number.to_be_bytes();
            let value = if number.is_multiple_of(500) { &value[..] } else { b"0123456789abcdef" };
            table.put(HASHER.hash(&key), &entry(1, &key, value));
        }
        for number in (0_u32..4000).filter(|number| !number.is_multiple_of(500)) {
            table.remove(HASHER.hash(&number.to_be_bytes()), &number.to_be_bytes());
        }
        pass(&mut table);
        for key in (0..8).map(|at| (500 * at as u32).to_be_bytes()) {
            assert_eq!(table.get(HASHER.hash(&key), &key), Some(entry(1, &key, &value)));
        }
    }

    #[test]
    fn growing_strings_are_moved_with_their_capacity() {
        let (mut table, bytes) = (SlotTable::new(), &[7; 5000]);
        let keys = || (0_u32..2000).map(u32::to_le_bytes);
        for key in keys() {
            let patch =
                Patch { key: &key, offset: 0, bytes, expires: None, version: Version::ZERO };
            table.patch(HASHER.hash(&key), &patch);
        }
        for key in keys().filter(|key| key[0] % 8 != 0) {
            table.remove(HASHER.hash(&key), &key);
        }
        let size = table.entry_bytes_of(HASHER.hash(&[0; 4]), &[0; 4]);
        assert!(pass(&mut table) > table.bytes() / 4);
        for key in keys().step_by(8) {
            assert_eq!(table.get(HASHER.hash(&key), &key).unwrap().value, bytes);
            assert_eq!(table.entry_bytes_of(HASHER.hash(&key), &key), size);
        }
    }
}
