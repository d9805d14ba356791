//! Reads the names, numbers and strings of a path.

use std::borrow::Cow;

use super::error::{PathError, Problem};
use super::syntax::Rules;
use crate::Number;

/// A position in a path. Copy it to look ahead.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'p> {
    text: &'p str,
    offset: usize,
}

impl<'p> Tokens<'p> {
    pub(super) fn new(text: &'p str) -> Self {
        Self { text, offset: 0 }
    }

    pub(super) fn error(&self, problem: Problem) -> PathError {
        problem.at(self.offset)
    }

    pub(super) fn expected(&self, what: &'static str) -> PathError {
        self.error(Problem::Expected(what))
    }

    pub(super) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    /// Consumes `token` if it is next.
    #[inline]
    pub(super) fn accept(&mut self, token: &str) -> bool {
        let found = self.text.as_bytes()[self.offset..].starts_with(token.as_bytes());
        if found {
            self.offset += token.len();
        }
        found
    }

    /// Consumes any whitespace, and then `token` if it is next.
    #[inline]
    pub(super) fn accept_spaced(&mut self, token: &str) -> bool {
        self.skip_whitespace();
        self.accept(token)
    }

    #[inline]
    pub(super) fn require(&mut self, token: &str, what: &'static str) -> Result<(), PathError> {
        if self.accept_spaced(token) { Ok(()) } else { Err(self.expected(what)) }
    }

    pub(super) fn skip_whitespace(&mut self) {
        self.take_while(is_whitespace);
    }

    /// Redis allows spaces, but no other whitespace, in some places where the RFC allows none.
    pub(super) fn skip_spaces(&mut self) {
        self.take_while(|byte| byte == b' ');
    }

    /// Whether `.` or `[` follows any whitespace.
    pub(super) fn is_before_segment(mut self) -> bool {
        self.skip_whitespace();
        matches!(self.peek(), Some(b'.' | b'['))
    }

    /// A name without quotes. Redis adds the punctuation, and allows a leading digit.
    pub(super) fn name(&mut self) -> Option<&'p str> {
        let name = self.take_while(|byte| {
            byte.is_ascii_alphanumeric()
                || matches!(byte, b'_' | 0x80..)
                || matches!(
                    byte,
                    b'#' | b'$' | b'%' | b'+' | b'-' | b'/' | b':' | b'^' | b'`' | b'~'
                )
        });
        (!name.is_empty()).then_some(name)
    }

    /// An integer, if one follows any whitespace. It saturates, as in Redis.
    pub(super) fn integer(&mut self) -> Result<Option<i64>, PathError> {
        self.skip_whitespace();
        if !matches!(self.peek(), Some(b'-' | b'0'..=b'9')) {
            return Ok(None);
        }
        let sign = if self.accept("-") { -1 } else { 1 };
        if self.accept("0") {
            return Ok(Some(0));
        }
        Ok(Some(sign * self.digits()?.parse().unwrap_or(i64::MAX)))
    }

    pub(super) fn number(&mut self) -> Result<Number, PathError> {
        let start = *self;
        self.integer()?;
        if self.accept(".") {
            self.digits()?;
        }
        if self.accept("e") || self.accept("E") {
            if !self.accept("-") {
                self.accept("+");
            }
            self.digits()?;
        }
        let text = &self.text[start.offset..self.offset];
        text.parse()
            .map(Number::Integer)
            .or_else(|_| text.parse().map(Number::Unsigned))
            .or_else(|_| text.parse().map(Number::Float))
            .map_err(|_| start.expected("a number"))
    }

    /// The string that starts here with `quote`. It is borrowed unless it has an escape. As in
    /// Redis, control characters need no escape.
    pub(super) fn string(&mut self, quote: u8, rules: Rules) -> Result<Cow<'p, str>, PathError> {
        self.offset += 1;
        // In Redis, `[" a"]` selects `a`.
        if rules == Rules::Redis {
            self.skip_spaces();
        }
        let is_plain = |byte| byte != quote && byte != b'\\';
        let mut content = Cow::Borrowed(self.take_while(is_plain));
        while self.accept("\\") {
            content.to_mut().push(self.escape(quote)?);
            content.to_mut().push_str(self.take_while(is_plain));
        }
        if self.peek().is_none() {
            return Err(self.expected("a closing quote"));
        }
        self.offset += 1;
        Ok(content)
    }

    fn escape(&mut self, quote: u8) -> Result<char, PathError> {
        let character = match self.peek() {
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                let error = self.expected("a character as `\\uXXXX`, or a surrogate pair");
                return self.unicode_escape().ok_or(error);
            }
            Some(byte) if [quote, b'\\', b'/'].contains(&byte) => char::from(byte),
            _ => return Err(self.expected("an escape such as `\\n`, or `\\\\` for a backslash")),
        };
        self.offset += 1;
        Ok(character)
    }

    fn unicode_escape(&mut self) -> Option<char> {
        let first = self.code_unit("u")?;
        char::from_u32(first.into())
            .or_else(|| char::decode_utf16([first, self.code_unit("\\u")?]).next()?.ok())
    }

    fn code_unit(&mut self, prefix: &str) -> Option<u16> {
        let digits = self.text[self.offset..].strip_prefix(prefix)?.get(..4)?;
        self.offset += prefix.len() + digits.len();
        digits.chars().try_fold(0, |unit, digit| Some(unit * 16 + digit.to_digit(16)? as u16))
    }

    fn digits(&mut self) -> Result<&'p str, PathError> {
        let digits = self.take_while(|byte| byte.is_ascii_digit());
        if digits.is_empty() { Err(self.expected("a digit")) } else { Ok(digits) }
    }

    /// `is_taken` must treat all bytes outside ASCII alike, so that no character is split.
    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'p str {
        let start = self.offset;
        while self.peek().is_some_and(&is_taken) {
            self.offset += 1;
        }
        &self.text[start..self.offset]
    }
}

pub(super) fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}
