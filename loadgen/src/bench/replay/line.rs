//! One line of `MONITOR`: `1339518083.107412 [0 127.0.0.1:60866] "set" "k" "v"`. No I/O.

/// A command that a server has received.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line<'a> {
    pub(super) unix_micros: u64,
    pub(super) database: u32,
    /// Its address, or `lua`.
    pub(super) client: &'a [u8],
    /// At least the name.
    pub(super) words: Vec<Vec<u8>>,
}

/// Errors do not quote the line, which may hold secrets.
pub(super) fn parse(text: &[u8]) -> Result<Line<'_>, &'static str> {
    let (time, rest) = split_at(text, b" [").ok_or(NO_HEAD)?;
    let (origin, mut rest) = split_at(rest, b"] ").ok_or(NO_HEAD)?;
    let (database, client) = split_at(origin, b" ").ok_or(NO_HEAD)?;
    let (seconds, fraction) =
        split_at(time, b".").filter(|(_, it)| it.len() == 6).ok_or(NO_HEAD)?;
    let unix_micros = number(seconds).and_then(|seconds| seconds.checked_mul(1_000_000));
    let unix_micros = unix_micros.and_then(|micros| micros.checked_add(number(fraction)?));
    let database = number(database).and_then(|number| number.try_into().ok()).ok_or(NO_HEAD)?;
    let mut words = Vec::new();
    while words.is_empty() || !rest.is_empty() {
        let (word, after) = unquote(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Ok(Line { unix_micros: unix_micros.ok_or(NO_HEAD)?, database, client, words })
}

const NO_HEAD: &str = "it does not start like `1700000000.123456 [0 127.0.0.1:50000]`";

fn split_at<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len()).position(|window| window == separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}

fn number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// The word at the start of `text`, and the text after it.
fn unquote(text: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    const UNCLOSED: &str = "a quotation mark is missing at the end of an argument";
    let mut rest = text.strip_prefix(b"\"").ok_or("an argument is not in quotation marks")?;
    let mut word = Vec::new();
    loop {
        let at = rest.iter().position(|byte| matches!(byte, b'"' | b'\\')).ok_or(UNCLOSED)?;
        word.extend_from_slice(&rest[..at]);
        let (byte, after) = match &rest[at..] {
            [b'"', after @ ..] if after.first().is_none_or(u8::is_ascii_whitespace) => {
                return Ok((word, after));
            }
            [b'"', ..] => return Err("a quotation mark in an argument has no backslash"),
            [_, b'x', high, low, after @ ..] => {
                let digit = |byte: &u8| char::from(*byte).to_digit(16).ok_or(UNKNOWN_ESCAPE);
                ((digit(high)? << 4 | digit(low)?) as u8, after)
            }
            [_, letter, after @ ..] => (unescape(*letter).ok_or(UNKNOWN_ESCAPE)?, after),
            _ => return Err(UNCLOSED),
        };
        word.push(byte);
        rest = after;
    }
}

const UNKNOWN_ESCAPE: &str = "a backslash starts no escape that MONITOR writes";

fn unescape(letter: u8) -> Option<u8> {
    let escapes = [b"nrtab\\\"", b"\n\r\t\x07\x08\\\""];
    escapes[0].iter().position(|known| *known == letter).map(|at| escapes[1][at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_client_and_escape_is_read() {
        for client in ["127.0.0.1:5", "[::1]:5", "unix:/tmp/a b.sock", "lua"] {
            let text =
                format!(r#"17.000042 [3 {client}] "set" "" "a \"b\" \\x41 \x00\xfF\r\n\a] ""#);
            let words = [&b"set"[..], b"", b"a \"b\" \\x41 \0\xff\r\n\x07] "].map(Vec::from).into();
            let client = client.as_bytes();
            let expected = Line { unix_micros: 17_000_042, database: 3, client, words };
            assert_eq!(parse(text.as_bytes()), Ok(expected));
        }
    }

    #[test]
    fn a_damaged_line_is_refused() {
        for rest in [r#""a"#, r#""a\"#, r#""a"b""#, r#""\q""#, r#""\x4""#, r#""a" b"#, ""] {
            assert!(parse(format!("1.000000 [0 c] {rest}").as_bytes()).is_err(), "{rest}");
        }
        for head in ["1,000000 [0 c]", "1.5 [0 c]", "1.000000 [c]", "1.000000", "x.000000 [0 c]"] {
            assert_eq!(parse(format!("{head} \"a\"").as_bytes()), Err(NO_HEAD), "{head}");
        }
    }
}
