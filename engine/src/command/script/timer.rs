//! How long scripts have run.

use std::time::Duration;

/// What a look at the time counts for where there is no clock.
const LOOK: Duration = Duration::from_micros(100);

/// The time that scripts get.
#[derive(Clone, Copy, Debug)]
pub struct ScriptTime {
    /// Of one script, or of those of one transaction together; with zero none is run.
    pub max: Duration,
    /// CPU time of the calling thread. Without a clock, steps are counted: the same in every
    /// replay.
    pub clock: Option<fn() -> Duration>,
}

impl Default for ScriptTime {
    /// Who waits for the shard meanwhile gives up after five seconds.
    fn default() -> Self {
        Self { max: Duration::from_secs(2), clock: None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Timer {
    pub(crate) time: ScriptTime,
    /// Of the first look: a short script has none.
    began: Option<Duration>,
    spent: Duration,
}

impl Timer {
    pub(super) fn is_up(&mut self) -> bool {
        self.spent = match self.time.clock.map(|read| read()) {
            Some(now) => now.saturating_sub(*self.began.get_or_insert(now)).max(self.spent),
            None => self.spent + LOOK,
        };
        self.spent > self.time.max
    }

    /// Begins anew, and returns how long scripts have run since the last time.
    #[inline]
    pub(super) fn restart(&mut self) -> Duration {
        self.began = None;
        std::mem::take(&mut self.spent)
    }
}
