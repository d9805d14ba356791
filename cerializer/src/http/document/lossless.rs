//! Whether a node stores a JSON text without loss. If not, the client's copy is not the stored
//! value, and must not get its `ETag` (RFC 9110, 9.3.4).
//!
//! Whitespace and spelling do not count, unlike in that RFC: most encoders write `[1, 2]` or
//! `"\u00e9"`, and their users need the `ETag` for their next conditional write.

use std::hash::{DefaultHasher, Hasher};

/// False if a number is rounded, or an object repeats a name. `text` is valid JSON.
pub(crate) fn is_lossless(text: &str) -> bool {
    // The hashed names of all open objects, and where those of each object start.
    let (mut names, mut starts) = (Vec::new(), Vec::new());
    let (mut rest, mut string) = (text, "");
    while let Some(token) = next_json_token(rest) {
        rest = &rest[token.len()..];
        match token.as_bytes()[0] {
            b'"' => string = token,
            b':' => names.push(hash_of_name(string)),
            b'{' => starts.push(names.len()),
            b'}' => {
                let start = starts.pop().unwrap_or_default();
                names[start..].sort_unstable();
                if names[start..].windows(2).any(|pair| pair[0] == pair[1]) {
                    return false;
                }
                names.truncate(start);
            }
            b'-' | b'0'..=b'9' if !is_exact(token) => return false,
            _ => {}
        }
    }
    true
}

/// A string with its quotes, a number, or else one byte.
fn next_json_token(text: &str) -> Option<&str> {
    let bytes = text.as_bytes();
    match bytes.first()? {
        b'"' => {
            let mut at = 1;
            while *bytes.get(at)? != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            text.get(..=at)
        }
        b'-' | b'0'..=b'9' => text.split([',', ']', '}']).next().map(str::trim_end),
        _ => text.get(..1),
    }
}

fn hash_of_name(quoted: &str) -> u64 {
    let decoded = quoted.contains('\\').then(|| serde_json::from_str::<String>(quoted).ok());
    let mut hasher = DefaultHasher::new();
    hasher.write(decoded.flatten().as_deref().unwrap_or(quoted.trim_matches('"')).as_bytes());
    hasher.finish()
}

/// A node keeps an integer of 64 bits. It stores any other number as serde_json prints its `f64`.
fn is_exact(number: &str) -> bool {
    let is_short = number.len() <= f64::DIGITS as usize && !number.contains(['e', 'E']);
    if is_short || number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }
    let stored = number.parse().ok().and_then(serde_json::Number::from_f64);
    stored.is_some_and(|it| significant_digits(&it.to_string()).eq(significant_digits(number)))
}

fn significant_digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}
