//! Software emulation of x87's 80-bit `long double`, which Redis uses for INCRBYFLOAT: a 64-bit
//! mantissa, rounded to nearest, ties to even. It uses only integer arithmetic, so that every
//! machine gets the results that clients know from Redis.

use std::cmp::Ordering;

use natural::BigUint;

/// Limit on the length of a number's text, in bytes (source: redis `MAX_LONG_DOUBLE_CHARS`).
const TEXT_BYTES_MAX: usize = 5 * 1024;

/// The exponent of the highest bit of the largest number.
const EXPONENT_MAX: i32 = 16_383;

/// The lowest exponent that parsing accepts for a number's highest bit: that of the smallest
/// subnormal, minus one, since such numbers still round up to it.
const EXPONENT_MIN: i32 = -16_446;

/// The number of digits written after the decimal point.
const FRACTION_DIGITS: u32 = 17;

/// A number, or infinity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LongDouble {
    Infinite,
    /// `mantissa * 2^exponent`; the highest bit of the mantissa is set, except for zero.
    Finite {
        negative: bool,
        mantissa: u64,
        exponent: i32,
    },
}

impl LongDouble {
    pub(super) const ZERO: Self = Self::Finite { negative: false, mantissa: 0, exponent: 0 };
    pub(super) const MAX: Self =
        Self::Finite { negative: false, mantissa: u64::MAX, exponent: EXPONENT_MAX - 63 };

