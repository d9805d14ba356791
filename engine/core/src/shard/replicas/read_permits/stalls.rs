//! Decides when a holder of read permits has delayed writes so often that it gets none for a while.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// A holder may stall for one part in this many of the time.
const TOLERATED_SHARE_DIVISOR: u32 = 20;

/// How long it may stall beyond that share. One pause, which lasts at most a grant, stays below it.
const EXCESS_MAX: Duration = Duration::from_millis(1300);

const SUSPENSION_MIN: Duration = Duration::from_secs(10);
const SUSPENSION_MAX: Duration = Duration::from_secs(320);

/// A node's record is dropped after this long without a stall or suspension.
const FORGET_AFTER: Duration = Duration::from_mins(10);

/// The recent stalls of one node, as a leaky bucket.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    excess: Duration,
    observed_at: Moment,
    is_stalling: bool,
    last_stall_at: Moment,
    /// The length of the last suspension. Each is twice as long as the previous one.
    suspension: Duration,
    suspended_until: Moment,
}

impl Stalls {
    /// Records whether the node stalls now. Returns how long it has stalled since the last call.
    pub(super) fn observe(&mut self, now: Moment, is_stalling: bool) -> Duration {
        let elapsed = now.since(std::mem::replace(&mut self.observed_at, now));
        let was_stalling = std::mem::replace(&mut self.is_stalling, is_stalling);
        let stalled = if was_stalling { elapsed } else { Duration::ZERO };
        let excess = (self.excess + stalled).saturating_sub(elapsed / TOLERATED_SHARE_DIVISOR);
        self.excess = excess.min(EXCESS_MAX);
        if is_stalling {
            self.last_stall_at = now;
        }
        stalled
    }

    /// Returns the length of the suspension that begins now, if any.
    pub(super) fn suspend_if_excessive(&mut self, now: Moment) -> Option<Duration> {
        (self.excess == EXCESS_MAX && !self.is_suspended(now)).then(|| {
            self.suspension = (2 * self.suspension).clamp(SUSPENSION_MIN, SUSPENSION_MAX);
            self.suspended_until = now + self.suspension;
            self.suspension
        })
    }

    pub(super) fn is_suspended(&self, now: Moment) -> bool {
        now < self.suspended_until
    }

    pub(super) fn are_forgotten(&self, now: Moment) -> bool {
        now >= self.last_stall_at.max(self.suspended_until) + FORGET_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of each suspension in two minutes. A suspended node delays nothing.
    fn suspensions(stall_millis: u64, period_millis: u64) -> Vec<u64> {
        let mut stalls = Stalls::default();
        let observe = |millis| {
            let now = Moment(millis * 1000);
            stalls.observe(now, millis % period_millis < stall_millis && !stalls.is_suspended(now));
            stalls.suspend_if_excessive(now).map(|it| it.as_secs())
        };
        (0..120_000).filter_map(observe).collect()
    }

    #[test]
    fn rare_or_short_stalls_are_tolerated() {
        assert!(suspensions(1200, 30_000).is_empty() && suspensions(40, 1000).is_empty());
    }

    #[test]
    fn frequent_stalls_bring_ever_longer_suspensions() {
        assert_eq!(suspensions(10, 25), [10, 20, 40, 80]);
        assert_eq!(suspensions(1000, 5000), [10, 20, 40, 80]);
    }
}
