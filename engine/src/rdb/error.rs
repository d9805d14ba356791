//! Why a file cannot be read.

use std::io;

/// The way that needs no file.
const FROM_A_SERVER: &str = "have its own server load it, and import from redis://HOST:PORT";

/// What is wrong with a file, in words that follow its name.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// It has no byte.
    #[error("is empty: make one by `redis-cli --rdb FILE`")]
    Empty,
    /// It was packed by the program of this name.
    #[error("is compressed by {0}: unpack it first")]
    Compressed(&'static str),
    /// It holds commands, or lists files that do.
    #[error("is an append-only file (AOF) or its manifest, not an RDB file: {FROM_A_SERVER}")]
    AppendOnly,
    /// It is something else.
    #[error("is not an RDB file: it begins with neither REDIS nor VALKEY and a version")]
    Foreign,
    /// Its format has this number, which is not known.
    #[error("has version {0} of the RDB format, which is not known here: {FROM_A_SERVER}")]
    Version(u16),
    /// It has only so many bytes.
    #[error("ends too early, after {0} bytes: it is truncated or damaged, so copy it again")]
    Truncated(u64),
    /// It holds what no server writes.
    #[error("is damaged near byte {at} ({what}): copy it again")]
    Damaged {
        /// Bytes read until that was seen.
        at: u64,
        /// What was seen.
        what: &'static str,
    },
    /// It holds a record whose end cannot be found.
    #[error("has the unknown type {code} at byte {at}: unless it is damaged, {FROM_A_SERVER}")]
    UnknownType {
        /// Where the record begins.
        at: u64,
        /// Its first byte.
        code: u8,
    },
    /// Its bytes are not those that were written.
    #[error("is damaged (its checksum does not match): copy it again")]
    Checksum,
    /// Its bytes cannot be had.
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}
