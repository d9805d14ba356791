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

/// Measures the content of a normalized string, in which each escape stands for one byte.
#[derive(Default)]
pub(crate) struct ContentCounter {
    text_bytes: usize,
    overhead_bytes: usize,
    is_after_backslash: bool,
}

impl ContentCounter {
    /// Takes the next part of the text.
    pub(crate) fn add(&mut self, mut part: &[u8]) {
        self.text_bytes += part.len();
        while let [first, rest @ ..] = part {
            if self.is_after_backslash {
                self.overhead_bytes += if *first == b'u' { "u0000".len() } else { 1 };
                part = rest;
            } else {
                let Some(at) = memchr::memchr(b'\\', part) else { return };
                part = &part[at + 1..];
            }
            self.is_after_backslash = !self.is_after_backslash;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.text_bytes - self.overhead_bytes - "\"\"".len()
    }
}