    /// Parses `-1.5e3`, hexadecimal `0x1.8p3`, or `inf`, rounding to nearest. `None` if `text` is
    /// not a number or is out of range.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        if text.len() >= TEXT_BYTES_MAX {
            return None;
        }
        let (negative, unsigned) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        if [&b"inf"[..], b"infinity"].iter().any(|name| unsigned.eq_ignore_ascii_case(name)) {
            return Some(Self::Infinite);
        }
        let number = match unsigned {
            [b'0', b'x' | b'X', digits @ ..] => Self::parse_hexadecimal(negative, digits),
            _ => Self::parse_decimal(negative, unsigned),
        };
        match number {
            Some(Self::Finite { exponent, .. }) if exponent + 63 < EXPONENT_MIN => None,
            number => number,
        }
    }

    fn parse_decimal(negative: bool, text: &[u8]) -> Option<Self> {
        let NumberText { digits, fraction_digit_count, exponent: power } =
            NumberText::of(text, b'e', u8::is_ascii_digit)?;
        let exponent = power - fraction_digit_count;
        let significant = digits.iter().position(|digit| *digit != b'0');
        let Some(start) = significant else { return Some(Self::ZERO) };
        let digits = &digits[start..];
        // Reject numbers far out of range before the big-integer arithmetic, which would be slow.
        let magnitude = exponent + digits.len() as i64;
        if !(-5_000..=5_000).contains(&magnitude) {
            return None;
        }
        let (mut numerator, mut denominator) =
            (BigUint::from_decimal(digits), BigUint::from_decimal(b"1"));
        let scaled = if exponent < 0 { &mut denominator } else { &mut numerator };
        scaled.multiply_by_power_of_ten(exponent.unsigned_abs());
        let (quotient, sticky, exponent) = numerator.divide(denominator);
        Self::rounded(negative, quotient, sticky, exponent)
    }

    /// Parses `1.8p3`, where the exponent is a power of two, written in decimal.
    fn parse_hexadecimal(negative: bool, text: &[u8]) -> Option<Self> {
        let NumberText { digits, fraction_digit_count, exponent: power } =
            NumberText::of(text, b'p', u8::is_ascii_hexdigit)?;
        let (mut magnitude, mut sticky, mut dropped) = (0_u128, false, 0);
        for digit in digits {
            let value = char::from(digit).to_digit(16)?;
            if magnitude >> 120 == 0 {
                magnitude = magnitude << 4 | u128::from(value);
            } else {
                (sticky, dropped) = (sticky || value > 0, dropped + 1);
            }
        }
        let exponent = power + 4 * (dropped - fraction_digit_count);
        Self::rounded(negative, magnitude, sticky, exponent as i32)
    }

    /// The sum, rounded to nearest; `None` if it is infinite or NaN.
    pub(super) fn add(self, other: Self) -> Option<Self> {
        let (
            Self::Finite { negative: n1, mantissa: m1, exponent: e1 },
            Self::Finite { negative: n2, mantissa: m2, exponent: e2 },
        ) = (self, other)
        else {
            return None;
        };
        if m1 == 0 || m2 == 0 {
            return Some(if m1 == 0 { other } else { self });
        }
        if (e1, m1) < (e2, m2) {
            return other.add(self);
        }
        // Keep 63 guard bits below the larger operand. Bits shifted out of those only break ties.
        let (larger, aligned) = (u128::from(m1) << 63, u128::from(m2) << 63);
        let smaller = aligned.checked_shr(e1.abs_diff(e2)).unwrap_or(0);
        let sticky = smaller.checked_shl(e1.abs_diff(e2)) != Some(aligned);
        let sum = if n1 == n2 { larger + smaller } else { larger - smaller - u128::from(sticky) };
        Self::rounded(n1, sum, sticky, e1 - 63)
    }

    pub(super) const fn negated(mut self) -> Self {
        if let Self::Finite { negative, mantissa: 1.., .. } = &mut self {
            *negative = !*negative;
        }
        self
    }

    /// An integer that orders finite numbers by value.
    pub(super) fn sort_key(self) -> i128 {
        let Self::Finite { negative, mantissa: mantissa @ 1.., exponent } = self else { return 0 };
        let magnitude = i128::from(exponent.abs_diff(i32::MIN)) << 64 | i128::from(mantissa);
        if negative { -magnitude } else { magnitude }
    }

    /// Formats with 17 digits after the decimal point, then trims trailing zeros.
    pub(super) fn to_decimal(self) -> String {
        let Self::Finite { negative, mantissa, exponent } = self else { return "inf".to_owned() };
        let sign = if negative { "-" } else { "" };
        let Some(shift) = exponent.checked_neg().filter(|shift| *shift > 0) else {
            let mut integer = BigUint::from_u64(mantissa);
            integer.shift_left(exponent.unsigned_abs() as usize);
            return format!("{sign}{}", integer.into_decimal());
        };
        let (integer, fraction) = to_integer_and_fraction(mantissa, shift.unsigned_abs());
        let text = format!("{sign}{integer}.{fraction:017}");
        match text.trim_end_matches('0').trim_end_matches('.') {
            "-0" => "0".to_owned(),
            trimmed => trimmed.to_owned(),
        }
    }

    /// Rounds `magnitude * 2^exponent` to a 64-bit mantissa. `sticky` means that nonzero bits below
    /// `magnitude` were dropped. `None` if the result overflows.
    fn rounded(negative: bool, magnitude: u128, sticky: bool, exponent: i32) -> Option<Self> {
        if magnitude == 0 {
            return Some(Self::ZERO);
        }
        let top = magnitude << magnitude.leading_zeros();
        let exponent = exponent - magnitude.leading_zeros() as i32 + 64;
        let (mantissa, dropped) = ((top >> 64) as u64, top as u64);
        let up = match dropped.cmp(&(1 << 63)) {
            Ordering::Less => false,
            Ordering::Equal => sticky || mantissa & 1 == 1,
            Ordering::Greater => true,
        };
        let (mantissa, exponent) = match mantissa.checked_add(u64::from(up)) {
            Some(mantissa) => (mantissa, exponent),
            None => (1 << 63, exponent + 1),
        };
        (exponent + 63 <= EXPONENT_MAX).then_some(Self::Finite { negative, mantissa, exponent })
    }
}

/// Rounds `mantissa / 2^shift` to an integer part and 17 fractional digits.
fn to_integer_and_fraction(mantissa: u64, shift: u32) -> (u128, u128) {
    const FRACTION_SCALE: u128 = 10_u128.pow(FRACTION_DIGITS);
    // Below 2^-64, all 17 digits are zero.
    if shift > 127 {
        return (0, 0);
    }
    let integer = u128::from(mantissa) >> shift;
    let scaled = (u128::from(mantissa) - (integer << shift)) * FRACTION_SCALE;
    let (fraction, rest) = (scaled >> shift, scaled & ((1 << shift) - 1));
    let up = match rest.cmp(&(1 << (shift - 1))) {
        Ordering::Less => false,
        Ordering::Equal => fraction & 1 == 1,
        Ordering::Greater => true,
    };
    let fraction = fraction + u128::from(up);
    (integer + fraction / FRACTION_SCALE, fraction % FRACTION_SCALE)
}

/// The text of a number, split into digits and exponent.
struct NumberText {
    /// The ASCII digits before and after the radix point, without the point.
    digits: Vec<u8>,
    fraction_digit_count: i64,
    /// The exponent, which follows `e` or `p`.
    exponent: i64,
}

