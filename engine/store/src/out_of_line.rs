//! Values that are stored out of line: long or growing strings, and large or edited collections.

use piccolo_schema::long_value::{LongValue, StoredValue};

use super::collection::{LargeCollection, SmallOrLarge};

/// A value in its own allocation, to which its entry points.
pub(super) enum OutOfLine {
    /// A string that is long, or that may grow in place.
    String(StoredValue),
    /// The kind as a byte, and the collection, which is `None` while it is taken out for editing.
    Collection([u8; 1], Option<SmallOrLarge>),
}

impl OutOfLine {
    pub(super) fn from_collection(collection: SmallOrLarge) -> Self {
        Self::Collection([collection.first_value_byte()], Some(collection))
    }

    /// The bytes that [`Entry::value`](super::Entry::value) exposes: the string, a small
    /// collection, or else the kind byte.
    pub(super) fn value(&self) -> &[u8] {
        match self {
            Self::String(stored) => stored.value(),
            Self::Collection(_, Some(SmallOrLarge::Small(small))) => small.packed(),
            Self::Collection(kind, _) => kind,
        }
    }

    pub(super) fn as_long_string(&self) -> Option<&LongValue> {
        match self {
            Self::String(stored) => Some(stored.value()),
            Self::Collection(..) => None,
        }
    }

    /// Also `None` while the collection is taken out for editing.
    pub(super) fn as_large_collection(&self) -> Option<&LargeCollection> {
        match self {
            Self::Collection(_, Some(SmallOrLarge::Large(large))) => Some(large),
            _ => None,
        }
    }

    /// The total bytes requested from the allocator.
    #[cold]
    pub(super) fn allocated_bytes(&self) -> usize {
        match self {
            Self::String(stored) => StoredValue::EXTRA_BYTES + stored.capacity(),
            Self::Collection(_, collection) => {
                size_of::<Self>() + collection.as_ref().map_or(0, SmallOrLarge::allocated_bytes)
            }
        }
    }
}
