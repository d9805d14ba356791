//! The `struct` library: packs values with the C layout of a 64-bit little-endian machine.

use super::arguments::{
    RESULTS_MAX, ResultCount, check_argument, integer_argument_or, number_argument,
    return_one_value, text,
};
use crate::luau::{Stack, Value};
use crate::number::truncated;
use crate::run::{NativeError, ScriptRun};

/// Maximum size of an integer field.
const INTEGER_BYTES_MAX: usize = 32;

/// `struct.pack`: returns the other arguments as one binary string, in the format of the first.
pub(super) fn pack(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let (mut format, mut out, mut index) =
        (FormatStringParser::from_first_argument(stack)?, Vec::new(), 1);
    while let Some(Field { format_char, start, bytes }) = format.next_field(out.len())? {
        run.check_limits(stack, out.len())?;
        out.resize(start, 0);
        index += usize::from(format_char != b'x');
        match format_char {
            b'x' => out.push(0),
            b'c' | b's' => {
                let text = text(stack, index)?;
                check_argument(text.len() >= bytes, index + 1, "string too short")?;
                out.extend_from_slice(if bytes == 0 { &text } else { &text[..bytes] });
                out.extend((format_char == b's').then_some(0));
            }
            _ => {
                out.extend(
                    number_to_field_bits(format_char, number_argument(stack, index)?).to_le_bytes(),
                );
                out.resize(start + bytes, 0);
                if format.is_big_endian {
                    out[start..].reverse();
                }
            }
        }
    }
    return_one_value(stack, Value::Text(&out))
}

/// `struct.unpack`: decodes a binary string by a format. Returns the values, and the position after
/// them.
pub(super) fn unpack(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let (mut format, data) =
        (FormatStringParser::from_first_argument(stack)?, text(stack, 2)?.into_owned());
    let position = integer_argument_or(stack, 3, 1)?;
    check_argument(position > 0, 3, "offset must be 1 or greater")?;
    let mut at = position as usize - 1;
    stack.truncate(0);
    while let Some(Field { format_char, start, mut bytes }) = format.next_field(at)? {
        run.check_limits(stack, 0)?;
        check_argument(stack.top_index() < RESULTS_MAX, 1, "too many results")?;
        if (format_char, bytes) == (b'c', 0) {
            bytes = truncated(
                stack.number(stack.top_index()).ok_or("format 'c0' needs a previous size")?,
            ) as usize;
            stack.truncate(stack.top_index() - 1);
        }
        check_argument(start.saturating_add(bytes) <= data.len(), 2, "data string too short")?;
        if format_char == b's' {
            bytes = data[start..]
                .iter()
                .position(|byte| *byte == 0)
                .ok_or("unfinished string in data")?;
        }
        let field = &data[start..start + bytes];
        match format_char {
            b'x' => {}
            b'c' | b's' => stack.push(Value::Text(field)),
            _ => stack.push(Value::Number(format.decode_number(format_char, field))),
        }
        at = start + bytes + usize::from(format_char == b's');
    }
    stack.push(Value::Number(at as f64 + 1.0));
    Ok(stack.top_index())
}

/// `struct.size`: returns the packed length of a format in bytes. Fails on a variable-length field.
pub(super) fn size(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    let (mut format, mut end) = (FormatStringParser::from_first_argument(stack)?, 0);
    format.skips_unknown_letters = true;
    while let Some(Field { format_char, start, bytes }) = format.next_field(end)? {
        check_argument(format_char != b's', 1, "option 's' has no fixed size")?;
        check_argument((format_char, bytes) != (b'c', 0), 1, "option 'c0' has no fixed size")?;
        end = start + bytes;
    }
    return_one_value(stack, Value::Number(end as f64))
}

/// The IEEE 754 bits for `f` and `d`; otherwise the truncated integer in two's complement.
fn number_to_field_bits(letter: u8, number: f64) -> u64 {
    match letter {
        b'f' => (number as f32).to_bits().into(),
        b'd' => number.to_bits(),
        _ if number < 0.0 => truncated(number) as u64,
        _ => number as u64,
    }
}

