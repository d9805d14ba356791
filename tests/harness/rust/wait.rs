//! Polling for a condition, with a timeout. No other test module reads a clock or sleeps.

use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for anything. This only guards against a hang: it is no claim about speed.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_mins(10);

/// The interval at which a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Waits until `condition` gives a value, and returns it.
///
/// # Panics
///
/// After `limit`, with `what` and the condition's last error.
#[track_caller]
pub(crate) fn until<T>(
    limit: Duration,
    what: &str,
    condition: impl FnMut() -> Result<T, String>,
) -> T {
    until_every(POLL_INTERVAL, limit, what, condition)
}

/// As [`until`], for a condition that is expensive to check.
#[track_caller]
pub(crate) fn until_every<T>(
    interval: Duration,
    limit: Duration,
    what: &str,
    mut condition: impl FnMut() -> Result<T, String>,
) -> T {
    let watch = Stopwatch::start();
    loop {
        match condition() {
            Ok(value) => return value,
            Err(reason) if watch.elapsed() > limit => {
                panic!("waited {limit:?} until {what}, in vain: {reason}")
            }
            Err(_) => pause(interval),
        }
    }
}

/// Sleeps for a fixed time. Use it only where there is no condition to wait for: while something
/// must not happen, or while a fault lasts.
pub(crate) fn sleep_for(time: Duration) {
    pause(time);
}

/// Measures time from its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    #[expect(clippy::disallowed_methods, reason = "real processes live in real time")]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

#[expect(clippy::disallowed_methods, reason = "another process cannot be waited for otherwise")]
fn pause(time: Duration) {
    thread::sleep(time);
}

#[test]
fn until_returns_once_the_condition_holds() {
    let mut polls = 0;
    let found = until(HANG_TIMEOUT, "the third look", || {
        polls += 1;
        if polls == 3 { Ok(polls) } else { Err(format!("look {polls}")) }
    });
    assert_eq!(found, 3);
}

#[test]
#[should_panic(expected = "in vain: never")]
fn a_timeout_reports_the_last_error() {
    until(Duration::from_millis(1), "nothing", || Err::<(), _>("never".to_owned()));
}
