//! Formats a double with the fewest digits that round-trip, as Redis 7.2 does in replies and where
//! a script passes a number to a command.

use std::fmt::{self, Write as _};
use std::ops::Deref;

/// Integers up to this value are written with all their digits.
const INTEGER_WITHOUT_EXPONENT_MAX: u64 = 1 << 62;

/// The shortest decimal text of a double that round-trips, in an inline buffer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shortest {
    bytes: [u8; Self::BYTES_MAX],
    len: usize,
}

impl Shortest {
    /// The length of the longest text of a double: a sign, 17 digits and 7 zeros.
    pub const BYTES_MAX: usize = 25;

    /// Formats `number`.
    pub fn of(number: f64) -> Self {
        let mut text = Self::default();
        let written = text.write_number(number);
        debug_assert!(written.is_ok(), "the buffer is too short for {number}");
        text
    }

    fn write_number(&mut self, number: f64) -> fmt::Result {
        let exact = Some(number as i64).filter(|integer| *integer as f64 - number == 0.0);
        match exact
            .filter(|integer| (1..=INTEGER_WITHOUT_EXPONENT_MAX).contains(&integer.unsigned_abs()))
        {
            Some(integer) => self.write_str(itoa::Buffer::new().format(integer)),
            None if number.is_nan() => self.write_str("nan"),
            // Fast path: numbers of ordinary size need no exponent, however many digits they have.
            None if (1e-3..1e4).contains(&number.abs()) => write!(self, "{number}"),
            None => self.write_plain_or_scientific(number),
        }
    }

    /// Writes plain digits if the last significant digit stands for 1e-6 to 1e7, else scientific
    /// notation.
    fn write_plain_or_scientific(&mut self, number: f64) -> fmt::Result {
        let mut scientific = Self::default();
        write!(scientific, "{number:e}")?;
        let scientific = str::from_utf8(&scientific).unwrap_or_default();
        let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
        let exponent: i32 = exponent.parse().unwrap_or_default();
        let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
        let power_of_last_digit = exponent + 1 - digits;
        if (-6..=7).contains(&power_of_last_digit) {
            write!(self, "{number}")
        } else {
            write!(self, "{mantissa}e{exponent:+}")
        }
    }
}

impl fmt::Write for Shortest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let unused = self.bytes.get_mut(self.len..self.len + text.len()).ok_or(fmt::Error)?;
        unused.copy_from_slice(text.as_bytes());
        self.len += text.len();
        Ok(())
    }
}

impl Deref for Shortest {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_those_of_redis() {
        let texts = "0 -0 1 -17 0.1 0.30000000000000004 inf -inf nan 1000000000000000000 1e+19 \
                     4611686018427387904 9223372036854776000 0.000001 1e-7 1.234e-4 0.0012345678 \
                     1700000000.123456 1.7000000001234567e+9 1.7976931348623157e+308 5e-324";
        for text in texts.split(' ') {
            assert_eq!(str::from_utf8(&Shortest::of(text.parse().unwrap())), Ok(text));
        }
    }

    #[test]
    fn doubles_of_every_size_round_trip() {
        let numbers = (0..u64::MAX).step_by(0x0000_9e37_79b9_7f4b).map(f64::from_bits);
        for number in numbers.filter(|number| !number.is_nan()) {
            assert_eq!(str::from_utf8(&Shortest::of(number)).unwrap().parse(), Ok(number));
        }
    }
}
