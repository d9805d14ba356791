//! Parsing and formatting of byte sizes such as `512m`.

use std::fmt;
use std::str::FromStr;

/// A number of bytes, written plainly or with a suffix: `k`, `m`, `g` or `t`, powers of 1024, also
/// written as `gb`, `Gi` or `GiB`. With a suffix it may have a fraction, which is rounded down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteCount(pub u64);

/// Why a string is not a valid [`ByteCount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadByteCount {
    /// It is not a number, or has an unknown suffix.
    #[error("write a number of bytes, such as 1048576, 512m or 4g")]
    Malformed,
    /// It is 2^64 or more.
    #[error("the size does not fit in 64 bits: write a smaller one, such as 4g")]
    TooMany,
}

impl FromStr for ByteCount {
    type Err = BadByteCount;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.trim_end_matches(|last: char| !last.is_ascii_digit());
        let shift = match text[number.len()..].trim_start().to_ascii_lowercase().as_bytes() {
            [] => 0,
            [unit] | [unit, b'b' | b'i'] | [unit, b'i', b'b'] => match unit {
                b'k' => 10,
                b'm' => 20,
                b'g' => 30,
                b't' => 40,
                _ => return Err(BadByteCount::Malformed),
            },
            _ => return Err(BadByteCount::Malformed),
        };
        let (whole, fraction) =
            number.split_once('.').filter(|_| shift > 0).unwrap_or((number, "0"));
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) {
            return Err(BadByteCount::Malformed);
        }
        // Less than one unit, so adding it cannot overflow.
        let digits = fraction.bytes().rev().map(|digit| u64::from(digit - b'0'));
        let part = digits.fold(0, |rest, digit| ((digit << shift) + rest) / 10);
        let bytes = whole.parse::<u64>().ok().and_then(|count| count.checked_mul(1 << shift));
        bytes.map(|bytes| Self(bytes + part)).ok_or(BadByteCount::TooMany)
    }
}

/// Uses the largest suffix, up to `g`, that loses no precision.
impl fmt::Display for ByteCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |shift: u32| self.0 > 0 && self.0.trailing_zeros() >= shift;
        match self.0 {
            bytes if fits(30) => write!(f, "{}g", bytes >> 30),
            bytes if fits(20) => write!(f, "{}m", bytes >> 20),
            bytes if fits(10) => write!(f, "{}k", bytes >> 10),
            bytes => write!(f, "{bytes}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_take_suffixes_and_come_back_as_written() {
        for (text, bytes) in
            [("0", 0), ("1023", 1023), ("1k", 1024), ("512M", 512 << 20), ("4g", 4 << 30)]
        {
            let count: ByteCount = text.parse().unwrap();
            assert_eq!(count.0, bytes);
            assert_eq!(count.to_string(), text.to_lowercase());
        }
    }

    #[test]
    fn byte_counts_may_be_written_as_redis_writes_them() {
        for (text, bytes) in [("10kb", 10 << 10), ("512MB", 512 << 20), ("4Gb", 4 << 30)] {
            assert_eq!(text.parse(), Ok(ByteCount(bytes)), "{text}");
        }
    }

    #[test]
    fn byte_counts_may_be_written_as_status_and_kubernetes_write_them() {
        for (text, bytes) in [
            ("4GiB", 4 << 30),
            ("4Gi", 4 << 30),
            ("1.5g", 3 << 29),
            ("31.25 MiB", 125 << 18),
            ("0.1k", 102),
            ("2t", 2 << 40),
        ] {
            assert_eq!(text.parse(), Ok(ByteCount(bytes)), "{text}");
        }
    }

    #[test]
    fn invalid_byte_counts_are_refused() {
        for text in [
            "",
            "k",
            "kb",
            "-1",
            "+1",
            "1.5",
            ".5g",
            "1.g",
            "1,5g",
            "1.2.3g",
            "10b",
            "10mbi",
            "10m\u{e4}",
            "1k1",
            "99999999999999999999",
            "17179869184g",
        ] {
            assert!(text.parse::<ByteCount>().is_err(), "{text}");
        }
    }
}
