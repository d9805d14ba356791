//! The directory of a table with several parts, indexed by the top hash bits (extendible hashing).

use super::part::{LAZY_FREE_STEP_BYTES_TARGET, Part};

/// The parts of a table, with one cell for each value of the top `depth` bits of the hash.
///
/// A part with a smaller local depth owns several cells. It is stored in the first of them. The
/// others hold an empty part of the same depth, from which the first cell is computed.
pub(super) struct Directory {
    /// The directory of extendible hashing, indexed by the top `global_depth` bits of a hash.
    cells: Vec<Part>,
    /// The number of top hash bits that select a cell; at least 1.
    global_depth: u8,
    entry_count: usize,
    /// The total size of the bucket arrays of all parts, without the entries.
    bucket_bytes: usize,
    /// A lower bound on the earliest expiry, in Unix milliseconds; `u64::MAX` if no entry expires.
    first_expiry: u64,
}

impl Directory {
    /// Makes a directory of two parts by splitting a table's only part.
    pub(super) fn new(part: Part) -> Self {
        let (entry_count, first_expiry) = (part.len(), part.first_expiry());
        let (lower, upper) = part.split();
        let bucket_bytes = lower.bucket_bytes() + upper.bucket_bytes();
        Self { cells: vec![lower, upper], global_depth: 1, entry_count, bucket_bytes, first_expiry }
    }

    /// Number of entries.
    pub(super) fn entry_count(&self) -> usize {
        self.entry_count
    }

    /// The size of the directory and all buckets, without the entries.
    pub(super) fn table_bytes(&self) -> usize {
        self.cells_bytes() + self.bucket_bytes
    }

    /// Bytes of the directory alone.
    pub(super) fn cells_bytes(&self) -> usize {
        size_of::<Self>() + self.cells.capacity() * size_of::<Part>()
    }

    /// A lower bound on the earliest expiry; `u64::MAX` if no entry expires.
    pub(super) fn first_expiry(&self) -> u64 {
        self.first_expiry
    }

    /// Lowers the bound for an entry that expires at `at`.
    pub(super) fn lower_first_expiry(&mut self, at: u64) {
        self.first_expiry = self.first_expiry.min(at);
    }

    /// Recomputes the bound from the bounds of the parts.
    pub(super) fn recompute_first_expiry(&mut self) {
        let first = self.cells.iter().map(Part::first_expiry).min();
        self.first_expiry = first.unwrap_or(u64::MAX);
    }

    /// The part of a hash.
    #[inline]
    pub(super) fn part(&self, hash: u64) -> &Part {
        &self.cells[self.cell_index(hash)]
    }

    /// The part of a hash, for changes that leave its buckets and number of entries as they are.
    #[inline]
    pub(super) fn part_mut(&mut self, hash: u64) -> &mut Part {
        let cell_index = self.cell_index(hash);
        &mut self.cells[cell_index]
    }

    /// Runs `change` on the part of a hash, and updates the totals of entries and bucket bytes.
    #[inline]
    pub(super) fn modify_part_and_totals<R>(
        &mut self,
        hash: u64,
        change: impl FnOnce(&mut Part) -> R,
    ) -> R {
        let cell_index = self.cell_index(hash);
        let part = &mut self.cells[cell_index];
        let (len, bytes) = (part.len(), part.bucket_bytes());
        let result = change(part);
        self.entry_count = self.entry_count - len + part.len();
        self.bucket_bytes = self.bucket_bytes - bytes + part.bucket_bytes();
        result
    }

    /// The first hash of the part of `hash`, and the first hash of the next part.
    pub(super) fn hash_range_of_part(&self, hash: u64) -> (u64, Option<u64>) {
        let cell_index = self.cell_index(hash);
        let width = 1 << (self.global_depth - self.cells[cell_index].local_depth());
        let hash_of =
            |cell_index: usize| (cell_index as u64) << (u64::BITS - u32::from(self.global_depth));
        let next_cell = cell_index + width;
        (hash_of(cell_index), (next_cell < self.cells.len()).then(|| hash_of(next_cell)))
    }

    /// One step of lazy freeing: drops at most `entries_max` entries, or about
    /// `LAZY_FREE_STEP_BYTES_TARGET` bytes, and returns their number and size. The directory no
    /// longer supports lookups afterwards.
    pub(super) fn drop_entries_up_to(&mut self, entries_max: usize) -> (usize, usize) {
        let (mut dropped, mut bytes) = (0, 0);
        while let Some(part) = self.cells.last_mut()
            && dropped < entries_max
            && bytes < LAZY_FREE_STEP_BYTES_TARGET
        {
            self.bucket_bytes -= part.bucket_bytes();
            let step = part.drop_entries_up_to(entries_max - dropped);
            (dropped, bytes) = (dropped + step.0, bytes + step.1);
            self.bucket_bytes += part.bucket_bytes();
            if part.len() == 0 {
                self.cells.pop();
            }
        }
        self.entry_count -= dropped;
        (dropped, bytes)
    }

    /// Splits the part of a hash in two, after doubling the directory if the part has only one
    /// cell.
    pub(super) fn split_part(&mut self, hash: u64) {
        if self.part(hash).local_depth() == self.global_depth {
            self.double_cells();
        }
        let first = self.cell_index(hash);
        let depth = self.cells[first].local_depth();
        let cells = &mut self.cells[first..][..1 << (self.global_depth - depth)];
        let part = std::mem::replace(&mut cells[0], Part::new(depth));
        self.bucket_bytes -= part.bucket_bytes();
        for cell in &mut *cells {
            cell.set_local_depth(depth + 1);
        }
        let (lower, upper) = part.split();
        self.bucket_bytes += lower.bucket_bytes() + upper.bucket_bytes();
        let half = cells.len() / 2;
        (cells[0], cells[half]) = (lower, upper);
    }

    /// Doubles the directory for one more hash bit, without splitting any part.
    fn double_cells(&mut self) {
        let mut cells = Vec::with_capacity(2 * self.cells.len());
        for part in self.cells.drain(..) {
            let depth = part.local_depth();
            cells.extend([part, Part::new(depth)]);
        }
        self.cells = cells;
        self.global_depth += 1;
    }

    /// The cell that stores the part of a hash: the first of those that the part owns.
    #[inline]
    fn cell_index(&self, hash: u64) -> usize {
        let cell_index = (hash >> (u64::BITS - u32::from(self.global_depth))) as usize;
        let width = 1 << (self.global_depth - self.cells[cell_index].local_depth());
        cell_index & !(width - 1)
    }
}
