//! The `cjson` library: encoding, decoding and settings.

use std::ops::RangeInclusive;

use super::arguments::{
    ResultCount, check_argument, count_keys, integer_argument_or, return_one_value, text,
};
use crate::luau::{Stack, Value};
use crate::number::{format_like_printf_g, parse_leading_number};
use crate::run::{JsonSettings, NativeError, ScriptRun, TABLE_NESTING_DEPTH_MAX};

/// Bytes of a string that are encoded between two checks of the run's time and memory limits.
const STRING_BYTES_PER_LIMIT_CHECK: usize = 4096;

/// JSON's keywords and their Lua values.
const LITERALS: [(&[u8], Value<'static>); 3] =
    [(b"true", Value::Boolean(true)), (b"false", Value::Boolean(false)), (b"null", Value::Null)];

/// The highest value of a numeric setting.
const SETTING_MAX: i64 = i32::MAX as i64;

/// `cjson.encode`: returns its one argument as a JSON string.
pub(super) fn encode(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    check_argument(stack.top_index() == 1, 1, "expected 1 argument")?;
    let mut encoder = Encoder { run, out: Vec::new() };
    encoder.encode_top_of_stack(stack, 1)?;
    return_one_value(stack, Value::Text(&encoder.out))
}

/// One call of `cjson.encode`: writes a Lua value as JSON.
struct Encoder<'a, 'r> {
    run: &'a mut ScriptRun<'r>,
    out: Vec<u8>,
}

impl Encoder<'_, '_> {
    /// Writes the top value of the stack.
    fn encode_top_of_stack(&mut self, stack: &mut Stack, depth: usize) -> Result<(), NativeError> {
        self.run.check_limits(stack, self.out.len())?;
        match stack.top_value() {
            Value::Nil | Value::Null => self.out.extend(b"null"),
            Value::Boolean(true) => self.out.extend(b"true"),
            Value::Boolean(false) => self.out.extend(b"false"),
            Value::Number(number) => self.out.extend(self.format_number(number)?.bytes()),
            Value::Text(text) => self.encode_string(stack, text)?,
            Value::Table => self.encode_table(stack, depth)?,
            Value::Other(name) => return Err(cannot_serialize(name, "type not supported")),
        }
        Ok(())
    }

    /// Formats a number for JSON. Uses the configured precision. NaN and infinity are an error,
    /// `null` or written out, as `encode_invalid_numbers` says.
    fn format_number(&self, number: f64) -> Result<String, NativeError> {
        match (number.is_finite(), self.run.cjson_settings.encode_invalid_numbers) {
            (false, 0) => Err(cannot_serialize("number", "must not be NaN or Inf")),
            (false, 2) => Ok("null".to_owned()),
            _ if number.is_nan() => Ok("nan".to_owned()),
            _ => Ok(format_like_printf_g(number, self.run.cjson_settings.encode_number_precision)),
        }
    }

    fn encode_string(&mut self, stack: &Stack, text: &[u8]) -> Result<(), NativeError> {
        self.out.push(b'"');
        for chunk in text.chunks(STRING_BYTES_PER_LIMIT_CHECK) {
            self.run.check_limits(stack, self.out.len())?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                    8..=10 | 12 | 13 => self.out.extend([b'\\', b"btn fr"[usize::from(byte - 8)]]),
                    ..b' ' | 127 => self.out.extend(format!("\\u{byte:04x}").bytes()),
                    _ => self.out.push(byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    /// Writes the top table as an array if its keys are positive integers and not too sparse, and
    /// otherwise, or if it is empty, as an object. Fails on deep nesting, and by default on a
    /// sparse array.
    fn encode_table(&mut self, stack: &mut Stack, depth: usize) -> Result<(), NativeError> {
        if depth > self.run.cjson_settings.encode_depth_max.min(TABLE_NESTING_DEPTH_MAX) {
            return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
        }
        let [converts, ratio, safe] = self.run.cjson_settings.sparse_array_options;
        match count_keys(stack, stack.top_index(), self.run)? {
            (keys @ 1.., Some(length)) if ratio == 0 || length <= safe.max(keys * ratio) => {
                self.encode_array(stack, length, depth + 1)
            }
            (1.., Some(_)) if converts == 0 => {
                Err(cannot_serialize("table", "excessively sparse array"))
            }
            _ => self.encode_object(stack, depth + 1),
        }
    }

    fn encode_array(
        &mut self,
        stack: &mut Stack,
        length: usize,
        depth: usize,
    ) -> Result<(), NativeError> {
        let table = stack.top_index();
        for number in 1..=length {
            self.out.push(if number == 1 { b'[' } else { b',' });
            stack.push_table_element(table, number);
            self.encode_top_of_stack(stack, depth)?;
            stack.truncate(table);
        }
        self.out.push(b']');
        Ok(())
    }

    fn encode_object(&mut self, stack: &mut Stack, depth: usize) -> Result<(), NativeError> {
        self.out.push(b'{');
        let mut comma = None;
        stack.for_pairs(stack.top_index(), |stack, key| {
            self.out.extend(comma.replace(b','));
            match stack.at(key) {
                Value::Text(name) => self.encode_string(stack, name)?,
                Value::Number(number) => {
                    self.encode_string(stack, self.format_number(number)?.as_bytes())?;
                }
                key => {
                    return Err(cannot_serialize(
                        key.type_name(),
                        "table key must be a number or string",
                    ));
                }
            }
            self.out.push(b':');
            self.encode_top_of_stack(stack, depth)
        })?;
        self.out.push(b'}');
        Ok(())
    }
}

/// Builds cjson's error for a value that JSON cannot represent.
fn cannot_serialize(what: &str, why: &str) -> NativeError {
    NativeError::Text(format!("Cannot serialise {what}: {why}"))
}

/// `cjson.decode`. Unlike a strict JSON parser, it accepts any bytes in strings and any number that
/// `strtod` reads.
pub(super) fn decode(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    check_argument(stack.top_index() == 1, 1, "expected 1 argument")?;
    let json = text(stack, 1)?.into_owned();
    if matches!(json[..], [0, _, ..] | [_, 0, ..]) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut decoder = Decoder { run, json: &json, read_offset: 0, unescaped_string: Vec::new() };
    decoder.decode_and_push_value(stack, 1)?;
    decoder.expect(0, "the end").map(|()| 1)
}

/// One call of `cjson.decode`: builds a Lua value from JSON.
struct Decoder<'a, 'r> {
    run: &'a mut ScriptRun<'r>,
    json: &'a [u8],
    read_offset: usize,
    /// Reused buffer for the string that is being read.
    unescaped_string: Vec<u8>,
}

impl Decoder<'_, '_> {
    fn decode_and_push_value(
        &mut self,
        stack: &mut Stack,
        depth: usize,
    ) -> Result<(), NativeError> {
        self.run.check_limits(stack, 0)?;
        let is_object = self.consume(b'{');
        if !is_object && !self.consume(b'[') {
            return self.push_scalar(stack, "value");
        }
        if depth > self.run.cjson_settings.decode_depth_max.min(TABLE_NESTING_DEPTH_MAX) {
            let what = "Found too many nested data structures";
            return Err(format!("{what} ({depth}) at character {}", self.read_offset).into());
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
                self.push_object_key(stack)?;
            } else {
                stack.push(Value::Number(items.into()));
            }
            self.decode_and_push_value(stack, depth + 1)?;
            stack.raw_set();
        }
        Ok(())
    }

    /// Parses and pushes a string key, and consumes the colon after it.
    fn push_object_key(&mut self, stack: &mut Stack) -> Result<(), NativeError> {
        if self.peek() != b'"' {
            return Err(self.unexpected_token_error("object key string"));
        }
        self.push_scalar(stack, "object key string")?;
        self.expect(b':', "colon")
    }

    /// Parses and pushes the next scalar. `wanted` names what was expected, for the error.
    fn push_scalar(&mut self, stack: &mut Stack, wanted: &str) -> Result<(), NativeError> {
        let pushed = self.parse_scalar().map(|value| stack.push(value));
        pushed.map_err(|found| expected_but_found_error(wanted, found, self.read_offset))
    }

    /// Parses the next value if it is a scalar. Otherwise returns the token's name in cjson's
    /// errors.
    fn parse_scalar(&mut self) -> Result<Value<'_>, &'static str> {
        let (first, rest) = (self.peek(), &self.json[self.read_offset..]);
        if let Some((word, value)) = LITERALS.iter().find(|(word, _)| rest.starts_with(word)) {
            self.read_offset += word.len();
            return Ok(*value);
        }
        Err(match first {
            b'"' => return self.unescaped_string(),
            b'-' | b'+' | b'0'..=b'9' => return self.parse_number().ok_or("invalid number"),
            b'i' | b'I' | b'n' | b'N' => return self.parse_number().ok_or("invalid token"),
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

    /// Consumes a number as `strtod` reads it. Hexadecimal, a leading zero or plus, `inf` and `nan`
    /// give `None` if `decode_invalid_numbers` is off.
    fn parse_number(&mut self) -> Option<Value<'static>> {
        let rest = &self.json[self.read_offset..];
        let size = rest.strip_prefix(b"-").unwrap_or(rest);
        let is_invalid =
            matches!(size, [b'+' | b'A'..=b'z', ..] | [b'0', b'0'..=b'9' | b'x' | b'X', ..]);
        let (number, bytes) = parse_leading_number(rest)
            .filter(|_| !is_invalid || self.run.cjson_settings.decode_invalid_numbers > 0)?;
        self.read_offset += bytes;
        Some(Value::Number(number))
    }

    /// Consumes the quoted string at the read offset, and returns it with its escapes decoded.
    fn unescaped_string(&mut self) -> Result<Value<'_>, &'static str> {
        self.unescaped_string.clear();
        self.read_offset += 1;
        loop {
            let (byte, bytes) = match self.json[self.read_offset..] {
                [] | [0, ..] => return Err("unexpected end of string"),
                [b'"', ..] => break,
                [b'\\', b'u', ..] => {
                    self.decode_unicode_escape().ok_or("invalid unicode escape code")?;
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
            self.unescaped_string.push(byte);
            self.read_offset += bytes;
        }
        self.read_offset += 1;
        Ok(Value::Text(&self.unescaped_string))
    }

    /// Decodes a character written as one `\uXXXX` escape, or as a surrogate pair of two. Appends
    /// it to the string buffer as UTF-8; `None` if it is invalid.
    fn decode_unicode_escape(&mut self) -> Option<()> {
        let units = self.json[self.read_offset..].as_chunks::<6>().0.iter().map_while(|escape| {
            let mut digits = escape.strip_prefix(b"\\u")?.iter();
            digits.try_fold(0, |unit, digit| {
                Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
            })
        });
        let character = char::decode_utf16(units).next()?.ok()?;
        self.unescaped_string.extend(character.encode_utf8(&mut [0; 4]).bytes());
        self.read_offset += 6 * character.len_utf16();
        Some(())
    }

    /// Skips whitespace and returns the next byte; zero at the end.
    fn peek(&mut self) -> u8 {
        self.read_offset += self.json[self.read_offset..]
            .iter()
            .take_while(|byte| b" \t\n\r".contains(byte))
            .count();
        self.json.get(self.read_offset).copied().unwrap_or(0)
    }

    /// Skips whitespace, and consumes the next byte if it is `expected`. Returns whether it was.
    fn consume(&mut self, expected: u8) -> bool {
        let is_next = self.peek() == expected;
        self.read_offset += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, expected: u8, wanted: &str) -> Result<(), NativeError> {
        if self.consume(expected) { Ok(()) } else { Err(self.unexpected_token_error(wanted)) }
    }

    /// Parses the next token, to name it in the error.
    fn unexpected_token_error(&mut self, wanted: &str) -> NativeError {
        let start = self.read_offset;
        let (found, at) = match self.parse_scalar() {
            Ok(Value::Null) => ("T_NULL".to_owned(), start),
            Ok(value) => (format!("T_{}", value.type_name().to_uppercase()), start),
            Err(found) => (found.to_owned(), self.read_offset),
        };
        expected_but_found_error(wanted, &found, at)
    }
}

fn expected_but_found_error(wanted: &str, found: &str, at: usize) -> NativeError {
    NativeError::Text(format!("Expected {wanted} but found {found} at character {}", at + 1))
}

// The settings. Each function applies its arguments, and returns the current setting.

/// For the instances of `cjson.new`: returns the settings as a string, and replaces them with those
/// of such a string, or with the defaults.
pub(super) fn swap_settings(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let mut new = JsonSettings::default();
    if let Value::Text(packed) = stack.at(1) {
        for (field, bytes) in settings_fields(&mut new).into_iter().zip(packed.as_chunks().0) {
            *field = usize::from_le_bytes(*bytes);
        }
    }
    let mut old = std::mem::replace(&mut run.cjson_settings, new);
    return_one_value(
        stack,
        Value::Text(settings_fields(&mut old).map(|field| field.to_le_bytes()).as_flattened()),
    )
}

/// All settings in a fixed order, so that they can be saved and restored as a string.
fn settings_fields(settings: &mut JsonSettings) -> [&mut usize; 9] {
    let [converts, ratio, safe] = &mut settings.sparse_array_options;
    [
        converts,
        ratio,
        safe,
        &mut settings.encode_depth_max,
        &mut settings.decode_depth_max,
        &mut settings.encode_number_precision,
        &mut settings.encode_invalid_numbers,
        &mut settings.decode_invalid_numbers,
        &mut settings.ignored_encode_keep_buffer,
    ]
}

/// `cjson.encode_sparse_array`: sets the three options that are given, and returns all three.
pub(super) fn configure_sparse_arrays(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let [converts, ratio, safe] = &mut run.cjson_settings.sparse_array_options;
    // Pad with nils, so that a pushed result is not mistaken for an argument.
    (0..3).for_each(|_| stack.push(Value::Nil));
    Ok(configure_on_off_setting(stack, converts)?
        + configure_integer_setting(stack, 2, 0..=SETTING_MAX, ratio)?
        + configure_integer_setting(stack, 3, 0..=SETTING_MAX, safe)?)
}

/// Sets the nesting limit `setting` from argument 1, unless that is nil, and returns it to Lua.
pub(super) fn configure_max_depth(stack: &mut Stack, setting: &mut usize) -> ResultCount {
    configure_integer_setting(stack, 1, 1..=SETTING_MAX, setting)
}

/// Sets the significant digits of encoded numbers, 1 to 14, if given, and returns them to Lua.
pub(super) fn configure_number_precision(
    stack: &mut Stack,
    run: &mut ScriptRun<'_>,
) -> ResultCount {
    configure_integer_setting(stack, 1, 1..=14, &mut run.cjson_settings.encode_number_precision)
}

/// Sets `setting` from argument 1, unless that is nil: 0 for off, 1 for on, 2 for `"null"`. Pushes
/// the current value.
pub(super) fn configure_on_off_setting(stack: &mut Stack, setting: &mut usize) -> ResultCount {
    *setting = match stack.at(1) {
        Value::Nil => *setting,
        Value::Boolean(false) | Value::Text(b"off") => 0,
        Value::Boolean(true) | Value::Text(b"on") => 1,
        Value::Text(b"null") => 2,
        _ => return Err(NativeError::Argument(1, "invalid option".to_owned())),
    };
    return_one_value(
        stack,
        [Value::Boolean(false), Value::Boolean(true), Value::Text(b"null")][*setting],
    )
}

/// Sets `setting` from the argument at `index`, unless that is nil, and pushes the current value.
/// Fails outside `range`.
fn configure_integer_setting(
    stack: &mut Stack,
    index: usize,
    range: RangeInclusive<i64>,
    setting: &mut usize,
) -> ResultCount {
    let given = integer_argument_or(stack, index, *setting as i64)?;
    let why = format!("expected integer between {} and {}", range.start(), range.end());
    check_argument(range.contains(&given), index, &why)?;
    *setting = given as usize;
    return_one_value(stack, Value::Number(given as f64))
}
