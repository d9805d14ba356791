//! An integer of any width, at any bit of a string.

use std::ops::Range;

use crate::command::bad_argument::BadArgument;
use crate::command::collections::arguments::natural;

/// Offsets from this on are errors in Redis. Below it a read behind the string finds zeros.
const OFFSET_END: usize = 1 << 32;

/// Where such an integer lies, and how it is read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    offset: usize,
    bits: usize,
    is_signed: bool,
}

/// What becomes of a number that a field cannot hold.
#[derive(Clone, Copy, Debug)]
pub(super) enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Field {
    /// A single bit.
    pub(super) fn bit(offset: &[u8]) -> Result<Self, BadArgument> {
        Self::new(natural(offset), 1, false)
    }

    /// A type such as `i5` or `u8`, and an offset in bits or, behind `#`, in fields.
    pub(super) fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, BadArgument> {
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, natural(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (true, bits),
            Some((b'u', Some(bits @ 1..=63))) => (false, bits),
            _ => return Err(BadArgument::BitFieldType),
        };
        let (offset, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |index| (index, bits));
        Self::new(natural(offset).and_then(|offset| offset.checked_mul(unit)), bits, is_signed)
    }

    fn new(offset: Option<usize>, bits: usize, is_signed: bool) -> Result<Self, BadArgument> {
        let offset = offset.filter(|offset| *offset < OFFSET_END);
        Ok(Self { offset: offset.ok_or(BadArgument::BitOffset)?, bits, is_signed })
    }

    /// Itself, if it can be written in a string that may have so many bytes.
    pub(super) fn writable(self, bytes_max: usize) -> Result<Self, BadArgument> {
        if self.bytes().end > bytes_max { Err(BadArgument::BitLimit(bytes_max)) } else { Ok(self) }
    }

    /// The bytes that it touches.
    pub(super) fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    pub(super) fn read(self, string: &[u8]) -> i64 {
        self.wrapped((self.window(string) >> self.shift()) as i128)
    }

    /// The string from the first of [`Self::bytes`] on, with this number in the field.
    pub(super) fn written(self, string: &[u8], number: i64) -> [u8; 16] {
        let mask = ((1 << self.bits) - 1) << self.shift();
        (self.window(string) & !mask | (number as u128) << self.shift() & mask).to_be_bytes()
    }

    /// What SET means by a number: as in Redis, a negative one is very large without a sign.
    pub(super) fn meant(self, number: i64) -> i128 {
        if self.is_signed { number.into() } else { number.cast_unsigned().into() }
    }

    /// What it holds for a number, if anything.
    pub(super) fn fitted(self, number: i128, overflow: Overflow) -> Option<i64> {
        let nearest = number.clamp(self.least(), self.least() + (1 << self.bits) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrapped(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    fn least(self) -> i128 {
        if self.is_signed { -1 << (self.bits - 1) } else { 0 }
    }

    fn wrapped(self, number: i128) -> i64 {
        ((number - self.least()).rem_euclid(1 << self.bits) + self.least()) as i64
    }

    /// Sixteen bytes from its first on, with zeros behind the end of the string.
    fn window(self, string: &[u8]) -> u128 {
        let byte = |at| string.get(self.offset / 8 + at).copied().unwrap_or(0);
        u128::from_be_bytes(std::array::from_fn(byte))
    }

    /// Bits of that window behind the field.
    fn shift(self) -> usize {
        128 - self.offset % 8 - self.bits
    }
}
