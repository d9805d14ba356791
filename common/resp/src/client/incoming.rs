//! Separates messages from replies in the RESP2 input of a connection.

use std::io;

use super::SessionError;
use crate::value::{self, Token};

/// One value that a node has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Incoming<'a> {
    /// A published message. Every other variant is the reply to the oldest unanswered command.
    Message {
        /// The pattern that matched; `None` for a subscription to the channel itself.
        pattern: Option<&'a [u8]>,
        /// The channel that it was published to.
        channel: &'a [u8],
        /// The published bytes.
        payload: &'a [u8],
    },
    /// An error reply, starting with its code.
    Error(&'a [u8]),
    /// An integer reply.
    Integer(i64),
    /// Any other reply, such as the confirmation of a subscription.
    Other,
}

impl<'a> Incoming<'a> {
    /// The first value in `bytes`, and its length; `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// `InvalidData`: the bytes are not RESP.
    pub fn parse(bytes: &'a [u8]) -> io::Result<Option<(Self, usize)>> {
        let invalid = |_| io::Error::new(io::ErrorKind::InvalidData, SessionError::Malformed);
        Ok(value::skip(bytes).map_err(invalid)?.map(|length| (Self::of(&bytes[..length]), length)))
    }

    /// Decodes one complete value.
    pub(super) fn of(value: &'a [u8]) -> Self {
        use Token::{Array, Bulk};
        let mut tokens = value::tokens(value);
        match [(); 5].map(|()| tokens.next().unwrap_or(Token::Null)) {
            [Array(3), Bulk(b"message"), Bulk(channel), Bulk(payload), _] => {
                Self::Message { pattern: None, channel, payload }
            }
            [Array(4), Bulk(b"pmessage"), Bulk(pattern), Bulk(channel), Bulk(payload)] => {
                Self::Message { pattern: Some(pattern), channel, payload }
            }
            [Token::Error(why), ..] => Self::Error(why),
            [Token::Integer(number), ..] => Self::Integer(number),
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_complete_with_its_last_byte() {
        let bytes = b"*4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$1\r\na\r\n$4\r\n:1\r\n\r\n+PONG\r\n";
        let length = bytes.len() - b"+PONG\r\n".len();
        let message = Incoming::Message { pattern: Some(b"*"), channel: b"a", payload: b":1\r\n" };
        for end in 0..=bytes.len() {
            let expected = (end >= length).then_some((message, length));
            assert_eq!(Incoming::parse(&bytes[..end]).unwrap(), expected);
        }
    }
}
