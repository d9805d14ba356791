//! Classification of error replies. Replies travel between shards and nodes as RESP, so this is the
//! one place that inspects their text. Like Redis clients, it goes by the leading error code.

use std::sync::LazyLock;

use super::bad_argument::BadArgument;
use super::combine::packed::TransferSize;

/// The error when a member lacks a feature that a command [requires](super::Command::requires).
pub const MEMBER_TOO_OLD_ERROR: &str = "ERR a member of the cluster runs a version without this \
     command. Nothing was changed; upgrade every node first, and remove any --compatible-with.";

/// The start of each error about an old member. Release 0.7.0 has several endings.
const OLD_MEMBER_ERROR_PREFIX: &str = "ERR a member of the cluster runs a version";

/// The start of the error for a request that does not fit in a frame between nodes.
pub const REQUEST_TOO_LONG_PREFIX: &str = "ERR a request of";

/// The start of each error for a reply that exceeds its limit.
const REPLY_TOO_LONG_PREFIX: &[u8] = b"-ERR the reply is longer";

/// The start of the error for a reply that does not fit in a frame between nodes.
pub(crate) const REMOTE_REPLY_TOO_LONG_PREFIX: &[u8] = b"-ERR the reply of ";

/// The kinds of error reply that callers distinguish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyErrorKind {
    /// The outcome is unknown: a write may have been executed.
    OutcomeUnknown,
    /// No leader of the slot replied in time, and nothing was changed.
    ClusterDown,
    /// Too much work is waiting for the slot.
    Busy,
    /// The disk accepts no writes.
    Disk,
    /// The leader refuses all writes.
    ReadOnly,
    /// Memory is full.
    OutOfMemory,
    /// The transaction was discarded and has changed nothing.
    TransactionDiscarded,
    /// The key holds another type.
    WrongType,
    /// An argument or a value is not an integer.
    NotAnInteger,
    /// A number would overflow, or a value would exceed the maximum length.
    TooLarge,
    /// A member of the cluster is too old for the request.
    UpgradeNeeded,
    /// The request is too long to forward to another node.
    RequestTooLong,
    /// The reply exceeds its limit.
    ReplyTooLong,
    /// The command would transfer too much to another slot.
    TransferTooLarge,
    /// Any other error.
    Other,
}

impl ReplyErrorKind {
    /// Classifies a complete RESP reply; `None` if it is not an error.
    pub fn of(reply: &[u8]) -> Option<Self> {
        let text = reply.strip_prefix(b"-")?.trim_ascii_end();
        Some(match text.split(|byte| *byte == b' ').next()? {
            b"UNKNOWN" => Self::OutcomeUnknown,
            b"CLUSTERDOWN" => Self::ClusterDown,
            b"BUSY" => Self::Busy,
            b"MISCONF" => Self::Disk,
            b"READONLY" => Self::ReadOnly,
            b"OOM" => Self::OutOfMemory,
            b"EXECABORT" => Self::TransactionDiscarded,
            b"WRONGTYPE" => Self::WrongType,
            b"CROSSSLOT" if reply == TransferSize::too_large_reply() => Self::TransferTooLarge,
            _ if reply.starts_with(REPLY_TOO_LONG_PREFIX)
                || reply.starts_with(REMOTE_REPLY_TOO_LONG_PREFIX) =>
            {
                Self::ReplyTooLong
            }
            _ if text.starts_with(REQUEST_TOO_LONG_PREFIX.as_bytes()) => Self::RequestTooLong,
            _ if text.starts_with(OLD_MEMBER_ERROR_PREFIX.as_bytes()) => Self::UpgradeNeeded,
            _ => GENERIC_ERROR_KINDS
                .iter()
                .find(|(known, _)| known.as_bytes() == text)
                .map_or(Self::Other, |(_, kind)| *kind),
        })
    }
}

/// The errors that have only the generic code `ERR`. They are matched by their full text.
static GENERIC_ERROR_KINDS: LazyLock<[(String, ReplyErrorKind); 4]> = LazyLock::new(|| {
    [
        (BadArgument::NotAnInteger.to_string(), ReplyErrorKind::NotAnInteger),
        (BadArgument::Overflow.to_string(), ReplyErrorKind::TooLarge),
        (BadArgument::DecrementOverflow.to_string(), ReplyErrorKind::TooLarge),
        (BadArgument::StringTooLong.to_string(), ReplyErrorKind::TooLarge),
    ]
});

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_old_member_is_recognized() {
        let kind = ReplyErrorKind::of(format!("-{MEMBER_TOO_OLD_ERROR}\r\n").as_bytes());
        assert_eq!(kind, Some(ReplyErrorKind::UpgradeNeeded));
    }

    #[test]
    fn a_size_error_is_told_from_others_with_its_code() {
        let of = |text: String| ReplyErrorKind::of(format!("-{text}\r\n").as_bytes());
        assert_eq!(
            of(BadArgument::ReplyTooLong(1).to_string()),
            Some(ReplyErrorKind::ReplyTooLong)
        );
        assert_eq!(
            of(BadArgument::TransferTooLarge.to_string()),
            Some(ReplyErrorKind::TransferTooLarge)
        );
        assert_eq!(of(BadArgument::StringTooLong.to_string()), Some(ReplyErrorKind::TooLarge));
        assert_eq!(of(crate::databases::CROSS_SLOT_ERROR.into()), Some(ReplyErrorKind::Other));
    }

    #[test]
    fn client_text_quoted_in_an_error_does_not_change_its_kind() {
        let of = |error: BadArgument| ReplyErrorKind::of(format!("-{error}\r\n").as_bytes());
        assert_eq!(of(BadArgument::StringTooLong), Some(ReplyErrorKind::TooLarge));
        assert_eq!(
            of(BadArgument::UnsupportedOption("overflow".into())),
            Some(ReplyErrorKind::Other)
        );
        assert_eq!(ReplyErrorKind::of(b"+UNKNOWN \r\n"), None);
    }
}
