//! A borrowed view of an entry.

use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use super::collection::{CollectionType, EXPIRING_FIELDS_FLAG, kind_from_first_byte};

/// A key with its value, metadata, expiry and version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// The key's bytes, up to 64 KiB.
    pub key: &'a [u8],
    /// A string of up to 64 MiB. For a collection these bytes are internal to the store.
    pub value: &'a [u8],
    /// Whether the value is of any type but a string.
    pub is_collection: bool,
    /// Metadata, which only the native protocol sees and sets: up to 255 bytes, empty if none.
    pub meta: &'a [u8],
    /// When the entry expires, if it has a TTL.
    pub expires: Option<UnixMillis>,
    /// The version of the change that wrote the entry.
    pub version: Version,
}

impl<'a> Entry<'a> {
    /// A string without metadata or TTL.
    #[inline]
    pub const fn new(key: &'a [u8], value: &'a [u8], version: Version) -> Self {
        Self { key, value, is_collection: false, meta: b"", expires: None, version }
    }

    /// The type of its collection; `None` for a string.
    #[inline]
    pub fn collection_type(&self) -> Option<CollectionType> {
        self.is_collection.then(|| kind_from_first_byte(self.value[0]))?
    }

    /// Whether it is a hash in which a field has an expiry time.
    #[inline]
    pub(crate) fn has_expiring_fields(&self) -> bool {
        self.is_collection && self.value[0] & EXPIRING_FIELDS_FLAG != 0
    }

    /// The type name that TYPE returns.
    pub fn type_name(&self) -> &'static str {
        self.collection_type().map_or("string", CollectionType::name)
    }
}
