//! Monotonic time and wall-clock time. Sans-IO code is passed both, and only the node's driver
//! reads the clocks.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A point in a node's monotonic time, in microseconds since an arbitrary start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Moment(pub u64);

impl Moment {
    /// Later than every other.
    pub const NEVER: Self = Self(u64::MAX);

    /// Time passed since `earlier`; zero if that is not earlier.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(by.as_micros()).unwrap_or(u64::MAX)))
    }
}

/// Wall-clock time in milliseconds since 1970, the unit of key expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct UnixMillis(pub u64);

impl UnixMillis {
    /// What `import --follow` adds to expiry times until its cut-over. Such *deferred* times lie in
    /// the years 5455 to 8941. That range avoids the usual ways to write "never", such as a power
    /// of ten or the year 9999.
    pub const DEFERRAL: u64 = 110_000_000_000_000;

    /// Whether this expiry time includes [`Self::DEFERRAL`].
    pub fn is_deferred(self) -> bool {
        (Self::DEFERRAL..2 * Self::DEFERRAL).contains(&self.0)
    }
}

/// Both kinds of time, read together.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Now {
    /// Monotonic time.
    pub moment: Moment,
    /// Wall time.
    pub wall: UnixMillis,
}
