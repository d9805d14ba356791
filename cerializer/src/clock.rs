//! Clocks: a shared coarse clock for timeouts, a precise monotonic clock, and the wall clock for
//! expiry.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How often the coarse clock is updated, which is the precision of timeouts.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// A coarse clock that is almost free to read. A periodic task calls [`Clock::tick`].
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    millis: Rc<Cell<u64>>,
}

impl Clock {
    /// A clock set to the current time.
    pub(crate) fn start() -> Self {
        Self {
            millis: Rc::new(Cell::new(read_system_clock(ClockId::Monotonic).as_millis() as u64)),
        }
    }

    /// Updates the reading.
    pub(crate) fn tick(&self) {
        self.millis.set(read_system_clock(ClockId::Monotonic).as_millis() as u64);
    }

    /// Monotonic milliseconds, as of the last tick.
    pub(crate) fn millis(&self) -> u64 {
        self.millis.get()
    }

    /// Whether `limit` has passed since the reading `from`.
    pub(crate) fn passed(&self, from: u64, limit: Duration) -> bool {
        u128::from(self.millis().saturating_sub(from)) >= limit.as_millis()
    }
}

/// The precise monotonic time, for measuring durations.
pub(crate) fn stopwatch() -> Duration {
    read_system_clock(ClockId::Monotonic)
}

/// Milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    read_system_clock(ClockId::Realtime).as_millis() as u64
}

fn read_system_clock(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec as u32)
}
