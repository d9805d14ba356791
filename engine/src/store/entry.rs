//! An entry as it is read.

use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use super::collection::{Kind, kind_of};

/// One key and what it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// Up to 64 KiB.
    pub key: &'a [u8],
    /// A string of up to 64 MiB. What a collection has here is for the store alone.
    pub value: &'a [u8],
    /// Whether it holds a hash, a list, a set or a sorted set.
    pub is_collection: bool,
    /// Metadata, which only the native protocol sees and sets: up to 255 bytes, empty if none.
    pub meta: &'a [u8],
    /// When the entry ends, if it does.
    pub expires: Option<UnixMillis>,
    /// Of the change that wrote it.
    pub version: Version,
}

impl<'a> Entry<'a> {
    /// A string without metadata that never ends.
    #[inline]
    pub const fn new(key: &'a [u8], value: &'a [u8], version: Version) -> Self {
        Self { key, value, is_collection: false, meta: b"", expires: None, version }
    }

    /// The kind of its collection; `None` for a string.
    #[inline]
    pub fn kind(&self) -> Option<Kind> {
        self.is_collection.then(|| kind_of(self.value[0]))?
    }

    /// As TYPE tells it.
    pub fn type_name(&self) -> &'static str {
        self.kind().map_or("string", Kind::name)
    }
}
