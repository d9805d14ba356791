//! The settings by which Redis is told how to pack collections. Here the limits are fixed. Since no
//! answer about elements depends on them, CONFIG SET takes any number, so that tools which tune
//! them go on; CONFIG GET tells what holds.

use piccolo_schema::limits::PACKED_ELEMENTS_MAX;

use crate::store::collection::{PACKED_BYTES_MAX, PACKED_FIELDS_MAX};

/// By their present and their former names.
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
