//! Pretty printing.

use crate::limits::LimitError;

/// The strings that `JSON.GET` inserts for `INDENT`, `NEWLINE` and `SPACE`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Format<'a> {
    indent: &'a [u8],
    newline: &'a [u8],
    space: &'a [u8],
}

impl<'a> Format<'a> {
    /// `indent` is repeated for each level after a `newline`, and `space` follows a colon.
    pub fn new(indent: &'a [u8], newline: &'a [u8], space: &'a [u8]) -> Self {
        Self { indent, newline, space }
    }

    /// Whether nothing is inserted.
    pub fn is_compact(self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }

    /// Appends JSON text that has no whitespace, formatted.
    ///
    /// # Errors
    ///
    /// If that takes more than `bytes_max`. `out` is then unchanged.
    pub fn write(
        self,
        compact: &[u8],
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), LimitError> {
        out.reserve(self.formatted_bytes(compact, bytes_max)?);
        self.append(compact, out);
        Ok(())
    }

    /// The length of the formatted text, which is not built.
    ///
    /// # Errors
    ///
    /// That length exceeds `bytes_max`.
    pub fn formatted_bytes(self, compact: &[u8], bytes_max: usize) -> Result<usize, LimitError> {
        let mut bytes = 0_usize;
        self.for_each_part(compact, |part, count| bytes = bytes.saturating_add(part.len() * count));
        if bytes > bytes_max { Err(LimitError::TooLarge { bytes_max }) } else { Ok(bytes) }
    }

    /// As [`Self::write`], without a limit.
    pub fn append(self, compact: &[u8], out: &mut Vec<u8>) {
        self.for_each_part(compact, |part, count| {
            (0..if part.is_empty() { 0 } else { count }).for_each(|_| out.extend_from_slice(part));
        });
    }

    /// Visits each part of the formatted text, with the number of its repetitions.
    fn for_each_part(self, mut text: &[u8], mut visit: impl FnMut(&[u8], usize)) {
        let mut depth = 0_usize;
        while !text.is_empty() {
            let (token, rest) = text.split_at(token_bytes(text));
            if let b"]" | b"}" = token {
                depth = depth.saturating_sub(1);
                visit(self.newline, 1);
                visit(self.indent, depth);
            }
            visit(token, 1);
            depth += usize::from(matches!(token, b"[" | b"{"));
            match token {
                b"[" | b"{" | b"," => {
                    visit(self.newline, 1);
                    visit(self.indent, depth);
                }
                b":" => visit(self.space, 1),
                _ => {}
            }
            text = rest;
        }
    }
}

/// The length of the first token. An empty container is one token, since it takes one line.
fn token_bytes(text: &[u8]) -> usize {
    match text {
        [b'[', b']', ..] | [b'{', b'}', ..] => 2,
        [b'[' | b']' | b'{' | b'}' | b',' | b':', ..] => 1,
        [b'"', ..] => string_bytes(text).unwrap_or(text.len()),
        _ => text.iter().position(|it| matches!(it, b',' | b']' | b'}')).unwrap_or(text.len()),
    }
}

fn string_bytes(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}
