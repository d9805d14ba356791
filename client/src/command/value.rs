//! Replies as owned values. No I/O.

use std::io;

use piccolo_resp::client::ServerError;
use piccolo_resp::value::{Token, tokens};

use crate::error::Error;

/// The maximum nesting of arrays, since dropping or printing a value recurses.
const DEPTH_MAX: usize = 128;

/// The reply to a Redis command.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Value {
    /// No value, as for a missing key or an aborted transaction.
    Null,
    /// An integer.
    Integer(i64),
    /// A simple string, such as `OK`.
    Status(String),
    /// A bulk string. Scores have this form too.
    Bytes(Vec<u8>),
    /// An array. The fields and values of a hash alternate.
    Array(Vec<Value>),
    /// An error inside an array, as in the reply to `EXEC`. Any other is an [`Error`].
    Error(String),
}

impl Value {
    /// The contents of a bulk or simple string.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Status(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// The contents of a bulk or simple string, if they are UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.as_bytes()?).ok()
    }

    /// An integer, or a string that holds one.
    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { self.as_str()?.parse().ok() }
    }

    /// The items of an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// Decodes one complete reply.
    pub(super) fn decode(reply: &[u8]) -> io::Result<Self> {
        let too_deep = || io::Error::other(format!("a reply nests more than {DEPTH_MAX} arrays"));
        next_value(&mut tokens(reply), DEPTH_MAX).ok_or_else(too_deep)
    }

    pub(super) fn into_result(self) -> Result<Self, Error> {
        match self {
            Self::Error(detail) if ServerError::of(&detail) == ServerError::OutcomeUnknown => {
                Err(Error::Unknown { detail })
            }
            Self::Error(message) => Err(Error::Reply { message }),
            value => Ok(value),
        }
    }
}

/// `None` if the value nests more than `depth` arrays.
fn next_value<'a>(tokens: &mut impl Iterator<Item = Token<'a>>, depth: usize) -> Option<Value> {
    Some(match tokens.next()? {
        Token::Null => Value::Null,
        Token::Integer(number) => Value::Integer(number),
        Token::Status(text) => Value::Status(String::from_utf8_lossy(text).into()),
        Token::Error(text) => Value::Error(String::from_utf8_lossy(text).into()),
        Token::Bulk(bytes) => Value::Bytes(bytes.to_vec()),
        Token::Array(count) => Value::Array(
            (0..count).map(|_| next_value(tokens, depth.checked_sub(1)?)).collect::<Option<_>>()?,
        ),
    })
}

#[cfg(test)]
mod tests {
    use piccolo_resp::client::Session;

    use super::*;

    #[test]
    fn values_do_not_depend_on_how_their_bytes_are_split() {
        use Value::{Array, Bytes, Integer, Null};
        let input = b"*3\r\n$4\r\na\r\nb\r\n*0\r\n*2\r\n:-1\r\n$-1\r\n-ERR no\r\n";
        let nested =
            Array(vec![Bytes(b"a\r\nb".into()), Array(vec![]), Array(vec![Integer(-1), Null])]);
        for size in 1..=input.len() {
            let (mut session, mut values) = (Session::default(), Vec::new());
            for chunk in input.chunks(size) {
                session.input().extend(chunk);
                while let Some(reply) = session.next_reply().unwrap() {
                    values.push(Value::decode(reply).unwrap());
                }
            }
            assert_eq!(values, [nested.clone(), Value::Error("ERR no".into())]);
            assert!(session.is_empty());
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| Value::decode(("*1\r\n".repeat(depth) + ":1\r\n").as_bytes());
        assert!(nested(DEPTH_MAX).is_ok());
        assert!(nested(DEPTH_MAX + 1).is_err());
    }
}
