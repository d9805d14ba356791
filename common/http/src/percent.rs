//! Percent-encoding and decoding (RFC 3986, 2.1).

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// The characters that are escaped: all except letters, digits and `-._~/:`.
const PERCENT_ENCODED_CHARS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/').remove(b':');

/// Invalid percent-encoding: a `%` that is not followed by two hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("byte {at}: % is not followed by two hex digits; write %25 for a percent sign")]
pub struct BadPercent {
    /// Byte offset of the `%`, from 0.
    pub at: usize,
}

/// Decodes `text`. A plus sign is not a space.
///
/// # Errors
///
/// A `%` is not followed by two hex digits.
pub fn decode(text: &[u8]) -> Result<Cow<'_, [u8]>, BadPercent> {
    if !text.contains(&b'%') {
        return Ok(Cow::Borrowed(text));
    }
    // `percent_decode` would pass an invalid escape through.
    let is_escape = |at: usize| {
        text.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    match (0..text.len()).find(|&at| text[at] == b'%' && !is_escape(at)) {
        Some(at) => Err(BadPercent { at }),
        None => Ok(percent_decode(text).into()),
    }
}

/// Encodes `bytes` for use in a path, or as the value of a parameter.
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, PERCENT_ENCODED_CHARS).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fmt::Write;

    #[test]
    fn escapes_become_bytes_and_the_rest_stays() {
        for (text, bytes) in [
            ("", &b""[..]),
            ("a/b+c", b"a/b+c"),
            ("%00%ff%Fe", b"\0\xff\xfe"),
            ("a%20b+%ff%00", b"a b+\xff\0"),
            ("100%25", b"100%"),
            ("%2525", b"%25"),
        ] {
            assert_eq!(decode(text.as_bytes()).unwrap(), bytes, "{text}");
        }
    }

    #[test]
    fn a_broken_escape_reports_its_offset() {
        for (text, at) in [("%", 0), ("a%1", 1), ("%41%zz", 3), ("%4", 0), ("%+1", 0)] {
            assert_eq!(decode(text.as_bytes()), Err(BadPercent { at }), "{text}");
        }
    }

    #[test]
    fn only_unreserved_characters_slashes_and_colons_stay_unescaped() {
        assert_eq!(encode(b"aZ0-._~/: +&%\xff"), "aZ0-._~/:%20%2B%26%25%FF");
    }

    proptest! {
        #[test]
        fn escaped_bytes_round_trip(bytes: Vec<u8>, all: bool) {
            let mut text = String::new();
            for &byte in &bytes {
                if byte.is_ascii_alphanumeric() && !all {
                    text.push(char::from(byte));
                } else {
                    write!(text, "%{byte:02x}").unwrap();
                }
            }
            prop_assert_eq!(decode(text.as_bytes()).unwrap().into_owned(), bytes);
        }

        #[test]
        fn any_bytes_are_decoded_or_refused_inside(bytes: Vec<u8>) {
            match decode(&bytes) {
                Ok(decoded) => prop_assert!(decoded.len() <= bytes.len()),
                Err(BadPercent { at }) => prop_assert_eq!(bytes[at], b'%'),
            }
        }
    }
}
