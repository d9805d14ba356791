//! What an entry is written from.

use bytes::Bytes;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::collection::Large;
use super::held::Held;
use super::shape::HELD_BYTES_MIN;
use crate::long::{Long, Stored};

/// The length in the shape of a string that grows in place. No value has it, so that none is taken
/// to fit there.
const GROWING_SHAPE_BYTES: usize = VALUE_BYTES_MAX + 1;

/// What a value is written from.
pub(super) enum Value<'a> {
    /// These bytes.
    Copy(&'a [u8]),
    /// These bytes, which are not copied if there are many.
    Share(Long),
    /// A string of any length that is held, and may grow in place.
    Growing(Box<Stored>),
    /// A collection, packed.
    Small(&'a [u8]),
    /// A collection in pages.
    Large(Box<Large>),
}

impl Value<'_> {
    /// Its bytes, as the shape of its entry has them.
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Large(_) => HELD_BYTES_MIN,
            Self::Growing(_) => GROWING_SHAPE_BYTES,
            _ => self.bytes().len(),
        }
    }

    /// What stands in its entry, unless it is held.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Copy(bytes) | Self::Small(bytes) => bytes,
            Self::Share(bytes) => bytes,
            Self::Growing(_) | Self::Large(_) => &[],
        }
    }

    #[inline]
    pub(super) fn is_collection(&self) -> bool {
        matches!(self, Self::Small(_) | Self::Large(_))
    }

    /// The value in memory of its own. No small collection is long enough for that.
    #[cold]
    pub(super) fn hold(self) -> Held {
        let string = match self {
            Self::Copy(bytes) | Self::Small(bytes) => Bytes::copy_from_slice(bytes).into(),
            Self::Share(string) => string,
            Self::Growing(stored) => return Held::String(*stored),
            Self::Large(large) => return Held::collection(large),
        };
        Held::String(Stored::from(string))
    }
}

/// What becomes of an entry's metadata when it is written.
#[derive(Clone, Copy)]
pub(super) enum Meta<'a> {
    /// The metadata of the entry in whose place it is written; a new entry has none.
    Keep,
    /// These bytes, at most 255; none if empty.
    Set(&'a [u8]),
}

/// All of an entry but its key, to be written.
pub(super) struct Content<'a> {
    pub(super) expires: Option<UnixMillis>,
    pub(super) version: Version,
    pub(super) meta: Meta<'a>,
    pub(super) value: Value<'a>,
}
