//! Numbers: their normalized text, and their exact comparison.

use std::cmp::Ordering;

/// A JSON number. Numbers are compared by their exact values, so `1` equals `1.0`.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    /// Written without a fraction or an exponent.
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    /// Any other number, including an integer beyond 64 bits.
    Float(f64),
}

impl Number {
    /// The nearest float.
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Unsigned(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    /// `None` if `integer` fits neither 64 signed nor 64 unsigned bits.
    pub fn from_integer(integer: i128) -> Option<Self> {
        let signed = integer.try_into().map(Self::Integer);
        signed.or_else(|_| integer.try_into().map(Self::Unsigned)).ok()
    }

    /// `None` for a float.
    pub fn as_integer(self) -> Option<i128> {
        (!matches!(self, Self::Float(_))).then(|| self.truncated())
    }

    /// Appends the fewest digits that parse to the same number; `null` if it is not finite.
    #[inline]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Integer(it) => out.extend_from_slice(itoa::Buffer::new().format(it).as_bytes()),
            Self::Unsigned(it) => out.extend_from_slice(itoa::Buffer::new().format(it).as_bytes()),
            Self::Float(float) => write_float(float, out),
        }
    }

    pub(crate) fn from_normalized(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let integer = text.parse().map(Self::Integer).or_else(|_| text.parse().map(Self::Unsigned));
        integer.or_else(|_| text.parse().map(Self::Float)).ok()
    }

    fn truncated(self) -> i128 {
        match self {
            Self::Integer(integer) => integer.into(),
            Self::Unsigned(integer) => integer.into(),
            Self::Float(float) => float as i128,
        }
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        // Rounding never reverses the order, but it makes large integers equal.
        let rounded = self.to_f64().partial_cmp(&other.to_f64())?;
        Some(rounded.then_with(|| self.truncated().cmp(&other.truncated())))
    }
}

fn write_float(float: f64, out: &mut Vec<u8>) {
    let start = out.len();
    serde_json::to_writer(&mut *out, &float).expect("writing to memory cannot fail");
    // Redis writes `1e16`, and serde_json `1e+16`.
    if float.abs() >= 1e16
        && let Some(at) = memchr::memrchr(b'+', &out[start..])
    {
        out.remove(start + at);
    }
}
