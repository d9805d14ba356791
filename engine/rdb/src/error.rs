//! The errors of reading an RDB file.

use std::io;

/// The advice for a file that Piccolo cannot read itself.
const FROM_A_SERVER: &str = "load it into a compatible server, and import from redis://HOST:PORT";

/// Why a file cannot be read. Each message is worded to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// The file is empty.
    #[error("is empty: create an RDB file with `redis-cli --rdb FILE`")]
    Empty,
    /// The file was compressed by the named program.
    #[error("is compressed with {0}: decompress it first")]
    Compressed(&'static str),
    /// The file is an append-only file (AOF) or an AOF manifest.
    #[error("is an append-only file (AOF) or its manifest, not an RDB file: {FROM_A_SERVER}")]
    AppendOnly,
    /// The file is in some other format.
    #[error("is not an RDB file: it has no REDIS or VALKEY header")]
    Foreign,
    /// The file has this unknown RDB version.
    #[error("has version {0} of the RDB format, which is not supported: {FROM_A_SERVER}")]
    Version(u16),
    /// The file ends prematurely, after this many bytes.
    #[error("ends too early, after {0} bytes: it is truncated or damaged, so copy it again")]
    Truncated(u64),
    /// The file is corrupt: no server writes such bytes.
    #[error("is damaged near byte {at} ({what}): copy it again")]
    Damaged {
        /// The number of bytes read when the corruption was detected.
        at: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// A record has an unknown type, so it cannot be skipped.
    #[error("has the unknown type {code} at byte {at}: unless it is damaged, {FROM_A_SERVER}")]
    UnknownType {
        /// The offset of the record.
        at: u64,
        /// The record's type byte.
        code: u8,
    },
    /// The checksum does not match.
    #[error("is damaged (its checksum does not match): copy it again")]
    Checksum,
    /// An I/O error.
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}
