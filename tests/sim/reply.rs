//! A minimal RESP reply parser and command encoder. It is independent of the engine's parser on
//! purpose: a checker that shares the code it checks finds nothing.

/// A reply. The types of RESP3 become their counterparts in RESP2.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// `+OK` and the like.
    Status(String),
    /// An error and its text.
    Error(String),
    /// A number.
    Integer(i64),
    /// A bulk string, or null.
    Bulk(Option<Vec<u8>>),
    /// An array, or null.
    Array(Option<Vec<Value>>),
}

impl Value {
    /// The bulk string, if it is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        let Self::Bulk(Some(bytes)) = self else { return None };
        std::str::from_utf8(bytes).ok()
    }

    /// The bulk strings at all levels, in order.
    pub fn words(&self) -> Vec<&str> {
        match self {
            Self::Array(Some(items)) => items.iter().flat_map(Self::words).collect(),
            _ => self.text().into_iter().collect(),
        }
    }

    /// The integer, or the bulk string parsed as one.
    pub fn number(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { self.text()?.parse().ok() }
    }
}

/// Parses the reply at the start of `bytes`. Returns it and its length, or `None` if it is
/// incomplete.
///
/// # Panics
///
/// If the bytes are not a RESP reply.
pub fn read(bytes: &[u8]) -> Option<(Value, usize)> {
    let line_end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let line = std::str::from_utf8(&bytes[1..line_end]).expect("a reply's first line is text");
    let mut at = line_end + 2;
    let number = || line.parse::<i64>().unwrap_or_else(|_| panic!("{line:?} is no number"));
    let value = match bytes[0] {
        b'+' => Value::Status(line.to_owned()),
        b'-' => Value::Error(line.to_owned()),
        b':' => Value::Integer(number()),
        b'$' => match usize::try_from(number()) {
            Err(_) => Value::Bulk(None),
            Ok(length) => {
                let content = bytes.get(at..at + length)?.to_vec();
                let terminator = bytes.get(at + length..at + length + 2)?;
                assert!(terminator == b"\r\n", "a bulk string ends without CRLF");
                at += length + 2;
                Value::Bulk(Some(content))
            }
        },
        b'#' => Value::Integer((line == "t").into()),
        b'_' => Value::Bulk(None),
        b',' => Value::Bulk(Some(line.into())),
        b'*' | b'>' | b'~' | b'%' => match usize::try_from(number()) {
            Err(_) => Value::Array(None),
            Ok(count) => {
                let mut items = Vec::new();
                for _ in 0..count * if bytes[0] == b'%' { 2 } else { 1 } {
                    let (item, length) = read(&bytes[at..])?;
                    items.push(item);
                    at += length;
                }
                Value::Array(Some(items))
            }
        },
        other => panic!("a reply begins with byte {other}"),
    };
    Some((value, at))
}

/// Encodes a command in RESP.
pub fn command(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend(format!("${}\r\n", arg.len()).into_bytes());
        bytes.extend_from_slice(arg);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Encodes a command whose arguments are separated by spaces.
pub fn line(words: &str) -> Vec<u8> {
    command(&words.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_whole_or_not_at_all() {
        let bytes = b"*3\r\n:7\r\n$-1\r\n$2\r\nab\r\n+OK\r\n";
        for cut in 0..bytes.len() - 5 {
            assert_eq!(read(&bytes[..cut]), None, "cut at {cut}");
        }
        let items = vec![Value::Integer(7), Value::Bulk(None), Value::Bulk(Some(b"ab".to_vec()))];
        assert_eq!(read(bytes), Some((Value::Array(Some(items)), bytes.len() - 5)));
    }

    #[test]
    #[should_panic(expected = "a bulk string ends without CRLF")]
    fn a_bulk_string_longer_than_its_length_panics() {
        read(b"$2\r\nabc\r\n");
    }
}
