//! Hashes, lists, sets, sorted sets and streams.
//!
//! All five are sequences of packed [`Element`]s, and differ in their order. A small collection is
//! one run of bytes. A large one is a sequence of pages, with an index by score for a sorted set.
//! They are read through a [`Collection`] and changed through an [`Editor`], which records the
//! operations for replication. A stream is read through a [`StreamView`].
//!
//! JSON documents and Bloom filters are types of their own, in the [layout](CollectionType::layout)
//! of a list and of a hash. The store does not interpret their elements.

mod block;
mod defrag;
mod editor;
mod element;
mod expiring;
mod inverse;
mod kind;
mod large;
mod lazy_free;
mod list_index;
mod operation;
mod owned;
mod page;
mod patch;
mod prefetch;
mod secondary;
mod sequence;
mod sharing;
mod small;
mod small_buffer;
mod spare;
mod stream;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use defrag::PageCursor;
pub use editor::Editor;
pub use element::{Element, PackedElements};
pub(crate) use inverse::InverseOperations;
pub use kind::{CollectionError, CollectionType, Kind};
pub(super) use large::LargeCollection;
pub use lazy_free::free_dropped_pages;
pub use list_index::ListIndex;
pub use operation::{Operation, RangeRemoval, STREAM_ENTRY_TAG};
pub(super) use operation::{edits_stream_but_no_entry, has_patch_or_range};
pub use owned::OwnedCollection;
pub(super) use owned::SmallOrLarge;
pub use patch::{ElementPatch, PatchTarget};
pub use prefetch::prefetch_collections;
pub(super) use small::{EXPIRING_FIELDS_FLAG, kind_from_first_byte};
pub use small::{PACKED_BYTES_MAX, PACKED_FIELDS_MAX};
pub(super) use small_buffer::SmallBuffer;
pub use stream::{
    FieldValue, STREAM_CONSUMER_PENDING_TAG, STREAM_PENDING_TAG, StreamFields, StreamItem,
    StreamItems, StreamView,
};
pub use view::Collection;
