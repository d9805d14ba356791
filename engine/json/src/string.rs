//! Quoting and unquoting. A string has one normalized form, so strings are compared as text.

use std::borrow::Cow;

/// Appends a JSON string. Only quotes, backslashes and control characters are escaped.
pub fn write_string(content: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, content).expect("writing to memory cannot fail");
}

/// The content of a valid JSON string.
pub(crate) fn unquote(text: Cow<'_, [u8]>) -> Option<Cow<'_, str>> {
    match text {
        Cow::Borrowed([_, content @ .., _]) if !content.contains(&b'\\') => {
            str::from_utf8(content).ok().map(Cow::Borrowed)
        }
        text => serde_json::from_slice(&text).ok().map(Cow::Owned),
    }
}
