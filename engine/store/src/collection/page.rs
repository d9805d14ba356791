//! A page: a few adjacent elements of a large collection, packed into one allocation.

use std::ops::Range;

use super::element::{Element, PackedElements, leading_u64};
use super::sharing::SharedPages;
use super::spare::{End, Spare};
use crate::hash::KeyHasher;
use crate::prefetch::prefetch_slice;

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
    element_count: u16,
    /// Which of the pages in a [`Buffer::Shared`] has the bytes.
    shared_index: u16,
    /// Only the first and the last page of a list have any. It must be dropped before any change
    /// but [`Self::push`] and [`Self::remove_in_place`].
    pub(super) spare: Spare,
    buffer: Buffer,
}

/// The bytes of a page.
#[derive(Clone, Debug)]
enum Buffer {
    Owned(Box<[u8]>),
    /// In a [temporary copy](super::sharing): those of a page of the original.
    Shared(SharedPages),
}

impl Buffer {
    #[inline]
    fn make_mut(&mut self, shared_index: u16) -> &mut Box<[u8]> {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(_) => self.unshare(shared_index),
        }
    }

    #[cold]
    #[inline(never)]
    fn unshare(&mut self, index: u16) -> &mut Box<[u8]> {
        if let Self::Shared(pages) = self {
            *self = Self::Owned(shared_buffer(pages, index).into());
        }
        self.make_mut(index)
    }
}

impl Default for Buffer {
    fn default() -> Self {
        Self::Owned(Box::default())
    }
}

impl From<Vec<u8>> for Buffer {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        Self::Owned(bytes.into())
    }
}

#[cold]
#[inline(never)]
fn shared_buffer(pages: &SharedPages, index: u16) -> &[u8] {
    pages[usize::from(index)].buffer()
}

impl Page {
    /// A page of these elements, which count as `len`.
    pub(super) fn of_packed(order: &Order, packed: Vec<u8>, len: usize) -> Self {
        let page = Self { element_count: len as u16, buffer: packed.into(), ..Self::default() };
        Self { sort_key: order.sort_key(page.first()), ..page }
    }

    /// Whether several elements of this total size fit in a page.
    pub(super) fn can_hold(len: usize, bytes: usize) -> bool {
        len <= elements_max() && bytes <= PAGE_BYTES_MAX
    }

    /// A page that shares the bytes of the one at `index`, until it changes.
    pub(super) fn shared(pages: &SharedPages, index: usize) -> Self {
        Self { shared_index: index as u16, buffer: Buffer::Shared(pages.clone()), ..pages[index] }
    }

    /// The packed elements, with the spare capacity.
    #[inline]
    pub(super) fn buffer(&self) -> &[u8] {
        match &self.buffer {
            Buffer::Owned(bytes) => bytes,
            Buffer::Shared(pages) => shared_buffer(pages, self.shared_index),
        }
    }

    #[inline]
    pub(super) fn buffer_mut(&mut self) -> &mut Box<[u8]> {
        self.buffer.make_mut(self.shared_index)
    }

