//! The settings that a [`Keyspace`](crate::keyspace::Keyspace) passes on to the commands that
//! create Bloom filters.

use std::fmt;
use std::str::FromStr;

/// The parameters of a new Bloom filter, unless its command gives others.
#[derive(Clone, Copy, Debug)]
pub struct BloomDefaults {
    /// `bf-error-rate`.
    pub error_rate: ErrorRate,
    /// `bf-initial-size`: the capacity of the first layer.
    pub capacity: u64,
    /// `bf-expansion-factor`; 0 for filters that do not grow.
    pub expansion: u32,
}

impl BloomDefaults {
    /// The values of an unconfigured Redis or Piccolo.
    pub const STANDARD: Self = Self { error_rate: ErrorRate(0.01), capacity: 100, expansion: 2 };
}

/// A valid share of false positives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ErrorRate(f64);

/// The rate is never NaN.
impl Eq for ErrorRate {}

impl ErrorRate {
    /// A higher rate is lowered to this (source: redis).
    const MAX: f64 = 0.25;

    /// `None` unless `rate` is above 0 and below 1.
    pub fn new(rate: f64) -> Option<Self> {
        (rate > 0.0 && rate < 1.0).then_some(Self(rate.min(Self::MAX)))
    }
}

impl From<ErrorRate> for f64 {
    fn from(rate: ErrorRate) -> Self {
        rate.0
    }
}

impl FromStr for ErrorRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rate = text.parse().ok().and_then(Self::new);
        rate.ok_or("argument must be above 0 and below 1, such as 0.01")
    }
}

impl fmt::Display for ErrorRate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without an exponent, a rate could have over 300 digits.
        if self.0 < 1e-6 { write!(formatter, "{:e}", self.0) } else { self.0.fmt(formatter) }
    }
}
