//! The rate limit of the audit records of refusals.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(1);
/// Records of one event in a window.
pub(super) const RECORDS_MAX: u64 = 10;

/// Counts refusals in a fixed window, which the first refusal opens.
#[derive(Debug, Default)]
pub(super) struct RefusalLimit {
    window_end: Option<Instant>,
    /// Bounded, because event names are constants.
    counts: BTreeMap<&'static str, u64>,
}

impl RefusalLimit {
    /// Counts a refusal, and returns whether it gets a record.
    pub(super) fn admit(&mut self, event: &'static str, now: Instant) -> bool {
        self.window_end.get_or_insert(now + WINDOW);
        let count = self.counts.entry(event).or_default();
        *count += 1;
        *count <= RECORDS_MAX
    }

    /// The time until the window must be closed, if one is open.
    pub(super) fn time_left(&self, now: Instant) -> Option<Duration> {
        self.window_end.map(|end| end.saturating_duration_since(now))
    }

    /// Closes the window, and returns how many refusals of each event got no record.
    pub(super) fn close_window(&mut self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let counts = mem::take(self).counts.into_iter();
        counts
            .filter(|&(_, count)| count > RECORDS_MAX)
            .map(|(event, count)| (event, count - RECORDS_MAX))
    }
}
