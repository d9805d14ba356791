//! Values that are stored out of line: long or growing strings, and large collections.

use piccolo_schema::long_value::{LongValue, StoredValue};

use super::collection::LargeCollection;

/// A value in its own allocation, to which its entry points.
pub(super) enum OutOfLine {
    /// A string that is long, or that may grow in place.
    String(StoredValue),
    /// The kind as a byte, and the collection, which is `None` while it is taken out for editing.
    Collection([u8; 1], Option<Box<LargeCollection>>),
}

impl OutOfLine {
    pub(super) fn from_large_collection(large: Box<LargeCollection>) -> Self {
        Self::Collection([large.first_value_byte()], Some(large))
    }

    /// The bytes that [`Entry::value`](super::Entry::value) exposes: the string, or a collection's
    /// kind byte.
    pub(super) fn value(&self) -> &[u8] {
        match self {
            Self::String(stored) => stored.value(),
            Self::Collection(kind, _) => kind,
        }
    }

    pub(super) fn as_long_string(&self) -> Option<&LongValue> {
        match self {
            Self::String(stored) => Some(stored.value()),
            Self::Collection(..) => None,
        }
    }

    /// `None` for a string, and while the collection is taken out for editing.
    pub(super) fn as_large_collection(&self) -> Option<&LargeCollection> {
        match self {
            Self::String(_) => None,
            Self::Collection(_, large) => large.as_deref(),
        }
    }

    /// The total bytes requested from the allocator.
    #[cold]
    pub(super) fn allocated_bytes(&self) -> usize {
        match self {
            Self::String(stored) => StoredValue::EXTRA_BYTES + stored.capacity(),
            Self::Collection(..) => {
                size_of::<Self>() + self.as_large_collection().map_or(0, LargeCollection::bytes)
            }
        }
    }
}
