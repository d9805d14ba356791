//! The header of an RDB file: detects Redis or Valkey and the version, or else what the file is.

use super::error::RdbError;

pub(super) const HEADER_BYTES: usize = 9;
const REDIS_VERSION_MAX: u16 = 15;
pub(super) const VALKEY_VERSION: u16 = 80;

/// The magic bytes of compression formats that are common for backups.
const COMPRESSION_MAGICS: [(&[u8], &str); 6] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"PK\x03\x04", "zip"),
];

/// Whose variant of the RDB format a file has, and in which version.
/// Redis and Valkey diverged after RDB version 11, and give later type codes different meanings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RdbDialect {
    /// The format of Redis, with its RDB version. Redis 8.10 writes version 15.
    Redis(u16),
    /// Version 80, which Valkey 9 writes.
    Valkey,
}

impl RdbDialect {
    /// Detects the format from the first [`HEADER_BYTES`] of a file, or all of a shorter file.
    pub(super) fn of(header: &[u8]) -> Result<Self, RdbError> {
        let version = |name: &[u8]| str::from_utf8(header.strip_prefix(name)?).ok()?.parse().ok();
        match (version(b"REDIS"), version(b"VALKEY")) {
            (None, None) => Err(identify_other_format(header)),
            _ if header.len() < HEADER_BYTES => Err(RdbError::Truncated(header.len() as u64)),
            (Some(version @ 1..=REDIS_VERSION_MAX), _) => Ok(Self::Redis(version)),
            (_, Some(VALKEY_VERSION)) => Ok(Self::Valkey),
            (Some(version), _) | (_, Some(version)) => Err(RdbError::Version(version)),
        }
    }

    /// The format of a payload, whose footer has only a version; `None` if that is unknown.
    pub(super) fn of_version(version: u16) -> Option<Self> {
        match version {
            1..=REDIS_VERSION_MAX => Some(Self::Redis(version)),
            VALKEY_VERSION => Some(Self::Valkey),
            _ => None,
        }
    }

    /// Whether the file ends with a checksum field, as it does since RDB version 5.
    pub(super) fn has_checksum(self) -> bool {
        !matches!(self, Self::Redis(..5))
    }
}

/// Whether the bytes start like an AOF (a command or a timestamp) or an AOF manifest.
pub(super) fn starts_like_aof(bytes: &[u8]) -> bool {
    matches!(bytes, [b'*', b'1'..=b'9', ..])
        || bytes.starts_with(b"#TS:")
        || bytes.starts_with(b"file ")
}

/// The error for a file without an RDB header: empty, truncated, an AOF, compressed or foreign.
fn identify_other_format(header: &[u8]) -> RdbError {
    if header.is_empty() {
        RdbError::Empty
    } else if b"REDIS".starts_with(header) || b"VALKEY".starts_with(header) {
        RdbError::Truncated(header.len() as u64)
    } else if starts_like_aof(header) {
        RdbError::AppendOnly
    } else {
        let compressor = COMPRESSION_MAGICS.iter().find(|(start, _)| header.starts_with(start));
        compressor.map_or(RdbError::Foreign, |(_, name)| RdbError::Compressed(name))
    }
}
