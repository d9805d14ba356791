//! The buffer in which a [small collection](super::small) is edited. If the collection is too long
//! to be copied for each edit, its entry keeps the buffer.

use std::ops::Range;

use super::element::Element;
use super::kind::CollectionType;
use super::operation::Operation;
use super::small::{self, HEADER_BYTES, PACKED_BYTES_MAX};
use super::spare::{End, Spare};
use crate::allocator;

/// Extra capacity for a collection that is copied out of its entry, enough for most edits.
const EDIT_HEADROOM_BYTES: usize = 128;

/// The sizes from which an entry keeps the buffer, which costs about 70 bytes and a cache miss.
/// Other kinds gain less than a list, because each edit searches their elements anyway.
const KEPT_LIST_BYTES_MIN: usize = 512;
const KEPT_OTHER_BYTES_MIN: usize = 1024;

/// A header and all elements.
#[derive(Clone, Debug)]
pub(crate) struct SmallBuffer {
    pub(super) buffer: Vec<u8>,
    /// Only a list has any.
    pub(super) spare: Spare,
}

impl SmallBuffer {
    pub(super) fn new(kind: CollectionType) -> Self {
        Self { buffer: small::empty_packed(kind), spare: Spare::default() }
    }

    pub(crate) fn copy_of(packed: &[u8]) -> Self {
        let mut buffer = Vec::with_capacity(packed.len() + EDIT_HEADROOM_BYTES);
        buffer.extend_from_slice(packed);
        Self { buffer, spare: Spare::default() }
    }

    #[inline]
    pub(crate) fn packed(&self) -> &[u8] {
        self.spare.contents(&self.buffer)
    }

    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Whether an entry should keep this buffer. One that `is_kept` already stays down to half the
    /// size, so that a queue does not alternate.
    #[inline]
    pub(crate) fn is_worth_keeping(&self, is_kept: bool) -> bool {
        let bytes_min = if self.is_list() { KEPT_LIST_BYTES_MIN } else { KEPT_OTHER_BYTES_MIN };
        self.packed().len() >= if is_kept { bytes_min / 2 } else { bytes_min }
    }

    /// Frees unused capacity, except that a list may keep as much as it uses.
    #[inline]
    pub(crate) fn shrink(&mut self) {
        if self.spare.bytes() > self.packed().len() {
            self.reallocate(Spare::default());
        } else if self.buffer.capacity() > self.buffer.len() {
            // `shrink_to_fit` would keep a block of up to twice the size, which nothing counts.
            self.reallocate(self.spare);
        }
    }

    /// Keeps the capacity of a shrunk buffer, which the table has counted. Returns the bytes moved.
    pub(crate) fn reallocate_if_sparse(&mut self) -> usize {
        if !allocator::is_sparse(self.buffer.as_ptr()) {
            return 0;
        }
        self.reallocate(self.spare);
        self.capacity()
    }

    /// As [`small::apply_if_stays_small`].
    #[inline]
    pub(super) fn apply_if_stays_small(&mut self, operation: Operation<'_>) -> bool {
        if self.buffer.len() < KEPT_LIST_BYTES_MIN && self.spare.bytes() == 0 || !self.is_list() {
            return small::apply_if_stays_small(&mut self.buffer, operation);
        }
        match operation {
            Operation::Insert(index, name) => self.splice_list(index..index, Some(name)),
            Operation::Replace(index, name) => self.splice_list(index..index + 1, Some(name)),
            Operation::Cut { index, count } => self.splice_list(index..index + count, None),
            _ => {
                self.reallocate(Spare::default());
                small::apply_if_stays_small(&mut self.buffer, operation)
            }
        }
    }

    /// A document does not count: it is not edited at its ends, so spare capacity would be wasted.
    #[inline]
    fn is_list(&self) -> bool {
        small::kind_from_first_byte(self.packed()[0]) == Some(CollectionType::List)
    }

    /// Replaces the elements at these indices, as far as they exist, if the list stays small.
    fn splice_list(&mut self, indices: Range<usize>, new: Option<&[u8]>) -> bool {
        let (kind, len, elements, _) = small::decode_packed(self.packed());
        let (old_bytes, new) = (self.packed().len(), new.map(Element::without_value));
        let offset = |index| {
            if index < len {
                HEADER_BYTES + elements.clone().bytes_of_first(index)
            } else {
                old_bytes
            }
        };
        let removed = offset(indices.start)..offset(indices.end);
        let added = new.map_or(0, Element::packed_bytes);
        let len = len - (indices.end.min(len) - indices.start) + usize::from(new.is_some());
        let bytes = old_bytes - removed.len() + added;
        if !small::is_small(kind, len, bytes, new) {
            return false;
        }
        let end = End::nearest(&removed, old_bytes);
        if bytes > old_bytes + self.spare.at(end) {
            let capacity = list_capacity(bytes);
            // The other end keeps a share, or pushes to both ends in turn would each copy the list.
            let other = (self.spare.bytes() - self.spare.at(end)).min((capacity - bytes) / 2);
            self.reallocate(Spare::new(end, capacity - old_bytes - other, other));
        }
        let room = self.spare.resize(&mut self.buffer, end, removed, added);
        if let Some(new) = new {
            new.fill(room);
        }
        small::write_header(&mut self.buffer[self.spare.at(End::Front)..], kind, len);
        true
    }

    fn reallocate(&mut self, spare: Spare) {
        *self = Self { buffer: spare.allocate(self.packed()), spare };
    }
}

/// At least an eighth more than `bytes`, in the steps 768, 1024, 1536, 2048 and so on, which are
/// size classes of the allocator.
fn list_capacity(bytes: usize) -> usize {
    let wanted = bytes + bytes / 8;
    let step = (wanted.next_power_of_two() / 4).min(PACKED_BYTES_MAX / 4);
    wanted.next_multiple_of(step.max(1))
}