/// The rest of a format string, and the options that it has set so far.
struct FormatStringParser {
    remaining_format_chars: std::iter::Peekable<std::vec::IntoIter<u8>>,
    is_big_endian: bool,
    /// The maximum alignment of a field in bytes, which the option `!` sets; 1 for no padding.
    alignment: usize,
    /// Whether unknown letters are skipped.
    skips_unknown_letters: bool,
}

/// One item of a format string, and where its value is in the packed data.
struct Field {
    format_char: u8,
    /// The field's byte offset in the packed data, after alignment.
    start: usize,
    /// The field's size in bytes; zero for a string of any length.
    bytes: usize,
}

impl FormatStringParser {
    fn from_first_argument(stack: &Stack) -> Result<Self, NativeError> {
        let remaining_format_chars = text(stack, 1)?.into_owned().into_iter().peekable();
        Ok(Self {
            remaining_format_chars,
            is_big_endian: false,
            alignment: 1,
            skips_unknown_letters: false,
        })
    }

    /// Applies any options, and parses the next field, which starts at `offset` plus alignment
    /// padding. `None` at the end of the format.
    fn next_field(&mut self, offset: usize) -> Result<Option<Field>, NativeError> {
        while let Some(format_char) = self.remaining_format_chars.next() {
            let bytes = match format_char {
                b's' => 0,
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'i' | b'I' => self.parse_size_or(4)?,
                b'c' => {
                    let bytes = self.parse_size_or(1)?;
                    return Ok(Some(Field { format_char, start: offset, bytes }));
                }
                _ => {
                    self.apply_option(format_char)?;
                    continue;
                }
            };
            if bytes > INTEGER_BYTES_MAX {
                let why =
                    format!("integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}");
                return Err(NativeError::Text(why));
            }
            let mask = bytes.clamp(1, self.alignment) - 1;
            let start = offset + ((mask + 1 - (offset & mask)) & mask);
            return Ok(Some(Field { format_char, start, bytes }));
        }
        Ok(None)
    }

    /// Applies a format character that is no field: a byte order, an alignment or a space.
    fn apply_option(&mut self, letter: u8) -> Result<(), NativeError> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => self.alignment = self.parse_size_or(8)?,
            _ if self.skips_unknown_letters && letter.is_ascii_alphanumeric() => {}
            _ => {
                return Err(NativeError::Argument(
                    1,
                    format!("invalid format option '{}'", char::from(letter)),
                ));
            }
        }
        if !self.alignment.is_power_of_two() {
            return Err(format!("alignment {} is not a power of 2", self.alignment).into());
        }
        Ok(())
    }

    /// Decodes the bytes of a numeric field with the format character `letter`. `f` and `d` are
    /// floats; other lowercase letters are signed integers, uppercase ones unsigned.
    fn decode_number(&self, letter: u8, field: &[u8]) -> f64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bytes = field.iter();
        let bits = if self.is_big_endian { bytes.fold(0, append) } else { bytes.rfold(0, append) };
        let unused = 64 - 8 * field.len().clamp(1, 8);
        match letter {
            b'f' => f32::from_bits(bits as u32).into(),
            b'd' => f64::from_bits(bits),
            b'a'.. => ((bits << unused) as i64 >> unused) as f64,
            _ => bits as f64,
        }
    }

    /// Consumes the digits that follow as a size; `default` if there are none.
    fn parse_size_or(&mut self, default: usize) -> Result<usize, NativeError> {
        let mut count = None;
        while let Some(digit) = self.remaining_format_chars.next_if(u8::is_ascii_digit) {
            count = Some(count.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            if count > Some(i32::MAX as usize) {
                return Err("integral size overflow".into());
            }
        }
        Ok(count.unwrap_or(default))
    }
}