    /// The number of elements.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.element_count as usize
    }

    #[inline]
    pub(super) fn packed(&self) -> &[u8] {
        self.spare.contents(self.buffer())
    }

    #[inline]
    pub(super) fn elements(&self) -> PackedElements<'_> {
        PackedElements(self.packed())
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
        let kept_bytes = self.packed().len() - replaced_bytes;
        kept_bytes == 0
            || (self.len() < elements_max() || replaced_bytes > 0)
                && kept_bytes + element.packed_bytes() <= PAGE_BYTES_MAX
    }

    /// Whether both pages together fill at most `1 / parts` of a page.
    pub(super) fn can_merge_with(&self, next: &Self, parts: usize) -> bool {
        self.len() + next.len() <= elements_max() / parts
            && self.packed().len() + next.packed().len() <= PAGE_BYTES_MAX / parts
    }

    /// Adds an element, for which there is [room](Self::has_room), at an end of a list's page. If
    /// the page must grow, it grows by as many such elements as it can hold.
    #[inline]
    pub(super) fn push(&mut self, end: End, element: Element<'_>) {
        let (bytes, used) = (element.packed_bytes(), self.packed().len());
        if bytes > PAGE_BYTES_MAX {
            return self.write(&Order::Insertion, 0..0, element);
        }
        if self.spare.at(end) < bytes {
            let count = ((PAGE_BYTES_MAX - used) / bytes).min(elements_max() - self.len());
            self.reallocate(Spare::new(end, count * bytes, 0));
        }
        let at = if end == End::Front { 0 } else { used };
        element.fill(self.spare.resize(
            self.buffer.make_mut(self.shared_index),
            end,
            at..at,
            bytes,
        ));
        self.element_count += 1;
    }

    /// As [`Self::remove_range`], for some but not all elements of a list's page. Their bytes
    /// become spare capacity.
    pub(super) fn remove_in_place(&mut self, removed: Range<usize>, count: usize) {
        let end = End::nearest(&removed, self.packed().len());
        self.spare.resize(self.buffer.make_mut(self.shared_index), end, removed, 0);
        self.element_count -= count as u16;
    }

    /// Frees the spare capacity, and returns its size.
    #[inline]
    pub(super) fn drop_spare(&mut self) -> usize {
        let bytes = self.spare.bytes();
        if bytes > 0 {
            self.reallocate(Spare::default());
        }
        bytes
    }

    fn reallocate(&mut self, spare: Spare) {
        (self.buffer, self.spare) = (spare.allocate(self.packed()).into(), spare);
    }

    /// Prefetches an end that has spare capacity, which shows that it gets pushes or pops.
    #[inline]
    pub(super) fn prefetch_if_in_use(&self, end: End) {
        if self.spare.at(end) > 0 {
            prefetch_slice(self.spare.around(self.buffer(), end));
        }
    }

    /// Writes an element over this byte range, which is one element or empty.
    pub(super) fn write(&mut self, order: &Order, removed: Range<usize>, element: Element<'_>) {
        self.element_count += u16::from(removed.is_empty());
        self.edit_packed_bytes(order, removed.start, |packed| element.splice_into(removed, packed));
    }

    /// Removes this byte range, which holds `count` elements.
    pub(super) fn remove_range(&mut self, order: &Order, removed: Range<usize>, count: usize) {
        self.element_count -= count as u16;
        self.edit_packed_bytes(order, removed.start, |packed| drop(packed.drain(removed)));
    }

    /// Moves the elements from `offset` on into a new page.
    pub(super) fn split_off(&mut self, order: &Order, offset: usize) -> Self {
        let tail = &self.packed()[offset..];
        let element_count = PackedElements(tail).count() as u16;
        let mut next = Self { element_count, buffer: tail.to_vec().into(), ..Self::default() };
        next.sort_key = order.sort_key(next.first());
        self.remove_range(order, offset..self.packed().len(), next.len());
        next
    }

    /// Copies all elements of the following page to the end of this one.
    pub(super) fn append(&mut self, next: &Self) {
        self.element_count += next.element_count;
        self.buffer = [self.packed(), next.packed()].concat().into();
    }

    /// Runs `change` on the bytes. `from` is the first offset that it changes: if that is 0, the
    /// sort key is recomputed. The caller updates the count.
    fn edit_packed_bytes(&mut self, order: &Order, from: usize, change: impl FnOnce(&mut Vec<u8>)) {
        debug_assert_eq!(self.spare.bytes(), 0);
        let mut packed = Vec::from(std::mem::take(self.buffer_mut()));
        change(&mut packed);
        self.buffer = packed.into();
        if from == 0 && self.len() > 0 {
            self.sort_key = order.sort_key(self.first());
        }
    }
}
