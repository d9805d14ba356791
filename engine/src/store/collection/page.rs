//! A few neighbours among the elements of a large collection, in one allocation.

use std::ops::Range;

use super::element::{Element, Run};
use crate::store::hash::KeyHasher;
use crate::store::prefetch::prefetch;

/// Elements of a page at most: a search reads half of them.
const ELEMENTS_MAX: usize = if cfg!(test) { 4 } else { 32 };

/// Bytes of a page of several elements at most. A longer element has one of its own, so that no
/// change beside it copies it.
const BYTES_MAX: usize = 1536;

/// By what elements are sorted.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    /// By nothing: they stay where they are put.
    Given,
    /// By the hash of the name, then the name.
    Hash(KeyHasher),
    /// By the score, then the name.
    Score,
    /// By the name alone.
    Name,
}

impl Order {
    /// What counts before the name.
    #[inline]
    pub(super) fn weight(&self, element: Element<'_>) -> u64 {
        match self {
            Self::Given => 0,
            Self::Hash(hasher) => hasher.hash(element.name),
            Self::Name => {
                let (mut first, bytes) = ([0; 8], element.name.len().min(8));
                first[..bytes].copy_from_slice(&element.name[..bytes]);
                u64::from_be_bytes(first)
            }
            Self::Score => {
                // The sum makes one of both zeros.
                let bits = (element.score() + 0.0).to_bits();
                if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
            }
        }
    }
}

/// Packed elements.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    /// Of the first element: a search among pages looks into none, unless this is what it seeks.
    pub(super) weight: u64,
    pub(super) len: usize,
    pub(super) packed: Box<[u8]>,
}

impl Page {
    #[inline]
    pub(super) fn run(&self) -> Run<'_> {
        Run(&self.packed)
    }

    /// Asks the processor for all of it: a search would wait for one line after the other.
    #[inline]
    pub(super) fn prefetch(&self) {
        self.packed.iter().take(BYTES_MAX).step_by(64).for_each(prefetch);
    }

    #[inline]
    pub(super) fn first(&self) -> Element<'_> {
        self.run().next().expect("no page stays empty")
    }

    /// Whether an element may be put in place of so many bytes, which are one element or none.
    pub(super) fn has_room(&self, gone_bytes: usize, element: Element<'_>) -> bool {
        let kept_bytes = self.packed.len() - gone_bytes;
        kept_bytes == 0
            || (self.len < ELEMENTS_MAX || gone_bytes > 0)
                && kept_bytes + element.bytes() <= BYTES_MAX
    }

    /// Whether both together fill no more than one in so many parts of a page.
    pub(super) fn fits_with(&self, next: &Self, parts: usize) -> bool {
        self.len + next.len <= ELEMENTS_MAX / parts
            && self.packed.len() + next.packed.len() <= BYTES_MAX / parts
    }

    /// Puts an element in place of these bytes, which are one element or none.
    pub(super) fn write(&mut self, order: &Order, gone: Range<usize>, element: Element<'_>) {
        self.len += usize::from(gone.is_empty());
        self.change(order, gone.start, |packed| element.write_over(gone, packed));
    }

    /// Takes out these bytes, which are so many elements.
    pub(super) fn cut(&mut self, order: &Order, gone: Range<usize>, count: usize) {
        self.len -= count;
        self.change(order, gone.start, |packed| drop(packed.drain(gone)));
    }

    /// Takes out the elements from `offset` on, as a page.
    pub(super) fn split_off(&mut self, order: &Order, offset: usize) -> Self {
        let behind = &self.packed[offset..];
        let mut next = Self { weight: 0, len: Run(behind).count(), packed: behind.into() };
        next.weight = order.weight(next.first());
        self.cut(order, offset..self.packed.len(), next.len);
        next
    }

    pub(super) fn append(&mut self, next: &Self) {
        self.len += next.len;
        self.packed = [&self.packed[..], &next.packed].concat().into();
    }

    fn change(&mut self, order: &Order, from: usize, change: impl FnOnce(&mut Vec<u8>)) {
        let mut packed = Vec::from(std::mem::take(&mut self.packed));
        change(&mut packed);
        self.packed = packed.into();
        if from == 0 && self.len > 0 {
            self.weight = order.weight(self.first());
        }
    }
}
