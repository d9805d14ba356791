//! A long value that stays in its JSON and is decoded piece by piece, so that it is in memory once.

use super::base64;

/// Bytes of JSON that are decoded at once.
const PIECE_BYTES: usize = if cfg!(test) { 16 } else { 64 << 10 };

/// Bytes of one character in JSON at most: a pair of `\uXXXX`.
const CHARACTER_BYTES_MAX: usize = 12;

/// What is left of such a value; its items are the pieces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LongValue<'a> {
    /// Without the quotes.
    escaped: &'a str,
    /// If it is in base64: the digits that made no group of four yet.
    digits: Option<String>,
    bytes: usize,
}

impl<'a> LongValue<'a> {
    /// The value that `json` stands for; `None` if that is no string, or not the base64 promised.
    pub fn of(json: &'a str, is_base64: bool) -> Option<Self> {
        let escaped = json.strip_prefix('"')?.strip_suffix('"')?;
        let mut value = Self { escaped, digits: is_base64.then(String::new), bytes: 0 };
        // A node is told the length first.
        let mut trial = value.clone();
        while !trial.escaped.is_empty() {
            value.bytes += trial.next()?.len();
        }
        trial.digits.is_none_or(|digits| digits.is_empty()).then_some(value)
    }

    /// Bytes of all pieces.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The next characters. A cut through one of them leaves no string, and is made earlier.
    fn unescape(&mut self) -> Option<String> {
        let cuts = (1..=PIECE_BYTES.min(self.escaped.len())).rev().take(CHARACTER_BYTES_MAX);
        let (text, behind) = cuts.filter_map(|at| self.escaped.split_at_checked(at)).find_map(
            |(piece, behind)| Some((serde_json::from_str(&format!("\"{piece}\"")).ok()?, behind)),
        )?;
        self.escaped = behind;
        Some(text)
    }
}

impl Iterator for LongValue<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let text = self.unescape()?;
        let Some(digits) = &mut self.digits else { return Some(text.into_bytes()) };
        digits.push_str(&text);
        let (groups, left) = digits.split_at_checked(digits.len() / 4 * 4)?;
        let piece = base64::decode(groups).ok();
        *digits = left.to_owned();
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn whole(json: &str, is_base64: bool) -> Option<Vec<u8>> {
        let value = LongValue::of(json, is_base64)?;
        let bytes: Vec<u8> = value.clone().flatten().collect();
        assert_eq!(bytes.len(), value.bytes());
        Some(bytes)
    }

    proptest! {
        #[test]
        fn text_is_read_as_it_would_be_at_once(
            json in r#""(a|\u{20ac}|\\[n"\\]|\\u00e4|\\ud83d\\ude00){0,30}(\\ud83d)?a{0,20}""#,
        ) {
            let at_once = serde_json::from_str(&json).ok().map(String::into_bytes);
            prop_assert_eq!(whole(&json, false), at_once);
        }

        #[test]
        fn base64_may_have_escapes_but_no_digit_too_many(bytes: Vec<u8>) {
            let digits = base64::encode(&bytes).replace('/', r"\/");
            prop_assert_eq!(whole(&format!("\"{digits}\""), true), Some(bytes));
            prop_assert_eq!(whole(&format!("\"{digits}A\""), true), None);
        }
    }
}
