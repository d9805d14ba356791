//! A long value that is decoded from its JSON string chunk by chunk, so that it is in memory only
//! once.

use super::base64;

/// Bytes of JSON decoded per chunk.
const CHUNK_BYTES: usize = if cfg!(test) { 16 } else { 64 << 10 };

/// Maximum length of one character in JSON: a surrogate pair of `\uXXXX`.
const ESCAPED_CHARACTER_BYTES_MAX: usize = 12;

/// The undecoded rest of a long value. Iterating yields the decoded chunks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LongValue<'a> {
    /// The part of the JSON string that is still to be decoded, without the quotes.
    escaped_rest: &'a str,
    /// For base64: the digits that do not yet fill a group of four.
    leftover_base64_digits: Option<String>,
    /// The decoded length of the whole value, including the chunks already yielded.
    bytes: usize,
}

impl<'a> LongValue<'a> {
    /// Validates `json`. `None` if it is not a string, or not base64 although `is_base64` is set.
    pub(crate) fn of(json: &'a str, is_base64: bool) -> Option<Self> {
        let escaped_rest = json.strip_prefix('"')?.strip_suffix('"')?;
        let mut value =
            Self { escaped_rest, leftover_base64_digits: is_base64.then(String::new), bytes: 0 };
        // The node needs the length before the value, so decode once just to measure.
        let mut trial = value.clone();
        while !trial.escaped_rest.is_empty() {
            value.bytes += trial.next()?.len();
        }
        trial.leftover_base64_digits.is_none_or(|digits| digits.is_empty()).then_some(value)
    }

    /// The decoded length.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Unescapes the next chunk. A cut inside a character does not parse, so it is moved earlier.
    fn unescape_next_chunk(&mut self) -> Option<String> {
        let cuts =
            (1..=CHUNK_BYTES.min(self.escaped_rest.len())).rev().take(ESCAPED_CHARACTER_BYTES_MAX);
        let (text, rest) = cuts.filter_map(|at| self.escaped_rest.split_at_checked(at)).find_map(
            |(chunk, rest)| Some((serde_json::from_str(&format!("\"{chunk}\"")).ok()?, rest)),
        )?;
        self.escaped_rest = rest;
        Some(text)
    }
}

impl Iterator for LongValue<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let text = self.unescape_next_chunk()?;
        let Some(digits) = &mut self.leftover_base64_digits else { return Some(text.into_bytes()) };
        digits.push_str(&text);
        let (groups, left) = digits.split_at_checked(digits.len() / 4 * 4)?;
        let chunk = base64::decode(groups).ok();
        *digits = left.to_owned();
        chunk
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode_all(json: &str, is_base64: bool) -> Option<Vec<u8>> {
        let value = LongValue::of(json, is_base64)?;
        let bytes: Vec<u8> = value.clone().flatten().collect();
        assert_eq!(bytes.len(), value.bytes());
        Some(bytes)
    }

    proptest! {
        #[test]
        fn chunked_decoding_equals_decoding_at_once(
            json in r#""(a|\u{20ac}|\\[n"\\]|\\u00e4|\\ud83d\\ude00){0,30}(\\ud83d)?a{0,20}""#,
        ) {
            let at_once = serde_json::from_str(&json).ok().map(String::into_bytes);
            prop_assert_eq!(decode_all(&json, false), at_once);
        }

        #[test]
        fn base64_may_have_escapes_but_no_digit_too_many(bytes: Vec<u8>) {
            let digits = base64::encode(&bytes).replace('/', r"\/");
            prop_assert_eq!(decode_all(&format!("\"{digits}\""), true), Some(bytes));
            prop_assert_eq!(decode_all(&format!("\"{digits}A\""), true), None);
        }
    }
}
