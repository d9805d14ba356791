//! The errors of the commands on documents. They have Redis' texts, some of which lack a code.

use piccolo_json::{LimitError, ParseError, PathError, WorkError};

use super::BadArgument;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadJson {
    /// A value to store is not JSON.
    #[error("{0}")]
    Text(ParseError),
    /// Any other argument is not JSON.
    #[error("ERR {0}")]
    Operand(ParseError),
    #[error("ERR {0}")]
    Path(PathError),
    #[error("ERR {0}")]
    Work(WorkError),
    #[error("ERR {0}")]
    Limit(LimitError),
    #[error("ERR the reply is longer than {0} bytes: request fewer or smaller values")]
    ReplyTooLong(usize),
    #[error("ERR a restore of the document has not finished: restore it again, or use DEL")]
    Incomplete,

    #[error("Existing key has wrong Redis type")]
    NotADocument,
    #[error("ERR could not perform this operation on a key that doesn't exist")]
    NoKey,
    #[error("ERR new objects must be created at the root")]
    NoRoot,
    #[error("ERR Path does not exist")]
    NoMatch,
    #[error("ERR Path does not exist or {0}")]
    NoMatchOr(&'static str),
    #[error("WRONGTYPE wrong type of path value - expected {0}")]
    Expected(&'static str),
    /// Only a path of single names and indices can add a member.
    #[error("Err wrong static path")]
    NotSingular,
    #[error("ERR array index out of range")]
    NoElement,
    #[error("ERR index out of bounds")]
    InsertionOutOfBounds,
    #[error("ERR numeric overflow")]
    Overflow,
    #[error("ERR result is not a number")]
    NotFinite,

    #[error("Couldn't parse as UTF-8 string")]
    NotUtf8,
    #[error("Couldn't parse as integer")]
    NotAnInteger,
    #[error("bad input number")]
    NotANumber,
    #[error("ERR wrong format")]
    InputFormat,
    #[error("ERR wrong reply format")]
    ReplyFormat,
    #[error("ERR FORMAT argument is not supported on RESP2")]
    FormatInResp2,
    #[error("Legacy paths are supported only with FORMAT STRINGS")]
    FormatWithLegacyPath,
    #[error("ERR invalid FPHA type")]
    Precision,
    #[error("value out of range for {0}")]
    OutOfRange(&'static str),
}

impl From<BadJson> for BadArgument {
    #[cold]
    fn from(bad: BadJson) -> Self {
        Self::Json(Box::new(bad))
    }
}

impl From<ParseError> for BadArgument {
    fn from(error: ParseError) -> Self {
        BadJson::Text(error).into()
    }
}

impl From<PathError> for BadArgument {
    fn from(error: PathError) -> Self {
        BadJson::Path(error).into()
    }
}

impl From<WorkError> for BadArgument {
    fn from(error: WorkError) -> Self {
        BadJson::Work(error).into()
    }
}

impl From<LimitError> for BadArgument {
    fn from(error: LimitError) -> Self {
        BadJson::Limit(error).into()
    }
}
