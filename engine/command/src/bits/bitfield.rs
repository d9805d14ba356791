//! BITFIELD, and its bit fields: integers of up to 64 bits at any bit offset of a string.

use std::ops::Range;

use crate::arguments::{is_keyword, match_keyword, parse_non_negative};
use crate::bad_argument::{BadArgument, integer};
use crate::call::{Call, Outcome};

/// Redis rejects offsets from this value on. Below it, a read past the end of the string sees
/// zeros.
const OFFSET_END: usize = 1 << 32;

const OVERFLOW_KEYWORDS: [(&str, Overflow); 3] =
    [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// `key [GET type offset | SET type offset n | INCRBY type offset n | OVERFLOW how ...]`
pub(super) fn bitfield(call: &mut Call<'_, '_, '_>, may_write: bool) -> Outcome {
    let words: Vec<_> = call.args.iter().skip(2).collect();
    let operations = parse(&words, call.keyspace.value_bytes_max())?;
    let written = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    let end = written.map(|(field, _)| field.bytes().end).max().unwrap_or(0);
    if end > 0 && !may_write {
        return Err(BadArgument::BitFieldReadOnly);
    }
    // Grow the string once. As in Redis, it grows even for an operation that fails.
    if string_of(call)?.len() < end {
        call.keyspace.patch(call.key, end - 1, &[0]);
    }
    call.reply.array(operations.len());
    for (field, operation) in operations {
        let old = field.read(call.keyspace.peek_string(call.key).unwrap_or_default());
        let new = match operation {
            Operation::Get => Some(old),
            Operation::Set(number, overflow) => {
                field.apply_overflow(field.interpret_set_value(number), overflow)
            }
            Operation::Add(by, overflow) => {
                field.apply_overflow(i128::from(old) + i128::from(by), overflow)
            }
        };
        match (new, operation) {
            (None, _) => call.reply.null(),
            (Some(new), Operation::Add(..)) => call.reply.integer(new),
            (Some(_), _) => call.reply.integer(old),
        }
        if let Some(new) = new.filter(|new| *new != old) {
            write(call, field, new)?;
        }
    }
    Ok(())
}

fn parse(mut words: &[&[u8]], bytes_max: usize) -> Result<Vec<(Field, Operation)>, BadArgument> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        words = match words {
            [] => return Ok(operations),
            [word, how, rest @ ..] if is_keyword(word, "overflow") => {
                overflow = match_keyword(how, OVERFLOW_KEYWORDS)
                    .or(Err(BadArgument::InvalidOverflowType))?;
                rest
            }
            [word, kind, offset, rest @ ..] if is_keyword(word, "get") => {
                operations.push((Field::parse(kind, offset)?, Operation::Get));
                rest
            }
            [word, kind, offset, number, rest @ ..]
                if is_keyword(word, "set") || is_keyword(word, "incrby") =>
            {
                let operation =
                    if is_keyword(word, "set") { Operation::Set } else { Operation::Add };
                operations.push((
                    Field::parse(kind, offset)?.check_writable(bytes_max)?,
                    operation(integer(number)?, overflow),
                ));
                rest
            }
            _ => return Err(BadArgument::Syntax),
        };
    }
}

/// The string stored at the command's key; empty if the key does not exist.
pub(super) fn string_of<'a>(call: &'a mut Call<'_, '_, '_>) -> Result<&'a [u8], BadArgument> {
    Ok(call.keyspace.string(call.key)?.map_or(&[], |entry| entry.value))
}

/// Sets `field` to `number`. Writes nothing if the string already has those bytes.
pub(super) fn write(call: &mut Call<'_, '_, '_>, field: Field, number: i64) -> Outcome {
    let (string, part) = (string_of(call)?, field.bytes());
    let bytes = &field.window_with_value(string, number)[..part.len()];
    if string.get(part.clone()) != Some(bytes) {
        call.keyspace.patch(call.key, part.start, bytes);
    }
    Ok(())
}

/// The offset, width and signedness of a bit field.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    offset: usize,
    bits: usize,
    is_signed: bool,
}

/// BITFIELD's OVERFLOW option: what happens to a number that does not fit the field.
#[derive(Clone, Copy, Debug)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Field {
    /// A single bit.
    pub(super) fn bit(offset: &[u8]) -> Result<Self, BadArgument> {
        Self::new(parse_non_negative(offset), 1, false)
    }

    /// Parses a type such as `i5` or `u8`, and an offset in bits or, after `#`, in field widths.
    pub(super) fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, BadArgument> {
        let (is_signed, bits) =
            match kind.split_first().map(|(sign, bits)| (sign, parse_non_negative(bits))) {
                Some((b'i', Some(bits @ 1..=64))) => (true, bits),
                Some((b'u', Some(bits @ 1..=63))) => (false, bits),
                _ => return Err(BadArgument::InvalidBitFieldType),
            };
        let (offset, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |index| (index, bits));
        Self::new(
            parse_non_negative(offset).and_then(|offset| offset.checked_mul(unit)),
            bits,
            is_signed,
        )
    }

    fn new(offset: Option<usize>, bits: usize, is_signed: bool) -> Result<Self, BadArgument> {
        let offset = offset.filter(|offset| *offset < OFFSET_END);
        Ok(Self { offset: offset.ok_or(BadArgument::InvalidBitOffset)?, bits, is_signed })
    }

    /// Returns the field if it lies within the first `bytes_max` bytes, the maximum string length.
    pub(super) fn check_writable(self, bytes_max: usize) -> Result<Self, BadArgument> {
        if self.bytes().end > bytes_max {
            Err(BadArgument::BitOffsetTooLarge(bytes_max))
        } else {
            Ok(self)
        }
    }

    /// The range of bytes that the field overlaps.
    pub(super) fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    pub(super) fn read(self, string: &[u8]) -> i64 {
        self.wrap((self.window(string) >> self.trailing_bits()) as i128)
    }

    /// The 16 bytes of `string` from the start of [`Self::bytes`], with the field set to `number`.
    pub(super) fn window_with_value(self, string: &[u8], number: i64) -> [u8; 16] {
        let mask = ((1 << self.bits) - 1) << self.trailing_bits();
        (self.window(string) & !mask | (number as u128) << self.trailing_bits() & mask)
            .to_be_bytes()
    }

    /// Interprets the argument of SET. As in Redis, an unsigned field takes a negative number as a
    /// very large one.
    pub(super) fn interpret_set_value(self, number: i64) -> i128 {
        if self.is_signed { number.into() } else { number.cast_unsigned().into() }
    }

    /// The value to store for `number`; `None` if it overflows under OVERFLOW FAIL.
    fn apply_overflow(self, number: i128, overflow: Overflow) -> Option<i64> {
        let nearest = number.clamp(self.min_value(), self.min_value() + (1 << self.bits) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    fn min_value(self) -> i128 {
        if self.is_signed { -1 << (self.bits - 1) } else { 0 }
    }

    fn wrap(self, number: i128) -> i64 {
        ((number - self.min_value()).rem_euclid(1 << self.bits) + self.min_value()) as i64
    }

    /// The 16 bytes from the field's first byte, padded with zeros past the end of the string.
    fn window(self, string: &[u8]) -> u128 {
        let byte = |at| string.get(self.offset / 8 + at).copied().unwrap_or(0);
        u128::from_be_bytes(std::array::from_fn(byte))
    }

    /// The number of bits that follow the field in [`Self::window`].
    fn trailing_bits(self) -> usize {
        128 - self.offset % 8 - self.bits
    }
}
