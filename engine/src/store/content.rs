//! What an entry is written from.

use bytes::Bytes;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use crate::long::{Long, Stored};

/// What a value is written from.
pub(super) enum Value<'a> {
    /// These bytes.
    Copy(&'a [u8]),
    /// These bytes, which are not copied if there are many.
    Share(Long),
}

impl Value<'_> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Copy(bytes) => bytes.len(),
            Self::Share(bytes) => bytes.len(),
        }
    }

    /// The value in memory of its own.
    #[cold]
    pub(super) fn hold(self) -> Stored {
        let value = match self {
            Self::Copy(bytes) => Bytes::copy_from_slice(bytes).into(),
            Self::Share(value) => value,
        };
        Stored::from(value)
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