impl NumberText {
    /// Splits `text` at the radix point and at the exponent letter `mark`; `None` if malformed.
    fn of(text: &[u8], mark: u8, is_digit: fn(&u8) -> bool) -> Option<Self> {
        let marked = text.iter().position(|byte| byte.eq_ignore_ascii_case(&mark));
        let (number, exponent) = match marked {
            Some(at) => (&text[..at], parse_exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let point = number.iter().position(|byte| *byte == b'.').unwrap_or(number.len());
        let (integer, fraction) = (&number[..point], number.get(point + 1..).unwrap_or_default());
        let digits = [integer, fraction].concat();
        let well_formed = !digits.is_empty() && digits.iter().all(is_digit);
        well_formed.then_some(Self {
            digits,
            fraction_digit_count: fraction.len() as i64,
            exponent,
        })
    }
}

/// Parses a signed decimal exponent, whose magnitude saturates at one million.
fn parse_exponent(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] => (1, digits),
        _ => (1, text),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    // Saturate: all larger exponents are out of range anyway.
    let add = |sum: i64, digit: &u8| (sum * 10 + i64::from(digit - b'0')).min(1_000_000);
    Some(sign * digits.iter().fold(0, add))
}

/// Arbitrary-precision unsigned integers, with just the operations that decimal conversion needs.
mod natural {
    use std::cmp::Ordering;

    /// Ten to the power of `CHUNK_DIGITS`: decimal text is converted nine digits at a time.
    const DECIMAL_CHUNK_BASE: u32 = 1_000_000_000;
    const CHUNK_DIGITS: usize = 9;

    /// 32-bit limbs, least significant first. The most significant limb is not zero.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(super) struct BigUint(Vec<u32>);

    impl BigUint {
        pub(super) fn from_u64(value: u64) -> Self {
            Self(vec![value as u32, (value >> 32) as u32]).without_leading_zero_limbs()
        }

        /// Parses `digits`, which must contain only ASCII decimal digits.
        pub(super) fn from_decimal(digits: &[u8]) -> Self {
            let mut number = Self(Vec::new());
            for chunk in digits.chunks(CHUNK_DIGITS) {
                let value = chunk.iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
                number.multiply_add(10_u32.pow(chunk.len() as u32), value);
            }
            number
        }

        pub(super) fn into_decimal(mut self) -> String {
            let mut chunks = Vec::new();
            while !self.0.is_empty() {
                chunks.push(self.divide_small(DECIMAL_CHUNK_BASE));
            }
            let highest = chunks.pop().unwrap_or(0).to_string();
            let others = chunks.iter().rev().map(|chunk| format!("{chunk:09}"));
            std::iter::once(highest).chain(others).collect()
        }

        /// Multiplies by ten to the power of `by`.
        pub(super) fn multiply_by_power_of_ten(&mut self, by: u64) {
            for _ in 0..by / CHUNK_DIGITS as u64 {
                self.multiply_add(DECIMAL_CHUNK_BASE, 0);
            }
            self.multiply_add(10_u32.pow((by % CHUNK_DIGITS as u64) as u32), 0);
        }

        pub(super) fn shift_left(&mut self, bits: usize) {
            self.multiply_add(1 << (bits % 32), 0);
            self.0.splice(0..0, std::iter::repeat_n(0, bits / 32));
        }

        /// Divides two nonzero numbers. Returns at least the top 66 bits of the quotient, whether
        /// there is a remainder, and the exponent `e` such that the quotient is about `bits * 2^e`.
        pub(super) fn divide(mut self, mut by: Self) -> (u128, bool, i32) {
            const QUOTIENT_BITS: i32 = 67;
            // Scale so that the dividend is `QUOTIENT_BITS` bits longer than the divisor.
            let shift = QUOTIENT_BITS - (self.bit_length() as i32 - by.bit_length() as i32);
            if shift >= 0 {
                self.shift_left(shift as usize);
            } else {
                by.shift_left(shift.unsigned_abs() as usize);
            }
            by.shift_left(QUOTIENT_BITS as usize);
            let mut quotient = 0;
            for _ in 0..=QUOTIENT_BITS {
                quotient <<= 1;
                if self.compare(&by) != Ordering::Less {
                    self.subtract(&by);
                    quotient |= 1;
                }
                self.shift_left(1);
            }
            (quotient, !self.0.is_empty(), -shift)
        }

