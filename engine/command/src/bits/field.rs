//! A bit field: an integer of up to 64 bits at any bit offset of a string.

use std::ops::Range;

use crate::arguments::parse_non_negative;
use crate::bad_argument::BadArgument;

/// Redis rejects offsets from this value on. Below it, a read past the end of the string sees
/// zeros.
const OFFSET_END: usize = 1 << 32;

/// The offset, width and signedness of a bit field.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    offset: usize,
    bits: usize,
    is_signed: bool,
}

/// BITFIELD's OVERFLOW option: what happens to a number that does not fit the field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Overflow {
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
                _ => return Err(BadArgument::BitFieldType),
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
        Ok(Self { offset: offset.ok_or(BadArgument::BitOffset)?, bits, is_signed })
    }

    /// Returns the field if it lies within the first `bytes_max` bytes, the maximum string length.
    pub(super) fn check_writable(self, bytes_max: usize) -> Result<Self, BadArgument> {
        if self.bytes().end > bytes_max { Err(BadArgument::BitLimit(bytes_max)) } else { Ok(self) }
    }

    /// The range of bytes that the field overlaps.
    pub(super) fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    pub(super) fn read(self, string: &[u8]) -> i64 {
        self.wrap((self.window(string) >> self.shift()) as i128)
    }

    /// The 16 bytes of `string` from the start of [`Self::bytes`], with the field set to `number`.
    pub(super) fn bytes_with(self, string: &[u8], number: i64) -> [u8; 16] {
        let mask = ((1 << self.bits) - 1) << self.shift();
        (self.window(string) & !mask | (number as u128) << self.shift() & mask).to_be_bytes()
    }

    /// Interprets the argument of SET. As in Redis, an unsigned field takes a negative number as a
    /// very large one.
    pub(super) fn interpret_set_value(self, number: i64) -> i128 {
        if self.is_signed { number.into() } else { number.cast_unsigned().into() }
    }

    /// The value to store for `number`; `None` if it overflows under OVERFLOW FAIL.
    pub(super) fn apply_overflow(self, number: i128, overflow: Overflow) -> Option<i64> {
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
    fn shift(self) -> usize {
        128 - self.offset % 8 - self.bits
    }
}
