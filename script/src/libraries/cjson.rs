//! `cjson.decode`. Unlike a strict JSON parser, it accepts any bytes in strings and any number that
//! `strtod` reads.

use super::arguments::{Results, require, text};
use crate::luau::{Stack, Value};
use crate::number::parse_leading_number;
use crate::run::{DEPTH_MAX, NativeError, Run};

const WORDS: [(&[u8], Value<'static>); 3] =
    [(b"true", Value::Boolean(true)), (b"false", Value::Boolean(false)), (b"null", Value::Null)];

pub(super) fn decode(stack: &mut Stack, run: &mut Run<'_>) -> Results {
    require(stack.top() == 1, 1, "expected 1 argument")?;
    let json = text(stack, 1)?.into_owned();
    if matches!(json[..], [0, _, ..] | [_, 0, ..]) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut decoder = Decoder { run, json: &json, at: 0, string: Vec::new() };
    decoder.value(stack, 1)?;
    decoder.expect(0, "the end").map(|()| 1)
}

struct Decoder<'a, 'r> {
    run: &'a mut Run<'r>,
    json: &'a [u8],
    at: usize,
    /// Reused buffer for the string that is being read.
    string: Vec<u8>,
}

impl Decoder<'_, '_> {
    fn value(&mut self, stack: &mut Stack, depth: usize) -> Result<(), NativeError> {
        self.run.check_limits(stack, 0)?;
        let is_object = self.consume(b'{');
        if !is_object && !self.consume(b'[') {
            return self.push_scalar(stack, "value");
        }
        if depth > self.run.json.decode_depth.min(DEPTH_MAX) {
            let what = "Found too many nested data structures";
            return Err(NativeError::Text(format!("{what} ({depth}) at character {}", self.at)));
        }
        stack.push(Value::Table);
        let (end, wanted) =
            if is_object { (b'}', "comma or object end") } else { (b']', "comma or array end") };
        let mut items = 0;
        while !self.consume(end) {
            if items > 0 {
                self.expect(b',', wanted)?;
            }
            items += 1;
            if is_object {
                self.push_name(stack)?;
            } else {
                stack.push(Value::Number(items.into()));
            }
            self.value(stack, depth + 1)?;
            stack.raw_set();
        }
        Ok(())
    }

    fn push_name(&mut self, stack: &mut Stack) -> Result<(), NativeError> {
        if self.peek() != b'"' {
            return Err(self.unexpected("object key string"));
        }
        self.push_scalar(stack, "object key string")?;
        self.expect(b':', "colon")
    }

    fn push_scalar(&mut self, stack: &mut Stack, wanted: &str) -> Result<(), NativeError> {
        let pushed = self.scalar().map(|value| stack.push(value));
        pushed.map_err(|found| mismatch(wanted, found, self.at))
    }

    /// Parses the next value if it is a scalar. Otherwise returns the token's name in cjson's
    /// errors.
    fn scalar(&mut self) -> Result<Value<'_>, &'static str> {
        let (first, rest) = (self.peek(), &self.json[self.at..]);
        if let Some((word, value)) = WORDS.iter().find(|(word, _)| rest.starts_with(word)) {
            self.at += word.len();
            return Ok(*value);
        }
        Err(match first {
            b'"' => return self.string(),
            b'-' | b'+' | b'0'..=b'9' => return self.number().ok_or("invalid number"),
            b'i' | b'I' | b'n' | b'N' => return self.number().ok_or("invalid token"),
            b'{' => "T_OBJ_BEGIN",
            b'}' => "T_OBJ_END",
            b'[' => "T_ARR_BEGIN",
            b']' => "T_ARR_END",
            b',' => "T_COMMA",
            b':' => "T_COLON",
            0 => "T_END",
            _ => "invalid token",
        })
    }

    fn number(&mut self) -> Option<Value<'static>> {
        let rest = &self.json[self.at..];
        let size = rest.strip_prefix(b"-").unwrap_or(rest);
        let is_invalid =
            matches!(size, [b'+' | b'A'..=b'z', ..] | [b'0', b'0'..=b'9' | b'x' | b'X', ..]);
        let (number, bytes) = parse_leading_number(rest)
            .filter(|_| !is_invalid || self.run.json.decodes_invalid > 0)?;
        self.at += bytes;
        Some(Value::Number(number))
    }

    fn string(&mut self) -> Result<Value<'_>, &'static str> {
        self.string.clear();
        self.at += 1;
        loop {
            let (byte, bytes) = match self.json[self.at..] {
                [] | [0, ..] => return Err("unexpected end of string"),
                [b'"', ..] => break,
                [b'\\', b'u', ..] => {
                    self.unicode().ok_or("invalid unicode escape code")?;
                    continue;
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (byte, 2),
                [b'\\', b'b', ..] => (8, 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'f', ..] => (12, 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', ..] => return Err("invalid escape code"),
                [byte, ..] => (byte, 1),
            };
            self.string.push(byte);
            self.at += bytes;
        }
        self.at += 1;
        Ok(Value::Text(&self.string))
    }

    /// Decodes a character written as one `\uXXXX` escape, or as a surrogate pair of two.
    fn unicode(&mut self) -> Option<()> {
        let units = self.json[self.at..].as_chunks::<6>().0.iter().map_while(|escape| {
            let mut digits = escape.strip_prefix(b"\\u")?.iter();
            digits.try_fold(0, |unit, digit| {
                Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
            })
        });
        let character = char::decode_utf16(units).next()?.ok()?;
        self.string.extend(character.encode_utf8(&mut [0; 4]).bytes());
        self.at += 6 * character.len_utf16();
        Some(())
    }

    /// Skips whitespace and returns the next byte; zero at the end.
    fn peek(&mut self) -> u8 {
        self.at += self.json[self.at..].iter().take_while(|byte| b" \t\n\r".contains(byte)).count();
        self.json.get(self.at).copied().unwrap_or(0)
    }

    fn consume(&mut self, expected: u8) -> bool {
        let is_next = self.peek() == expected;
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, expected: u8, wanted: &str) -> Result<(), NativeError> {
        if self.consume(expected) { Ok(()) } else { Err(self.unexpected(wanted)) }
    }

    fn unexpected(&mut self, wanted: &str) -> NativeError {
        let start = self.at;
        match self.scalar() {
            Ok(Value::Null) => mismatch(wanted, "T_NULL", start),
            Ok(value) => {
                mismatch(wanted, &format!("T_{}", value.type_name().to_uppercase()), start)
            }
            Err(found) => mismatch(wanted, found, self.at),
        }
    }
}

fn mismatch(wanted: &str, found: &str, at: usize) -> NativeError {
    NativeError::Text(format!("Expected {wanted} but found {found} at character {}", at + 1))
}
