//! The limits of a document.

/// The maximum number of nested arrays and objects (source: RedisJSON and valkey-json).
pub const DEPTH_MAX: usize = 128;

/// The result of an edit or of formatting would exceed a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LimitError {
    /// The text would be too long.
    #[error("the JSON text would exceed {bytes_max} bytes; split it among several keys")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The document would exceed [`DEPTH_MAX`].
    #[error("recursion limit exceeded; nest at most {DEPTH_MAX} arrays and objects")]
    TooDeep,
}
