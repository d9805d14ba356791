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
        let start = out.len();
        let mut output = Output { format: self, out, bytes_left: bytes_max };
        output.push_formatted(compact).ok_or_else(|| {
            out.truncate(start);
            LimitError::TooLarge { bytes_max }
        })
    }
}

/// Its methods return `None` at the limit.
struct Output<'a> {
    format: Format<'a>,
    out: &'a mut Vec<u8>,
    bytes_left: usize,
}

impl Output<'_> {
    fn push_formatted(&mut self, mut text: &[u8]) -> Option<()> {
        let mut depth = 0_usize;
        while !text.is_empty() {
            let (token, rest) = text.split_at(token_bytes(text));
            if let b"]" | b"}" = token {
                depth = depth.saturating_sub(1);
                self.start_line(depth)?;
            }
            self.push(token)?;
            match token {
                b"[" | b"{" => {
                    depth += 1;
                    self.start_line(depth)?;
                }
                b"," => self.start_line(depth)?,
                b":" => self.push(self.format.space)?,
                _ => {}
            }
            text = rest;
        }
        Some(())
    }

    fn start_line(&mut self, depth: usize) -> Option<()> {
        let Format { indent, newline, .. } = self.format;
        self.push(newline)?;
        (0..if indent.is_empty() { 0 } else { depth }).try_for_each(|_| self.push(indent))
    }

    fn push(&mut self, bytes: &[u8]) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes.len())?;
        self.out.extend_from_slice(bytes);
        Some(())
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
