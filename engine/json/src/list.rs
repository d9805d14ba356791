//! The storage that a document needs: a list of byte strings.

use std::fmt;
use std::ops::Range;

use smallvec::SmallVec;

use crate::index::DocumentIndex;

/// The maximum number of elements that a sequential read requests at once.
const READ_AHEAD_ELEMENTS_MAX: usize = 32;
const CACHE_LINE_BYTES: usize = 64;

/// The elements of a stored document.
///
/// They must come from [`Text`](crate::Text) and [`Changes`](crate::Changes). Reads do not validate
/// them, and may panic on other bytes.
pub trait List {
    /// The number of elements.
    fn element_count(&self) -> usize;

    /// The element at `index`; empty if there is none.
    fn element(&self, index: usize) -> &[u8];

    /// Fills `into` with the elements from `first` on, which exist.
    fn elements<'a>(&'a self, first: usize, into: &mut [&'a [u8]]) {
        for (index, element) in (first..).zip(into) {
            *element = self.element(index);
        }
    }

    /// The index of the document, if the list can keep one. Without it, searches scan the text.
    fn document_index(&self) -> Option<&DocumentIndex> {
        None
    }
}

/// The operations that change a stored document.
pub trait ListMut {
    /// Replaces an existing element.
    fn replace(&mut self, index: usize, element: &[u8]);
    /// Inserts an element at `index`, which is at most the number of elements.
    fn insert(&mut self, index: usize, element: &[u8]);
    /// Removes existing elements.
    fn cut(&mut self, indices: Range<usize>);
}

impl fmt::Debug for dyn List + '_ {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "List({} elements)", self.element_count())
    }
}

impl List for Vec<Vec<u8>> {
    fn element_count(&self) -> usize {
        self.len()
    }

    fn element(&self, index: usize) -> &[u8] {
        self.get(index).map_or(&[], Vec::as_slice)
    }
}

impl ListMut for Vec<Vec<u8>> {
    fn replace(&mut self, index: usize, element: &[u8]) {
        element.clone_into(&mut self[index]);
    }

    fn insert(&mut self, index: usize, element: &[u8]) {
        Vec::insert(self, index, element.to_vec());
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.drain(indices);
    }
}

/// Reads in growing batches while indices are consecutive, because finding an index costs the store
/// more than stepping to the next element.
pub(crate) struct ReadAhead<'a> {
    list: &'a dyn List,
    /// The index of the batch's first element.
    first: usize,
    batch: SmallVec<[&'a [u8]; READ_AHEAD_ELEMENTS_MAX]>,
}

impl<'a> ReadAhead<'a> {
    pub(crate) fn new(list: &'a dyn List) -> Self {
        Self { list, first: 0, batch: SmallVec::new() }
    }

    pub(crate) fn element(&mut self, index: usize) -> &'a [u8] {
        let end = self.first + self.batch.len();
        if !(self.first..end).contains(&index) {
            let wanted = if index == end { 2 * self.batch.len() } else { 1 };
            let count = wanted.clamp(1, READ_AHEAD_ELEMENTS_MAX);
            self.batch.resize(count.min(self.list.element_count() - index), &[]);
            self.list.elements(index, &mut self.batch);
            self.first = index;
        }
        self.batch[index - self.first]
    }
}

/// Reads a byte of each cache line of an element that is about to be scanned, so that the misses
/// overlap.
pub(crate) fn prefetch(element: &[u8]) -> &[u8] {
    std::hint::black_box(element.iter().step_by(CACHE_LINE_BYTES).fold(0, |all, byte| all ^ byte));
    element
}
