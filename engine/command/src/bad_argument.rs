//! Error replies for invalid command arguments, with the error texts of Redis.

pub(super) mod bloom;
pub(super) mod geo;
pub(super) mod json;
pub(super) mod streams;

use piccolo_resp::{Reply, number};
use piccolo_schema::limits::META_BYTES_MAX;
use piccolo_store::collection::CollectionError;
use streams::BadStreamArgument;

/// A client error. The command has changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum BadArgument {
    /// The store refused an operation on a collection, as for a key of the wrong type.
    #[error(transparent)]
    Collection(#[from] CollectionError),
    #[error(transparent)]
    Bloom(#[from] bloom::BadBloomArgument),
    #[error(transparent)]
    Stream(Box<BadStreamArgument>),
    #[error(transparent)]
    Geo(Box<geo::BadGeoArgument>),
    #[error(transparent)]
    Json(Box<json::BadJson>),
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR value is not a valid float")]
    NotAFloat,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// The result of a floating-point increment would be NaN or infinite.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// The offset of SETRANGE is negative.
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    StringTooLong,
    #[error("ERR metadata is limited to {META_BYTES_MAX} bytes")]
    MetadataTooLong,
    #[error("ERR bit offset is not an integer or out of range")]
    InvalidBitOffset,
    /// A bit would be written beyond the maximum length of a value; holds that length, in bytes.
    #[error(
        "ERR bit offset is not an integer or out of range: strings are limited to {0} bytes, so \
         offsets must be below {bits} (2^29 at most; see --value-bytes-max). Split the bitmap over \
         several keys",
        bits = 8 * .0
    )]
    BitOffsetTooLarge(usize),
    /// The value for SETBIT is not 0 or 1.
    #[error("ERR bit is not an integer or out of range")]
    InvalidBit,
    /// The bit that BITPOS is to find is not 0 or 1.
    #[error("ERR The bit argument must be 1 or 0.")]
    BitNotZeroOrOne,
    #[error(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but \
         i64 is."
    )]
    InvalidBitFieldType,
    #[error("ERR Invalid OVERFLOW type specified")]
    InvalidOverflowType,
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    BitFieldReadOnly,
    #[error("ERR BITOP NOT must be called with a single source key.")]
    BitopNotArity,
    #[error("ERR BITOP {0} must be called with at least two source keys.")]
    BitopNeedsTwoSources(&'static str),
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR source and destination objects are the same")]
    SameKey,

    #[error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")]
    InvalidCondition,
    #[error("ERR Key should be of string type if conditions are specified")]
    ConditionOnCollection,
    #[error("ERR must be exactly 16 hexadecimal characters")]
    DigestLength,
    #[error("ERR invalid numkeys value or out of range")]
    InvalidKeyCount,
    #[error("ERR The specified keys must contain string values")]
    LcsOfCollection,
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsLenWithIdx,
    #[error(
        "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len: the product \
         of the two lengths must be below {0}. Compare shorter strings"
    )]
    LcsTooLong(usize),
    #[error("ERR {0} is not an integer or out of range")]
    NamedNotAnInteger(&'static str),
    #[error("ERR {0} is not a valid float")]
    NamedNotAFloat(&'static str),
    #[error("ERR {0} cannot be Infinity")]
    NamedInfinite(&'static str),
    #[error("ERR LBOUND can't be greater than UBOUND")]
    BoundsReversed,
    #[error("ERR ENX flag requires an expiration")]
    EnxWithoutExpiry,
    /// The distance to the bound at which INCREX saturates is out of range.
    #[error("ERR applied increment would {0}")]
    AppliedIncrement(&'static str),
    #[error("ERR idle time not tracked: key accesses are counted, not timed.")]
    IdleTimeNotTracked,
    /// An expire time is out of range; holds the command's name.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpireTime(&'static str),
    #[error("ERR Unsupported option {0}")]
    UnsupportedOption(String),
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    NxWithOthers,
    #[error("ERR GT and LT options at the same time are not compatible")]
    GtWithLt,
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),

    /// The timeout argument of a blocking command is invalid; holds what is wrong with it.
    #[error("ERR timeout is {0}")]
    Timeout(&'static str),
    #[error("ERR invalid cursor")]
    InvalidCursor,
    #[error("ERR index out of range")]
    IndexOutOfRange,
    #[error("ERR value is out of range")]
    OutOfRange,
    /// The count of a pop is negative or not an integer.
    #[error("ERR value is out of range, must be positive")]
    CountOutOfRange,
    /// A count or rank whose sign is a flag is `i64::MIN`.
    #[error("ERR value is out of range, value must between {} and {}", -i64::MAX, i64::MAX)]
    NotNegatable,
    /// An option's value is negative or not an integer; holds the option's name.
    #[error("ERR {0} can't be negative")]
    Negative(&'static str),
    #[error(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
         negative to start from the end of the list"
    )]
    RankZero,
    #[error("ERR numfields should be greater than 0 and match the provided number of fields")]
    FieldCount,
    /// An option belongs to the scan of another type; holds the option and that command.
    #[error("ERR {} option can only be used in {}", .0[0], .0[1])]
    OptionOfOtherScan(&'static [&'static str; 2]),
    #[error("ERR hash value is not an integer")]
    HashValueNotAnInteger,
    #[error("ERR hash value is not a float")]
    HashValueNotAFloat,
    /// The increment of HINCRBYFLOAT is itself infinite.
    #[error("ERR value is NaN or Infinity")]
    Infinite,
    /// Incrementing a score would give NaN: the sum of opposite infinities.
    #[error("ERR resulting score is not a number (NaN)")]
    ScoreNotANumber,
    #[error("ERR min or max is not a float")]
    InvalidScoreRange,
    #[error("ERR min or max not valid string range item")]
    InvalidLexRange,
    #[error("ERR XX and NX options at the same time are not compatible")]
    XxWithNx,
    #[error("ERR GT, LT, and/or NX options at the same time are not compatible")]
    GtLtNx,
    #[error("ERR INCR option supports a single increment-element pair")]
    SeveralIncrements,
    /// A range of a sorted set has LIMIT, but neither BYSCORE nor BYLEX.
    #[error(
        "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
    )]
    LimitByRank,
    #[error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")]
    WithScoresByLex,

    /// A negative count, as in SRANDMEMBER, asks for more random elements than this limit.
    #[error("ERR value is out of range: a negative count can return at most {0} elements")]
    TooManyRepeats(usize),
    #[error(
        "ERR the reply is longer than {0} bytes: request a smaller range, or use HSCAN, SSCAN or \
         ZSCAN"
    )]
    ReplyTooLong(usize),
    #[error("ERR the reply is longer than {0} bytes, so nothing was popped: use a smaller count")]
    PopTooLong(usize),

    /// An argument is not a positive integer; holds its name.
    #[error("ERR {0} should be greater than 0")]
    NotPositive(&'static str),
    /// `numkeys` is below 1; holds the command's name.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoKeys(String),
    /// `numkeys` is greater than the number of arguments that follow it.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooFewKeys,
    #[error("ERR weight value is not a float")]
    WeightNotAFloat,
    /// SORT without ALPHA has met a value that is not a number.
    #[error("ERR One or more scores can't be converted into double")]
    ScoreNotADouble,
    #[error(
        "CROSSSLOT A BY or GET pattern refers to keys outside the slot of the sorted key: give \
         them its {{hashtag}}, or use a single-slot database (16 to 31)"
    )]
    CrossSlotPattern,
    #[error("ERR the GET patterns return more than 64 MiB: request fewer elements with LIMIT")]
    GetResultTooLarge,
    #[error(
        "CROSSSLOT More than 250000 elements or 16 MiB would be transferred between slots: give \
         the keys the same {{hashtag}}, or use a single-slot database (16 to 31)"
    )]
    TransferTooLarge,

    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    NotAHyperLogLog,
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    CorruptHyperLogLog,

    #[error("ERR {0}")]
    Payload(#[from] piccolo_rdb::payload::PayloadError),
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    /// An argument of RESTORE is out of range.
    #[error("ERR Invalid {0}")]
    InvalidRestoreValue(&'static str),

    /// An internal request that no correct shard sends.
    #[error("ERR malformed request")]
    Malformed,
}

impl From<BadStreamArgument> for BadArgument {
    #[cold]
    fn from(bad: BadStreamArgument) -> Self {
        Self::Stream(Box::new(bad))
    }
}

impl BadArgument {
    /// Writes this error as the reply.
    #[cold]
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        reply.error(&self.to_string());
    }
}

/// Writes the WRONGTYPE error reply.
#[cold]
pub(super) fn write_wrong_type(reply: &mut Reply<'_>) {
    BadArgument::Collection(CollectionError::WrongType).write(reply);
}

/// Parses an argument or a stored value as an integer.
#[inline]
pub(super) fn parse_integer(text: &[u8]) -> Result<i64, BadArgument> {
    number::parse_i64(text).ok_or(BadArgument::NotAnInteger)
}
