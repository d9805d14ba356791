//! The clock of TIME.
//!
//! Applications use its microseconds as unique names, as in a sliding-window rate limiter, so a
//! shard never returns the same value twice in a row.

use std::cell::Cell;
use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_schema::time::UnixMillis;

/// Microseconds by which the wall clock may go back without TIME following it.
const IGNORED_CLOCK_REWIND_MICROS_MAX: u64 = 1_000_000;
/// How often the clock is read at most while waiting for the next microsecond.
const CLOCK_READS_MAX: usize = 64;

/// Returns strictly increasing microseconds since 1970, unless the wall clock is set back.
#[derive(Debug, Default)]
pub struct TimeSource {
    /// Reads the wall clock. Without it, microseconds are counted from the time of the turn.
    pub clock: Option<fn() -> Duration>,
    last_reply_micros: Cell<u64>,
    /// The earliest millisecond in which the next value can lie.
    next_millis_min: Cell<UnixMillis>,
}

impl TimeSource {
    /// Replies to TIME. `now` is the time that adjacent commands use for expiry and stream ids.
    pub fn write(&self, now: UnixMillis, reply: &mut Reply<'_>) {
        reply.time_micros(self.next_unix_micros(now));
    }

    /// The time since 1970 by the wall clock, or without one `now`. It may repeat.
    pub fn since_epoch(&self, now: UnixMillis) -> Duration {
        self.clock.map_or(Duration::from_millis(now.0), |clock| clock())
    }

    /// The time that later commands should use to agree with TIME; zero if TIME was not called
    /// since the previous call of this method.
    pub(crate) fn take_time_lower_bound(&self) -> UnixMillis {
        self.next_millis_min.take()
    }

    /// The next value of TIME: above the previous one unless the clock went back by over a second,
    /// and within the millisecond `now` if possible. Also sets `next_millis_min`.
    pub(crate) fn next_unix_micros(&self, UnixMillis(now): UnixMillis) -> u64 {
        let last = self.last_reply_micros.get();
        let real = self.clock.map_or(now * 1000, |clock| read_clock_after(clock, last));
        let lowest_allowed =
            if last > real + IGNORED_CLOCK_REWIND_MICROS_MAX { 0 } else { last + 1 };
        // Stay in the millisecond of `now` if possible: a script's XADD must not precede its TIME.
        let end = now * 1000 + 999;
        let time = if lowest_allowed <= end { real.min(end) } else { real }.max(lowest_allowed);
        self.last_reply_micros.set(time);
        self.next_millis_min.set(UnixMillis(real.max(time + 1) / 1000));
        time
    }
}

/// Waits out the microsecond `last`, so that a fast pipeline cannot push TIME ahead of the clock.
fn read_clock_after(clock: fn() -> Duration, last: u64) -> u64 {
    let mut readings = std::iter::repeat_with(|| clock().as_micros() as u64).take(CLOCK_READS_MAX);
    readings.find(|micros| *micros != last).unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });

    /// A clock that starts at `micros`, and advances 100 ns with each reading.
    fn source_at(micros: u64) -> TimeSource {
        NANOS.set(micros * 1000);
        let clock = || Duration::from_nanos(NANOS.replace(NANOS.get() + 100));
        TimeSource { clock: Some(clock), ..TimeSource::default() }
    }

    #[test]
    fn a_burst_gets_distinct_microseconds_that_the_clock_has_reached() {
        let source = source_at(5_000_123);
        for expected in 5_000_123..5_003_000 {
            assert_eq!(source.next_unix_micros(UnixMillis(5000)), expected);
            assert!(expected <= NANOS.get() / 1000);
        }
    }

    #[test]
    fn the_first_value_lies_in_the_millisecond_of_the_execution() {
        let source = source_at(5_002_345);
        assert_eq!(source.next_unix_micros(UnixMillis(5000)), 5_000_999);
        assert_eq!(source.take_time_lower_bound(), UnixMillis(5002));
        assert_eq!(source.next_unix_micros(UnixMillis(5002)), 5_002_345);
    }

    #[test]
    fn only_a_large_step_back_is_followed() {
        let source = TimeSource::default();
        let times =
            [9000, 9000, 8500, 7000, 7000].map(|now| source.next_unix_micros(UnixMillis(now)));
        assert_eq!(times, [9_000_000, 9_000_001, 9_000_002, 7_000_000, 7_000_001]);
    }
}
