//! Reads encoded RESP replies in place, without allocating.
//!
//! * [`skip`] and [`array_items`] split replies, so that a shard can merge those of other shards.
//! * [`first_token`] and [`tokens`] decode RESP2 for clients.

use super::number;

/// The bytes are not a RESP2 or RESP3 reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a reply")]
pub struct NotAReply;

/// The length of the first value in `bytes`, including nested values; `None` if it is incomplete.
/// It counts outstanding values instead of recursing, so that nesting depth is unlimited.
///
/// # Errors
///
/// The bytes do not start like a value.
pub fn skip(bytes: &[u8]) -> Result<Option<usize>, NotAReply> {
    let mut at = 0;
    let mut values = 1_u64;
    while values > 0 {
        let Some((header, end)) = parse_header_line(bytes, at)? else { return Ok(None) };
        values -= 1;
        at = end;
        match header {
            Header::Scalar => {}
            Header::Bulk(length) => {
                let Some(end) = bulk_end(bytes, at, length)? else { return Ok(None) };
                at = end;
            }
            Header::Values(more) => values = values.checked_add(more).ok_or(NotAReply)?,
        }
    }
    Ok(Some(at))
}

/// The encoded items of the array or set in `array`; `None` if it is neither.
pub fn array_items(array: &[u8]) -> Option<Items<'_>> {
    let (b'*' | b'~', Ok(Some((Header::Values(_), end)))) =
        (array.first()?, parse_header_line(array, 0))
    else {
        return None;
    };
    Some(Items { rest: &array[end..] })
}

/// An iterator over the still encoded items of a RESP array or set, from [`array_items`].
#[derive(Clone, Debug)]
pub struct Items<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Items<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let bytes = skip(self.rest).ok().flatten()?;
        let item;
        (item, self.rest) = self.rest.split_at(bytes);
        Some(item)
    }
}

