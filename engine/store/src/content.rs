//! The input from which an entry is written.

use bytes::Bytes;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::{LONG_VALUE_BYTES_MIN, VALUE_BYTES_MAX};
use piccolo_schema::long_value::{LongValue, StoredValue};
use piccolo_schema::time::UnixMillis;

use super::collection::SmallOrLarge;
use super::out_of_line::OutOfLine;

/// The value length in the shape of a string that grows in place. No real value has this length, so
/// none is mistaken to fit into such an entry.
const GROWING_STRING_LENGTH_MARKER: usize = VALUE_BYTES_MAX + 1;

/// The source of a value.
pub(super) enum Value<'a> {
    /// Bytes to copy.
    Copy(&'a [u8]),
    /// Bytes that are shared instead of copied, if they are long.
    Share(LongValue),
    /// A string of any length that is stored out of line and may grow in place.
    Growing(Box<StoredValue>),
    /// A small collection, packed.
    Small(&'a [u8]),
    /// A collection that is too large to be edited by copying it, and is stored out of line.
    Large(Box<SmallOrLarge>),
}

impl Value<'_> {
    /// The value length for the entry's shape.
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Large(_) => LONG_VALUE_BYTES_MIN,
            Self::Growing(_) => GROWING_STRING_LENGTH_MARKER,
            _ => self.bytes().len(),
        }
    }

    /// The bytes to store in the entry, unless the value is stored out of line.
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

    /// Converts to an out-of-line value. No [`Self::Small`] is long enough for that.
    #[cold]
    pub(super) fn into_out_of_line(self) -> OutOfLine {
        let string = match self {
            Self::Copy(bytes) | Self::Small(bytes) => Bytes::copy_from_slice(bytes).into(),
            Self::Share(string) => string,
            Self::Growing(stored) => return OutOfLine::String(*stored),
            Self::Large(large) => return OutOfLine::from_collection(*large),
        };
        OutOfLine::String(StoredValue::from(string))
    }
}

/// What a write does to an entry's metadata.
#[derive(Clone, Copy)]
pub(super) enum Meta<'a> {
    /// Keeps the metadata of the replaced entry. A new entry has none.
    Keep,
    /// Sets the metadata, at most 255 bytes. Empty means none.
    Set(&'a [u8]),
}

/// Everything to write into an entry except its key.
pub(super) struct Content<'a> {
    pub(super) expires: Option<UnixMillis>,
    /// The version of the change that writes the entry.
    pub(super) version: Version,
    /// Whether to keep or set the entry's metadata, which only the native protocol sees.
    pub(super) meta: Meta<'a>,
    pub(super) value: Value<'a>,
}
