//! Converts the RESP replies of internal commands to answers of the native protocol.

use piccolo_command::ReplyErrorKind;
use piccolo_resp::value;
use piccolo_schema::kv::{Answer, Entry, Reason, Refusal, Value};

const KEY_IS_COLLECTION_REFUSAL: Answer<'static> = Answer::Refused(Refusal {
    reason: Reason::WrongType,
    detail: "WRONGTYPE the key holds another type than a string: read it with a Redis command \
         such as TYPE, HGETALL, LRANGE, SMEMBERS, ZRANGE, XRANGE or JSON.GET",
});

/// The type of answer that a reply is decoded as.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerKind {
    /// A key's value and metadata: the answer to a get.
    Entry,
    /// The key's version and whether it was created: the answer to a set, delete or expire.
    Written,
    /// An integer and the key's version: the answer to an increment or append.
    Number,
    /// Keys and the next cursor: the answer to a scan.
    Page,
}

/// Decodes `reply`: a null means absent, an integer an unmet condition, and an array an answer of
/// `kind`. An unreadable reply, from another build or a bug, becomes `Answer::Unknown`.
pub(crate) fn answer_from_resp(kind: AnswerKind, reply: &[u8]) -> Answer<'_> {
    match reply.first() {
        Some(b'-') => answer_from_resp_error(reply),
        Some(b'$' | b'_') => Answer::Absent,
        Some(b':') => value::integer(reply).map_or(UNREADABLE_REPLY_ANSWER, |version| {
            // Packed versions use the sign bit, too.
            Answer::Unmet(version as u64)
        }),
        _ => try_answer_from_resp(kind, reply).unwrap_or(UNREADABLE_REPLY_ANSWER),
    }
}
const UNREADABLE_REPLY_ANSWER: Answer<'static> =
    Answer::Unknown("this node cannot parse the reply from the key's leader");

/// Decodes an array reply as `kind`; `None` if it has another shape.
fn try_answer_from_resp(kind: AnswerKind, reply: &[u8]) -> Option<Answer<'_>> {
    let mut items = value::array_items(reply)?;
    let mut integer = || value::integer(items.next()?);
    Some(match kind {
        AnswerKind::Written => {
            Answer::Written { version: integer()? as u64, created: integer()? == 1 }
        }
        AnswerKind::Number => Answer::Number { value: integer()?, version: integer()? as u64 },
        AnswerKind::Entry => {
            let (version, expires_at_ms) = (integer()? as u64, integer()? as u64);
            let meta = value::bulk(items.next()?)?;
            let value_bytes = u32::try_from(value::integer(items.next()?)?).ok()?;
            let value = items.next()?;
            let value = if is_null(value) { None } else { Some(Value::Here(value::bulk(value)?)) };
            Answer::Entry(Entry { version, expires_at_ms, meta, value_bytes, value })
        }
        AnswerKind::Page => {
            let cursor = std::str::from_utf8(value::bulk(items.next()?)?).ok()?.parse().ok()?;
            let keys = value::array_items(items.next()?)?;
            Answer::Page { cursor, keys: keys.map(value::bulk).collect::<Option<_>>()? }
        }
    })
}

fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"$-1\r\n" | b"_\r\n")
}

/// Converts a RESP error to a native answer.
fn answer_from_resp_error(reply: &[u8]) -> Answer<'_> {
    let text = reply.strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
    let text = text.and_then(|text| std::str::from_utf8(text).ok()).unwrap_or("unreadable");
    let reason = match ReplyErrorKind::of(reply) {
        Some(ReplyErrorKind::OutcomeUnknown) => return Answer::Unknown(text),
        Some(ReplyErrorKind::WrongType) => return KEY_IS_COLLECTION_REFUSAL,
        Some(ReplyErrorKind::ClusterDown) => Reason::NotServed,
        Some(ReplyErrorKind::Busy | ReplyErrorKind::Disk | ReplyErrorKind::ReadOnly) => {
            Reason::Busy
        }
        Some(ReplyErrorKind::OutOfMemory) => Reason::OutOfMemory,
        Some(ReplyErrorKind::NotAnInteger) => Reason::WrongType,
        Some(ReplyErrorKind::TooLarge) => Reason::TooLarge,
        Some(
            ReplyErrorKind::TransactionDiscarded
            | ReplyErrorKind::UpgradeNeeded
            | ReplyErrorKind::RequestTooLong
            | ReplyErrorKind::ReplyTooLong
            | ReplyErrorKind::TransferTooLarge
            | ReplyErrorKind::Other,
        )
        | None => Reason::Malformed,
    };
    Answer::Refused(Refusal { reason, detail: text })
}

#[cfg(test)]
mod tests {
    use piccolo_command::native::write_command;
    use piccolo_schema::ids::Slot;
    use piccolo_schema::kv::Op;
    use proptest::prelude::*;

    use super::*;

    use crate::shard::mesh::error::ClusterError;

    #[test]
    fn errors_of_the_shard_keep_their_meaning() {
        let reason = |text: &str| match answer_from_resp(
            AnswerKind::Entry,
            format!("-{text}\r\n").as_bytes(),
        ) {
            Answer::Refused(refusal) => Some(refusal.reason),
            Answer::Unknown(_) => None,
            other => panic!("{other:?}"),
        };
        let reason_of = |error: ClusterError| reason(&error.to_string());
        assert_eq!(reason_of(ClusterError::OutcomeUnknown), None);
        assert_eq!(reason_of(ClusterError::ReadLost), Some(Reason::NotServed));
        assert_eq!(reason_of(ClusterError::NotServed(Slot::default())), Some(Reason::NotServed));
        assert_eq!(reason_of(ClusterError::Busy), Some(Reason::Busy));
        assert_eq!(reason(piccolo_command::run::OUT_OF_MEMORY), Some(Reason::OutOfMemory));
        let integer = "ERR value is not an integer or out of range";
        assert_eq!(reason(integer), Some(Reason::WrongType));
        let overflow = "ERR increment or decrement would overflow";
        assert_eq!(reason(overflow), Some(Reason::TooLarge));
        assert_eq!(reason("ERR syntax error"), Some(Reason::Malformed));
    }

    proptest! {
        #[test]
        fn any_reply_becomes_an_answer(
            reply in prop::collection::vec(
                prop::sample::select(&b"+-:$*_0123456789\r\na"[..]), 0..40,
            ),
        ) {
            use AnswerKind::{Entry, Number, Page, Written};
            for kind in [Entry, Written, Number, Page] {
                drop(answer_from_resp(kind, &reply));
            }
            // A command is not a valid reply either.
            let mut body = Vec::new();
            write_command(&reply, &Op::Append(&reply), b"", &mut body);
            prop_assert!(matches!(answer_from_resp(Entry, &body), Answer::Unknown(_)));
        }
    }
}