        fn bit_length(&self) -> usize {
            let last = self.0.last().map_or(0, |limb| limb.leading_zeros() as usize);
            self.0.len() * 32 - last
        }

        fn multiply_add(&mut self, factor: u32, summand: u32) {
            let mut carry = u64::from(summand);
            for limb in &mut self.0 {
                carry += u64::from(*limb) * u64::from(factor);
                *limb = carry as u32;
                carry >>= 32;
            }
            if carry > 0 {
                self.0.push(carry as u32);
            }
        }

        /// Divides in place and returns the remainder.
        fn divide_small(&mut self, by: u32) -> u32 {
            let mut rest = 0;
            for limb in self.0.iter_mut().rev() {
                rest = rest << 32 | u64::from(*limb);
                *limb = (rest / u64::from(by)) as u32;
                rest %= u64::from(by);
            }
            self.trim_leading_zero_limbs();
            rest as u32
        }

        fn compare(&self, other: &Self) -> Ordering {
            let lengths = self.0.len().cmp(&other.0.len());
            lengths.then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
        }

        /// Subtracts `other`, which must not be larger.
        fn subtract(&mut self, other: &Self) {
            let mut borrow = false;
            let others = other.0.iter().copied().chain(std::iter::repeat(0));
            for (limb, other) in self.0.iter_mut().zip(others) {
                let (less, first) = limb.overflowing_sub(other);
                let (less, second) = less.overflowing_sub(u32::from(borrow));
                (*limb, borrow) = (less, first || second);
            }
            self.trim_leading_zero_limbs();
        }

        fn trim_leading_zero_limbs(&mut self) {
            while self.0.last() == Some(&0) {
                self.0.pop();
            }
        }

        fn without_leading_zero_limbs(mut self) -> Self {
            self.trim_leading_zero_limbs();
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sum(a: &str, b: &str) -> Option<String> {
        let parse = |text: &str| LongDouble::parse(text.as_bytes());
        Some(parse(a)?.add(parse(b)?)?.to_decimal())
    }

    /// The expected values are replies of Redis 7.0 on x86-64.
    #[test]
    fn sums_are_those_of_redis() {
        for (a, b, expected) in [
            ("10.5", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("0.1", "0.2", "0.3"),
            ("3", "1.23456789012345678901", "4.23456789012345679"),
            ("1e18", "0.5", "1000000000000000000.5"),
            ("-1e-20", "0", "0"),
            ("1", "-1", "0"),
            ("+1.", ".5", "1.5"),
            ("0x10", "0", "16"),
            ("-0X1.8p+3", "0xap-2", "-9.5"),
            ("0x.8", "0x123456789abcdef0f", "20988295479420645136"),
        ] {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
    }

    #[test]
    fn text_that_is_not_a_number_is_refused() {
        for text in [
            "",
            " 1",
            "1 ",
            "1e",
            "e1",
            ".",
            "-",
            "nan",
            "1.2.3",
            "0x",
            "1e5000",
            "1e-5000",
            "0x1p",
            "0x1g",
            "0xp1",
            "0x1p16384",
            "x1",
            "1p1",
        ] {
            assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(sum("inf", "1"), None);
        assert_eq!(sum("1e4932", "1e4932"), None);
        assert_eq!(LongDouble::parse(&[b'1'; TEXT_BYTES_MAX]), None);
    }

    proptest! {
        /// Every f64 is exactly representable as a long double, so it must round-trip.
        #[test]
        fn every_double_round_trips(bits: u64) {
            let double = f64::from_bits(bits);
            prop_assume!(double.is_finite());
            // Only 17 digits after the decimal point are written.
            prop_assume!(double.abs() >= 1.0);
            // Print all digits: the shortest form of this f64 may lie halfway to the next f64.
            let read = LongDouble::parse(format!("{double:.52}").as_bytes());
            let read = read.map(LongDouble::to_decimal);
            prop_assert_eq!(read.unwrap().parse().map(f64::to_bits), Ok(bits));
        }

        #[test]
        fn integers_of_63_bits_are_added_exactly(
            a in -(1_i64 << 62)..1 << 62,
            b in -(1_i64 << 62)..1 << 62,
        ) {
            prop_assert_eq!(sum(&a.to_string(), &b.to_string()), Some((a + b).to_string()));
        }

        #[test]
        fn any_bytes_are_read_or_refused(text: Vec<u8>) {
            let _ = LongDouble::parse(&text);
        }
    }
}