/// The value of `reply`, if it is exactly one integer.
pub fn integer(reply: &[u8]) -> Option<i64> {
    number::parse_i64(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// The contents of `reply`, if it is exactly one bulk string.
pub fn bulk(reply: &[u8]) -> Option<&[u8]> {
    match (reply.first()?, parse_header_line(reply, 0)) {
        (b'$', Ok(Some((Header::Bulk(_), end)))) => reply[end..].strip_suffix(b"\r\n"),
        _ => None,
    }
}

/// A scalar RESP2 reply, or the header of an array. A tree would take many times the bytes of its
/// reply, and a stack as deep as a script chooses to nest it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Token<'a> {
    /// A simple string, such as `OK`.
    Status(&'a [u8]),
    /// An error message.
    Error(&'a [u8]),
    /// An integer.
    Integer(i64),
    /// The contents of a bulk string.
    Bulk(&'a [u8]),
    /// A null bulk string, a null array, or the null of RESP3.
    Null,
    /// This many elements follow.
    Array(u32),
}

/// The first token in `bytes` and its length; `None` if it is incomplete. It scans only the header
/// line, so trying again after each read costs nothing for a long bulk string.
///
/// # Errors
///
/// The bytes do not start like a [`Token`].
#[inline]
pub fn first_token(bytes: &[u8]) -> Result<Option<(Token<'_>, usize)>, NotAReply> {
    let Some((header, after_line)) = parse_header_line(bytes, 0)? else { return Ok(None) };
    let text = &bytes[1..after_line - 2];
    let token = match (bytes[0], header) {
        (b'$', Header::Bulk(length)) => {
            let end = bulk_end(bytes, after_line, length)?;
            return Ok(end.map(|end| (Token::Bulk(&bytes[after_line..end - 2]), end)));
        }
        (b'*', Header::Values(count)) => Token::Array(count.try_into().or(Err(NotAReply))?),
        (b'$' | b'*' | b'_', _) => Token::Null,
        (b'+', _) => Token::Status(text),
        (b'-', _) => Token::Error(text),
        (b':', _) => Token::Integer(number::parse_i64(text).ok_or(NotAReply)?),
        _ => return Err(NotAReply),
    };
    Ok(Some((token, after_line)))
}

/// The tokens of `bytes`, up to the first that is incomplete or invalid.
pub fn tokens(mut bytes: &[u8]) -> impl Iterator<Item = Token<'_>> {
    std::iter::from_fn(move || {
        let (token, length) = first_token(bytes).ok()??;
        bytes = &bytes[length..];
        Some(token)
    })
}

/// What the first line of a RESP value says about the bytes after it.
enum Header {
    /// The line is the value.
    Scalar,
    /// This many bytes follow, then CRLF.
    Bulk(u64),
    /// This many values follow.
    Values(u64),
}

/// The header line at `bytes[at..]` and the offset after it; `None` if it is incomplete.
fn parse_header_line(bytes: &[u8], at: usize) -> Result<Option<(Header, usize)>, NotAReply> {
    let Some((kind, rest)) = bytes.get(at..).and_then(<[u8]>::split_first) else {
        return Ok(None);
    };
    if !b"+-:$*_#,(!=%~>|".contains(kind) {
        return Err(NotAReply);
    }
    let Some(length) = rest.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let text = rest[..length].strip_suffix(b"\r").ok_or(NotAReply)?;
    let count = || match number::parse_i64(text) {
        // The null bulk string or null array of RESP2.
        Some(-1) => Ok(None),
        Some(count) => u64::try_from(count).map(Some).map_err(|_| NotAReply),
        None => Err(NotAReply),
    };
    let header = match kind {
        b'$' | b'!' | b'=' => count()?.map_or(Header::Scalar, Header::Bulk),
        b'*' | b'~' | b'>' => count()?.map_or(Header::Scalar, Header::Values),
        b'%' => Header::Values(pairs(count()?)?),
        // Attributes precede the value that they belong to.
        b'|' => Header::Values(pairs(count()?)?.checked_add(1).ok_or(NotAReply)?),
        _ => Header::Scalar,
    };
    Ok(Some((header, at + 1 + length + 1)))
}

/// The offset after the `length` bytes at `bytes[at..]` and their CRLF; `None` if some are missing.
#[inline]
fn bulk_end(bytes: &[u8], at: usize, length: u64) -> Result<Option<usize>, NotAReply> {
    let Some(end) = usize::try_from(length).ok().and_then(|length| at.checked_add(length + 2))
    else {
        return Ok(None);
    };
    match bytes.get(end - 2..end) {
        Some(b"\r\n") => Ok(Some(end)),
        Some(_) => Err(NotAReply),
        None => Ok(None),
    }
}

/// The number of values in `count` pairs. A null count is an error.
fn pairs(count: Option<u64>) -> Result<u64, NotAReply> {
    count.and_then(|pairs| pairs.checked_mul(2)).ok_or(NotAReply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reply;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Value {
        Status(String),
        Error(String),
        Bulk(Vec<u8>),
        Null,
        NullArray,
        Integer(i64),
        Boolean(bool),
        Double(f64),
        Verbatim(String),
        Array(Vec<Value>),
        Set(Vec<Value>),
        Map(Vec<(Value, Value)>),
    }

    fn write(value: &Value, reply: &mut Reply<'_>) {
        match value {
            Value::Status(text) => reply.status(text),
            Value::Error(text) => reply.error(text),
            Value::Bulk(bytes) => reply.bulk(bytes),
            Value::Null => reply.null(),
            Value::NullArray => reply.null_array(),
            Value::Integer(integer) => reply.integer(*integer),
            Value::Boolean(boolean) => reply.boolean(*boolean),
            Value::Double(double) => reply.double(*double),
            Value::Verbatim(text) => reply.verbatim(*b"txt", text),
            Value::Array(items) => {
                reply.array(items.len());
                for item in items {
                    write(item, reply);
                }
            }
            Value::Set(items) => {
                reply.set(items.len());
                for item in items {
                    write(item, reply);
                }
            }
            Value::Map(pairs) => {
                reply.map(pairs.len());
                for (key, value) in pairs {
                    write(key, reply);
                    write(value, reply);
                }
            }
        }
    }

    fn written(value: &Value, resp3: bool) -> Vec<u8> {
        let mut out = Vec::new();
        write(value, &mut Reply::new(&mut out, resp3));
        out
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            "[a-z ]{0,9}".prop_map(Value::Status),
            any::<String>().prop_map(Value::Error),
            any::<Vec<u8>>().prop_map(Value::Bulk),
            Just(Value::Null),
            Just(Value::NullArray),
            any::<i64>().prop_map(Value::Integer),
            any::<bool>().prop_map(Value::Boolean),
            any::<f64>().prop_map(Value::Double),
            any::<String>().prop_map(Value::Verbatim),
        ];
        leaf.prop_recursive(4, 40, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::Array),
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::Set),
                prop::collection::vec((inner.clone(), inner), 0..4).prop_map(Value::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_length_is_that_written(value in value(), resp3: bool, trailing: Vec<u8>) {
            let mut bytes = written(&value, resp3);
            let length = bytes.len();
            for cut in 0..length {
                prop_assert_eq!(skip(&bytes[..cut]), Ok(None));
            }
            bytes.extend(trailing);
            prop_assert_eq!(skip(&bytes), Ok(Some(length)));
        }

        #[test]
        fn items_are_those_written(items in prop::collection::vec(value(), 0..5), resp3: bool) {
            let each: Vec<_> = items.iter().map(|item| written(item, resp3)).collect();
            let array = written(&Value::Array(items), resp3);
            prop_assert_eq!(array_items(&array).unwrap().collect::<Vec<_>>(), each);
        }

        #[test]
        fn no_token_reaches_beyond_its_bytes(text in "([*$:+x-]|[0-9]{1,21}|\r\n){0,12}") {
            let length = first_token(text.as_bytes()).ok().flatten().map_or(0, |(_, bytes)| bytes);
            prop_assert!(length <= text.len());
        }

        #[test]
        fn any_bytes_are_measured_or_refused(bytes in prop::collection::vec(
            prop::sample::select(&b"+-:$*_#,(!=%~>|0123456789\r\na"[..]), 0..40,
        )) {
            if let Ok(Some(length)) = skip(&bytes) {
                prop_assert!(length <= bytes.len());
            }
            let _ = array_items(&bytes).map(Iterator::count);
            let _ = (integer(&bytes), bulk(&bytes));
        }
    }

    #[test]
    fn every_kind_of_token_is_read() {
        let bytes = b"+OK\r\n*2\r\n$4\r\na\r\nb\r\n:-1\r\n$-1\r\n*-1\r\n_\r\n-ERR no\r\n$1\r\n";
        let wanted = [
            Token::Status(b"OK"),
            Token::Array(2),
            Token::Bulk(b"a\r\nb"),
            Token::Integer(-1),
            Token::Null,
            Token::Null,
            Token::Null,
            Token::Error(b"ERR no"),
        ];
        assert_eq!(tokens(bytes).collect::<Vec<_>>(), wanted);
        for bytes in [":x\r\n", "%1\r\n", "*4294967296\r\n", "$1\r\naxx"] {
            assert_eq!(first_token(bytes.as_bytes()), Err(NotAReply), "{bytes:?}");
        }
    }

    /// Nesting this deep would overflow the stack of a recursive parser.
    #[test]
    fn no_nesting_is_too_deep() {
        let mut bytes = b"*1\r\n".repeat(1_000_000);
        assert_eq!(skip(&bytes), Ok(None));
        bytes.extend(b":1\r\n");
        assert_eq!(skip(&bytes), Ok(Some(bytes.len())));
    }

    #[test]
    fn invalid_lengths_are_refused() {
        for bytes in ["$-2\r\n", "*-2\r\n", "$x\r\n", "%-1\r\n", "x\r\n", ":1\n", "$1\r\naxx"] {
            assert_eq!(skip(bytes.as_bytes()), Err(NotAReply), "{bytes:?}");
        }
        assert_eq!(skip(b"$9223372036854775807\r\n"), Ok(None));
        assert_eq!(skip(b"|1\r\n+a\r\n+b\r\n:1\r\n"), Ok(Some(16)));
    }
}
