//! The client side of RESP2, for the commands that the native protocol lacks. No I/O.

pub(crate) use piccolo_resp::client::Commands;
pub(crate) use piccolo_resp::value::{Token, tokens};

/// The input is not valid RESP2.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the node sent invalid RESP")]
pub(crate) struct Malformed;

/// The commands after a leading `MULTI`; `None` if there is none.
pub(crate) fn bytes_after_multi(commands: &Commands) -> Option<&[u8]> {
    commands.bytes.strip_prefix(b"*1\r\n$5\r\nMULTI\r\n")
}

/// The bulk strings among `replies`, at any depth.
pub(crate) fn bulk_strings(replies: &[u8]) -> impl Iterator<Item = &[u8]> {
    tokens(replies)
        .filter_map(|token| if let Token::Bulk(string) = token { Some(string) } else { None })
}

/// The integers among `replies`, at any depth.
pub(crate) fn integers(replies: &[u8]) -> impl Iterator<Item = i64> {
    tokens(replies)
        .filter_map(|token| if let Token::Integer(number) = token { Some(number) } else { None })
}

/// Parses a decimal number.
///
/// # Errors
///
/// `digits` is not a number of type `T`.
pub(crate) fn number<T: std::str::FromStr>(digits: &[u8]) -> Result<T, Malformed> {
    std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(Malformed)
}
