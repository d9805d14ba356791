//! A page: a few adjacent elements of a large collection, packed into one allocation.

use std::ops::Range;

use super::element::{Element, PackedElements, leading_u64};
use crate::hash::KeyHasher;

/// The maximum number of elements in a page. A search reads half of them on average.
#[inline]
fn elements_max() -> usize {
    #[cfg(any(test, feature = "testing"))]
    if let Some(limit) = super::testing::small_limit() {
        return limit;
    }
    32
}

/// The maximum size of a page with several elements. A longer element gets its own page, so that
/// changes to its neighbors do not copy it.
const PAGE_BYTES_MAX: usize = 1536;

/// The sort order of elements.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    /// Unsorted: elements stay where they are inserted.
    Insertion,
    /// By the hash of the name, then the name.
    Hash(KeyHasher),
    /// By the score, then the name.
    Score,
    /// By the name alone.
    Name,
    /// By the first eight bytes of the value, then the name.
    Value,
}

impl Order {
    /// The primary sort key. Ties are broken by name.
    #[inline]
    pub(super) fn sort_key(&self, element: Element<'_>) -> u64 {
        match self {
            Self::Insertion => 0,
            Self::Hash(hasher) => hasher.hash(element.name),
            Self::Name => leading_u64(element.name),
            Self::Value => leading_u64(element.value),
            Self::Score => {
                // Adding 0.0 turns -0.0 into 0.0.
                let bits = (element.score() + 0.0).to_bits();
                if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
            }
        }
    }
}

/// A few adjacent elements of a large collection, packed into one allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    /// The sort key of the first element. A search across pages reads a page only on a tie.
    pub(super) sort_key: u64,
    /// The number of elements.
    pub(super) len: usize,
    pub(super) packed: Box<[u8]>,
}

impl Page {
    #[inline]
    pub(super) fn elements(&self) -> PackedElements<'_> {
        PackedElements(&self.packed)
    }

    #[inline]
    pub(super) fn first(&self) -> Element<'_> {
        self.elements().next().expect("empty pages are removed")
    }

    /// Breaks a tie of sort keys. Not inlined, so that the comparison of sort keys is.
    #[inline(never)]
    pub(super) fn begins_at_or_before(&self, name: &[u8]) -> bool {
        self.first().name <= name
    }

    /// Whether `element` fits when it replaces this many bytes, which are one element or none. An
    /// element of any size fits if it would be alone in the page.
    pub(super) fn has_room(&self, replaced_bytes: usize, element: Element<'_>) -> bool {
        let kept_bytes = self.packed.len() - replaced_bytes;
        kept_bytes == 0
            || (self.len < elements_max() || replaced_bytes > 0)
                && kept_bytes + element.packed_bytes() <= PAGE_BYTES_MAX
    }

    /// Whether both pages together fill at most `1 / parts` of a page.
    pub(super) fn can_merge_with(&self, next: &Self, parts: usize) -> bool {
        self.len + next.len <= elements_max() / parts
            && self.packed.len() + next.packed.len() <= PAGE_BYTES_MAX / parts
    }

    /// Writes an element over this byte range, which is one element or empty.
    pub(super) fn write(&mut self, order: &Order, removed: Range<usize>, element: Element<'_>) {
        self.len += usize::from(removed.is_empty());
        self.edit_packed_bytes(order, removed.start, |packed| element.splice_into(removed, packed));
    }

    /// Removes this byte range, which holds `count` elements.
    pub(super) fn remove_range(&mut self, order: &Order, removed: Range<usize>, count: usize) {
        self.len -= count;
        self.edit_packed_bytes(order, removed.start, |packed| drop(packed.drain(removed)));
    }

    /// Moves the elements from `offset` on into a new page.
    pub(super) fn split_off(&mut self, order: &Order, offset: usize) -> Self {
        let tail = &self.packed[offset..];
        let mut next = Self { sort_key: 0, len: PackedElements(tail).count(), packed: tail.into() };
        next.sort_key = order.sort_key(next.first());
        self.remove_range(order, offset..self.packed.len(), next.len);
        next
    }

    /// Copies all elements of the following page to the end of this one.
    pub(super) fn append(&mut self, next: &Self) {
        self.len += next.len;
        self.packed = [&self.packed[..], &next.packed].concat().into();
    }

    /// Runs `change` on the bytes. `from` is the first offset that it changes: if that is 0, the
    /// sort key is recomputed. The caller updates `len`.
    fn edit_packed_bytes(&mut self, order: &Order, from: usize, change: impl FnOnce(&mut Vec<u8>)) {
        let mut packed = Vec::from(std::mem::take(&mut self.packed));
        change(&mut packed);
        self.packed = packed.into();
        if from == 0 && self.len > 0 {
            self.sort_key = order.sort_key(self.first());
        }
    }
}
