//! Numbers of bytes as people write them.

use std::fmt;
use std::str::FromStr;

/// A number of bytes, written plainly or with a suffix: `k`, `m` or `g` of 1024 each, with a `b`
/// behind it or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteCount(pub u64);

/// Why a text is no [`ByteCount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadByteCount {
    /// It is no number, or has another suffix.
    #[error("write a number of bytes, such as 1048576, 512m or 4g")]
    Malformed,
    /// It says 2^64 or more.
    #[error("that many bytes do not fit 64 bits: write fewer, such as 4g")]
    TooMany,
}

impl FromStr for ByteCount {
    type Err = BadByteCount;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.trim_end_matches(|last: char| !last.is_ascii_digit());
        let shift = match text[digits.len()..].to_ascii_lowercase().as_str() {
            "" => 0,
            "k" | "kb" => 10,
            "m" | "mb" => 20,
            "g" | "gb" => 30,
            _ => return Err(BadByteCount::Malformed),
        };
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(BadByteCount::Malformed);
        }
        let bytes = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(1 << shift));
        bytes.map(Self).ok_or(BadByteCount::TooMany)
    }
}

/// With the largest suffix that loses nothing.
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
    fn what_is_no_byte_count_is_refused() {
        for text in [
            "",
            "k",
            "kb",
            "-1",
            "+1",
            "1.5g",
            "10 mb",
            "10b",
            "10mib",
            "10m\u{e4}",
            "1k1",
            "99999999999999999999",
            "17179869184g",
        ] {
            assert!(text.parse::<ByteCount>().is_err(), "{text}");
        }
    }
}
