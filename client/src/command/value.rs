//! Replies as owned values. No I/O.

use std::io;

use piccolo_resp::client::{ServerError, Session};
use piccolo_resp::value::Token;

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

/// Builds values as their tokens arrive, so that a long array is never in memory twice.
#[derive(Default)]
pub(super) struct Decoder {
    /// The items and the announced length of each incomplete array, outermost first.
    open_arrays: Vec<(Vec<Value>, usize)>,
}

impl Decoder {
    pub(super) fn is_empty(&self) -> bool {
        self.open_arrays.is_empty()
    }

    /// Takes tokens from `session` until a value is complete, or the input ends.
    pub(super) fn next_value(&mut self, session: &mut Session) -> io::Result<Option<Value>> {
        while let Some(token) = session.next_token().map_err(io::Error::other)? {
            let value = match token {
                Token::Null => Value::Null,
                Token::Integer(number) => Value::Integer(number),
                Token::Status(text) => Value::Status(String::from_utf8_lossy(text).into()),
                Token::Error(text) => Value::Error(String::from_utf8_lossy(text).into()),
                Token::Bulk(bytes) => Value::Bytes(bytes.to_vec()),
                Token::Array(0) => Value::Array(Vec::new()),
                Token::Array(count) => {
                    self.open_array(count as usize)?;
                    continue;
                }
            };
            if let Some(whole) = self.add_to_open_arrays(value) {
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }

    fn open_array(&mut self, length: usize) -> io::Result<()> {
        if self.open_arrays.len() == DEPTH_MAX {
            return Err(io::Error::other(format!("a reply nests more than {DEPTH_MAX} arrays")));
        }
        self.open_arrays.push((Vec::new(), length));
        Ok(())
    }

    /// Returns the outermost value if `value` completes it.
    fn add_to_open_arrays(&mut self, mut value: Value) -> Option<Value> {
        while let Some((items, _)) = self.open_arrays.last_mut() {
            items.push(value);
            let (items, _) = self.open_arrays.pop_if(|(items, length)| items.len() == *length)?;
            value = Value::Array(items);
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_do_not_depend_on_how_their_bytes_are_split() {
        use Value::{Array, Bytes, Integer, Null};
        let input = b"*3\r\n$4\r\na\r\nb\r\n*0\r\n*2\r\n:-1\r\n$-1\r\n-ERR no\r\n";
        let nested =
            Array(vec![Bytes(b"a\r\nb".into()), Array(vec![]), Array(vec![Integer(-1), Null])]);
        for size in 1..=input.len() {
            let (mut session, mut values) = (Session::default(), Vec::new());
            let mut decoder = Decoder::default();
            for chunk in input.chunks(size) {
                session.input().extend(chunk);
                values.extend(std::iter::from_fn(|| decoder.next_value(&mut session).unwrap()));
            }
            assert_eq!(values, [nested.clone(), Value::Error("ERR no".into())]);
            assert!(session.is_empty() && decoder.is_empty());
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| {
            let mut session = Session::default();
            session.input().extend(("*1\r\n".repeat(depth) + ":1\r\n").bytes());
            Decoder::default().next_value(&mut session)
        };
        assert!(nested(DEPTH_MAX).unwrap().is_some());
        assert!(nested(DEPTH_MAX + 1).is_err());
    }
}
