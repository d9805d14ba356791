//! The footer of the payloads of DUMP and FUNCTION DUMP: an RDB version, then the CRC-64 of all
//! that precedes it. Both are little-endian.

use super::crc64;
use super::header::RdbDialect;

/// The RDB version of Redis 7.0. Later versions of Redis, and Valkey, accept its payloads.
pub const PORTABLE_VERSION: u16 = 10;

/// Completes a payload.
pub fn append(payload: &mut Vec<u8>, version: u16) {
    payload.extend_from_slice(&version.to_le_bytes());
    payload.extend_from_slice(&crc64::extend(0, payload).to_le_bytes());
}

/// A payload without its footer, and its RDB version. `None` if the version is unknown or the
/// checksum is wrong.
pub fn verify(payload: &[u8]) -> Option<(&[u8], u16)> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, version) = checked.split_last_chunk()?;
    let version = u16::from_le_bytes(*version);
    RdbDialect::of_version(version)?;
    (crc64::extend(0, checked) == u64::from_le_bytes(*checksum)).then_some((body, version))
}
