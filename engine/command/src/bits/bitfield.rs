//! BITFIELD, and its bit fields: integers of up to 64 bits at any bit offset of a string.

use std::ops::Range;

use crate::arguments::{is_keyword, match_keyword, parse_non_negative};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};
use crate::events;

/// Redis rejects offsets from this value on. Below it, a read past the end of the string sees
/// zeros.
const BIT_OFFSET_LIMIT: usize = 1 << 32;

const OVERFLOW_KEYWORDS: [(&str, Overflow); 3] =
    [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];

/// A subcommand of `BITFIELD`: `GET`, `SET` or `INCRBY`.
#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// BITFIELD, or `BITFIELD_RO` unless `may_write`:
/// `key [GET type offset | SET type offset n | INCRBY type offset n | OVERFLOW how ...]`
pub(super) fn bitfield(call: &mut Call<'_, '_, '_>, may_write: bool) -> HandlerResult {
    let words: Vec<_> = call.args.iter().skip(2).collect();
    let operations = parse(&words, call.keyspace.value_bytes_max())?;
    let written = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    let end = written.map(|(field, _)| field.byte_range().end).max().unwrap_or(0);
    if end > 0 && !may_write {
        return Err(BadArgument::BitFieldReadOnly);
    }
    if end == 0 && may_write {
        events::notify_if_missing(call.keyspace, call.key);
    }
    // Grow the string once. As in Redis, it grows even for an operation that fails.
    let (grows, mut has_written) = (stored_string_or_empty(call)?.len() < end, false);
    if grows {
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
        let is_write = !matches!(operation, Operation::Get);
        if let Some(new) = new.filter(|new| *new != old || grows && is_write) {
            store_field_value(call, field, new)?;
            has_written = true;
        }
    }
    if has_written {
        events::notify(call.keyspace, b'$', "setbit", call.key);
    }
    Ok(())
}

/// Parses the operations of BITFIELD. An OVERFLOW applies to those after it, and a write must lie
/// within the first `bytes_max` bytes.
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
                    operation(parse_integer(number)?, overflow),
                ));
                rest
            }
            _ => return Err(BadArgument::Syntax),
        };
    }
}

/// The string stored at the command's key; empty if the key does not exist.
pub(super) fn stored_string_or_empty<'a>(
    call: &'a mut Call<'_, '_, '_>,
) -> Result<&'a [u8], BadArgument> {
    Ok(call.keyspace.string(call.key)?.map_or(&[], |entry| entry.value))
}

/// Sets `field` to `number`. Writes nothing if the string already has those bytes.
pub(super) fn store_field_value(
    call: &mut Call<'_, '_, '_>,
    field: Field,
    number: i64,
) -> HandlerResult {
    let (string, part) = (stored_string_or_empty(call)?, field.byte_range());
    let bytes = &field.window_with_value(string, number)[..part.len()];
    if string.get(part.clone()) != Some(bytes) {
        call.keyspace.patch(call.key, part.start, bytes);
    }
    Ok(())
}

/// The offset, width and signedness of a bit field.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    bit_offset: usize,
    width_bits: usize,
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
    /// Parses the offset of GETBIT or SETBIT into an unsigned field of one bit.
    pub(super) fn parse_single_bit(offset: &[u8]) -> Result<Self, BadArgument> {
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

    /// Fails if `offset`, in bits, is `None` or not below `BIT_OFFSET_LIMIT`.
    fn new(offset: Option<usize>, width_bits: usize, is_signed: bool) -> Result<Self, BadArgument> {
        let offset = offset.filter(|offset| *offset < BIT_OFFSET_LIMIT);
        Ok(Self { bit_offset: offset.ok_or(BadArgument::InvalidBitOffset)?, width_bits, is_signed })
    }

    /// Returns the field if it lies within the first `bytes_max` bytes, the maximum string length.
    pub(super) fn check_writable(self, bytes_max: usize) -> Result<Self, BadArgument> {
        if self.byte_range().end > bytes_max {
            Err(BadArgument::BitOffsetTooLarge(bytes_max))
        } else {
            Ok(self)
        }
    }

    /// The range of bytes that the field overlaps.
    pub(super) fn byte_range(self) -> Range<usize> {
        self.bit_offset / 8..(self.bit_offset + self.width_bits).div_ceil(8)
    }

    /// The field's value in `string`. Bits past the end of the string read as zero.
    pub(super) fn read(self, string: &[u8]) -> i64 {
        self.wrap((self.read_16_byte_window(string) >> self.window_bits_after_field()) as i128)
    }

    /// The 16 bytes of `string` from the start of [`Self::byte_range`], with the field set to
    /// `number`.
    pub(super) fn window_with_value(self, string: &[u8], number: i64) -> [u8; 16] {
        let mask = ((1 << self.width_bits) - 1) << self.window_bits_after_field();
        (self.read_16_byte_window(string) & !mask
            | (number as u128) << self.window_bits_after_field() & mask)
            .to_be_bytes()
    }

    /// Interprets the argument of SET. As in Redis, an unsigned field takes a negative number as a
    /// very large one.
    pub(super) fn interpret_set_value(self, number: i64) -> i128 {
        if self.is_signed { number.into() } else { number.cast_unsigned().into() }
    }

    /// The value to store for `number`; `None` if it overflows under OVERFLOW FAIL.
    fn apply_overflow(self, number: i128, overflow: Overflow) -> Option<i64> {
        let nearest = number.clamp(self.min_value(), self.min_value() + (1 << self.width_bits) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    fn min_value(self) -> i128 {
        if self.is_signed { -1 << (self.width_bits - 1) } else { 0 }
    }

    /// Wraps `number` around into the field's range, as in two's complement.
    fn wrap(self, number: i128) -> i64 {
        ((number - self.min_value()).rem_euclid(1 << self.width_bits) + self.min_value()) as i64
    }

    /// The 16 bytes from the field's first byte, padded with zeros past the end of the string.
    fn read_16_byte_window(self, string: &[u8]) -> u128 {
        let byte = |at| string.get(self.bit_offset / 8 + at).copied().unwrap_or(0);
        u128::from_be_bytes(std::array::from_fn(byte))
    }

    /// The number of bits that follow the field in [`Self::read_16_byte_window`].
    fn window_bits_after_field(self) -> usize {
        128 - self.bit_offset % 8 - self.width_bits
    }
}
