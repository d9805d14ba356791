//! The errors of the Bloom filter commands. As in Redis, some of them lack the code `ERR`.

use piccolo_rdb::bloom::HeaderError;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadBloomArgument {
    #[error("ERR not found")]
    NoFilter,
    #[error("ERR item exists")]
    FilterExists,
    #[error("ERR non scaling filter is full")]
    Full,
    /// The error rate of the first layer would be zero.
    #[error("ERR could not create filter")]
    NoFirstLayer,
    /// The error rate or the capacity of the next layer would be zero.
    #[error("ERR problem inserting into filter")]
    NoNextLayer,

    /// A parameter of BF.RESERVE is not a number.
    #[error("ERR bad {0}")]
    NotANumber(Parameter),
    #[error("ERR {0} must be in the range {range}", range = .0.range())]
    OutOfRange(Parameter),
    #[error("ERR no expansion")]
    MissingExpansion,
    #[error("Nonscaling filters cannot expand")]
    ExpansionWithoutScaling,
    /// A parameter of BF.INSERT is not a number, or is out of range.
    #[error("Bad {0}")]
    InvalidOption(Parameter),
    #[error("Unknown argument received")]
    UnknownOption,
    #[error("Invalid information value")]
    UnknownInfoField,

    #[error("Second argument must be numeric")]
    InvalidDumpCursor,
    #[error("ERR Second argument must be numeric")]
    InvalidLoadCursor,
    #[error("ERR received bad data")]
    CorruptChunk,
    #[error("ERR invalid offset - no link found")]
    ChunkOutsideBitmap,
    #[error("ERR invalid chunk - Too big for current filter")]
    ChunkBeyondLayer,

    #[error("ERR {0}")]
    Header(HeaderError),
    #[error("ERR the command would test too many bits of the filter: send fewer items at once")]
    TooManyProbes,
    #[error("OOM the changed bits do not fit below 'maxmemory': add fewer items at once")]
    TooManyChangedBlocks,
}

/// A parameter of a new filter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Parameter {
    #[error("error rate")]
    ErrorRate,
    #[error("capacity")]
    Capacity,
    #[error("expansion")]
    Expansion,
}

impl Parameter {
    fn range(self) -> &'static str {
        match self {
            Self::ErrorRate => "(0.000000, 1.000000)",
            Self::Capacity => "[1, 1073741824]",
            Self::Expansion => "[0, 32768]",
        }
    }
}
