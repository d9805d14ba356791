//! The replies and errors of the `PICCOLO.JSON.*` commands.

use bytes::Bytes;
use piccolo_resp::client::{DocumentError, ServerError, error_text};

use crate::http::problem::{Kind, Problem};
use crate::resp::Token::{Array, Bulk, Integer, Null};
use crate::resp::tokens;

/// The result of a read.
pub(crate) struct Found {
    pub(crate) version: u64,
    pub(crate) expires_at_ms: Option<u64>,
    pub(crate) text_bytes: u64,
    /// Empty if a condition does not hold.
    pub(crate) text: Bytes,
}

impl Found {
    pub(crate) fn parse(reply: &Bytes) -> Result<Self, Problem> {
        match tokens(reply).collect::<Vec<_>>()[..] {
            [Array(_), Integer(version), Integer(expiry), Integer(bytes), text, ..] => Ok(Self {
                version: version as u64,
                expires_at_ms: expiry.try_into().ok(),
                text_bytes: bytes as u64,
                text: if let Bulk(text) = text { reply.slice_ref(text) } else { Bytes::new() },
            }),
            [Null] => Err(Problem::no_such_key()),
            _ => Err(Problem::new(Kind::BadGateway, "the node's reply is not a document")),
        }
    }
}

/// The result of a write.
pub(crate) struct Written {
    /// `None` if the key is gone.
    pub(crate) version: Option<u64>,
    /// Whether the pointer named no value before.
    pub(crate) is_created: bool,
}

impl Written {
    pub(crate) fn parse(reply: &[u8]) -> Result<Self, Problem> {
        match tokens(reply).collect::<Vec<_>>()[..] {
            [Array(_), Integer(version), Integer(created), ..] => Ok(Self {
                version: (version != 0).then_some(version as u64),
                is_created: created == 1,
            }),
            [Null] => Err(Problem::no_such_key()),
            _ => Err(Problem::new(Kind::OutcomeUnknown, "the node's reply is not a version")),
        }
    }
}

/// The problem for an error reply that has a special meaning for documents. The command's JSON
/// started at `body_offset` of what the client has sent.
pub(crate) fn problem(reply: &[u8], body_offset: usize) -> Option<Problem> {
    let text = error_text(reply)?;
    let Some((error, message)) = DocumentError::parse(text) else {
        let detail = "the key is not a JSON document: use the path of its type, such as /v1/kv for \
                      a string, or replace it with a PUT without a pointer, if you may also run \
                      DEL";
        let is_wrong_type = ServerError::of(text) == ServerError::WrongType;
        return is_wrong_type.then(|| Problem::new(Kind::WrongType, detail));
    };
    let detail = String::from_utf8_lossy(message);
    Some(match error {
        DocumentError::Unmet(current) => Problem::version_mismatch(current),
        DocumentError::NoValue => Problem::new(Kind::NoSuchValue, detail),
        DocumentError::NoParent => Problem::new(Kind::Conflict, detail),
        DocumentError::BadJson(offset) => {
            Problem::bad_request(detail).at_offset(offset + body_offset as u64)
        }
        DocumentError::BadPatch(Some(step)) => Problem::bad_request(detail).at_step(step),
        DocumentError::StepFailed(step) => Problem::new(Kind::Conflict, detail).at_step(step),
        DocumentError::OverLimit => Problem::new(Kind::BodyTooLarge, detail),
        _ => Problem::bad_request(detail),
    })
}
