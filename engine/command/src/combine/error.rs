//! Error replies of the set operations, SORT and the multi-key pops, with the error texts of Redis
//! where it has the error too.

use piccolo_resp::Reply;
use piccolo_store::collection::CollectionError;

use crate::bad_argument::BadArgument;

/// `Ok` if the handler has written its reply. After `Err` it has changed nothing.
pub(super) type Outcome = Result<(), CombineError>;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum CombineError {
    #[error(transparent)]
    Argument(#[from] BadArgument),
    #[error(transparent)]
    Unfit(#[from] CollectionError),
    /// Holds the argument's name.
    #[error("ERR {0} should be greater than 0")]
    NotPositive(&'static str),
    /// Holds the command's name.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoKeys(String),
    #[error("ERR Number of keys can't be greater than number of args")]
    TooFewKeys,
    #[error("ERR LIMIT can't be negative")]
    Limit,
    #[error("ERR weight value is not a float")]
    Weight,
    #[error("ERR One or more scores can't be converted into double")]
    ScoreNotADouble,
    #[error(
        "CROSSSLOT A BY or GET pattern refers to keys outside the slot of the sorted key: give \
         them its {{hashtag}}, or use a single-slot database (16 to 31)"
    )]
    Pattern,
    #[error("ERR the GET patterns return more than 64 MiB: request fewer elements with LIMIT")]
    GetResultTooLarge,
    #[error(
        "CROSSSLOT More than 250000 elements or 16 MiB would be transferred between slots: give \
         the keys the same {{hashtag}}, or use a single-slot database (16 to 31)"
    )]
    TransferTooLarge,
    /// An internal request that no correct shard sends.
    #[error("ERR malformed request")]
    Malformed,
}

pub(super) const SYNTAX: CombineError = CombineError::Argument(BadArgument::Syntax);

/// Runs `run`. If it fails, replaces its partial reply with the error.
pub(super) fn run_or_write_error(
    reply: &mut Reply<'_>,
    run: impl FnOnce(&mut Reply<'_>) -> Outcome,
) {
    let start = reply.written();
    if let Err(error) = run(reply) {
        reply.truncate(start);
        reply.error(&error.to_string());
    }
}
