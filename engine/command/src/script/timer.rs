//! The time limit of scripts.

use std::time::Duration;

/// The time charged for each check if there is no clock.
const SIMULATED_TIME_PER_CHECK: Duration = Duration::from_micros(100);

/// The time limit of scripts, and the clock that measures it.
#[derive(Clone, Copy, Debug)]
pub struct ScriptTime {
    /// The limit for one script, or for all scripts of one transaction. Zero disables scripts.
    pub max: Duration,
    /// Reads the CPU time of the calling thread. Without a clock, steps are counted, which makes
    /// replays deterministic.
    pub clock: Option<fn() -> Duration>,
}

impl Default for ScriptTime {
    /// Two seconds, since requests that wait for the shard meanwhile time out after five.
    fn default() -> Self {
        Self { max: Duration::from_secs(2), clock: None }
    }
}

/// Measures how long the scripts of one execution have run.
#[derive(Debug, Default)]
pub struct Timer {
    /// The limit and its clock.
    pub time_limit: ScriptTime,
    /// The time of the first check. A short script finishes before any check.
    started_at: Option<Duration>,
    elapsed: Duration,
}

impl Timer {
    pub(super) fn new(time_limit: ScriptTime) -> Self {
        Self { time_limit, ..Self::default() }
    }

    /// How long scripts had run at the last check.
    pub(super) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Updates the elapsed time, and returns whether it exceeds the limit. The first call starts
    /// the clock; without a clock, each call counts as `SIMULATED_TIME_PER_CHECK`.
    pub(super) fn has_expired(&mut self) -> bool {
        self.elapsed = match self.time_limit.clock.map(|read| read()) {
            Some(now) => now.saturating_sub(*self.started_at.get_or_insert(now)).max(self.elapsed),
            None => self.elapsed + SIMULATED_TIME_PER_CHECK,
        };
        self.elapsed > self.time_limit.max
    }

    /// Resets the timer, and returns how long scripts have run since the previous reset.
    #[inline]
    pub(super) fn restart(&mut self) -> Duration {
        self.started_at = None;
        std::mem::take(&mut self.elapsed)
    }
}
