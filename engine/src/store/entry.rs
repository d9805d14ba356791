//! An entry as it is read.

use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

/// One key and what it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// Up to 64 KiB.
    pub key: &'a [u8],
    /// Up to 64 MiB.
    pub value: &'a [u8],
    /// Metadata, which only the native protocol sees and sets: up to 255 bytes, empty if none.
    pub meta: &'a [u8],
    /// When the entry ends, if it does.
    pub expires: Option<UnixMillis>,
    /// Of the change that wrote it.
    pub version: Version,
}
