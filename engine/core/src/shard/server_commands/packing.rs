//! Redis' settings for the compact encoding of collections (listpack, ziplist, intset). Here the
//! limits are fixed. No reply about elements depends on them, so CONFIG SET accepts any number to
//! keep tuning tools working; CONFIG GET reports the actual limits.

use piccolo_schema::limits::PACKED_ELEMENTS_MAX;
use piccolo_store::collection::{PACKED_BYTES_MAX, PACKED_FIELDS_MAX};

/// The settings under their current and former Redis names.
pub(super) const PACKING: [(&str, usize); 14] = [
    ("hash-max-listpack-entries", PACKED_FIELDS_MAX),
    ("hash-max-listpack-value", PACKED_BYTES_MAX),
    ("hash-max-ziplist-entries", PACKED_FIELDS_MAX),
    ("hash-max-ziplist-value", PACKED_BYTES_MAX),
    ("list-compress-depth", 0),
    ("list-max-listpack-size", PACKED_ELEMENTS_MAX),
    ("list-max-ziplist-size", PACKED_ELEMENTS_MAX),
    ("set-max-intset-entries", PACKED_ELEMENTS_MAX),
    ("set-max-listpack-entries", PACKED_ELEMENTS_MAX),
    ("set-max-listpack-value", PACKED_BYTES_MAX),
    ("zset-max-listpack-entries", PACKED_ELEMENTS_MAX),
    ("zset-max-listpack-value", PACKED_BYTES_MAX),
    ("zset-max-ziplist-entries", PACKED_ELEMENTS_MAX),
    ("zset-max-ziplist-value", PACKED_BYTES_MAX),
];
