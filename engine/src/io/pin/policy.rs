//! The policy of `--pin auto`: decides from run-queue waiting time whether to pin the shards. It is
//! pure and reads no clock.
//!
//! A pinned thread keeps its caches warm, but it waits for its busy core even while another core is
//! free. So shards are pinned only while their cores are uncontended, and are unpinned as soon as
//! there is contention.

use std::iter::Sum;
use std::time::Duration;

/// How long shards must run without contention before they are first pinned.
const UNCONTENDED_TIME_TO_PIN_INITIAL: Duration = Duration::from_secs(10);

/// Each unpinning doubles the required time without contention, up to this.
const UNCONTENDED_TIME_TO_PIN_MAX: Duration = Duration::from_hours(1);

/// Waiting time that is normal on an exclusive core, from interrupts and kernel threads.
const NORMAL_RUN_QUEUE_WAIT: Duration = Duration::from_millis(2);

/// Shards count as uncontended while they run this many times as long as they wait for a core.
const PIN_ABOVE_RUN_TO_WAIT_RATIO: u32 = 200;
/// Shards are unpinned if they run less than this many times as long as they wait for a core. Waits
/// of a few percent already raise the tail latency.
const UNPIN_BELOW_RUN_TO_WAIT_RATIO: u32 = 50;

/// Scheduler times, summed over all shard threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SchedTimes {
    /// Time on a core.
    pub(super) run_time: Duration,
    /// Time spent runnable, waiting for a core.
    pub(super) wait_time: Duration,
}

impl Sum for SchedTimes {
    fn sum<I: Iterator<Item = Self>>(each: I) -> Self {
        each.fold(Self::default(), |all, one| Self {
            run_time: all.run_time + one.run_time,
            wait_time: all.wait_time + one.wait_time,
        })
    }
}

impl SchedTimes {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            run_time: self.run_time.saturating_sub(earlier.run_time),
            wait_time: self.wait_time.saturating_sub(earlier.wait_time),
        }
    }

    /// Whether the waiting time exceeds the normal wait plus `1 / parts` of the run time.
    fn wait_exceeds_run_time_fraction(self, parts: u32) -> bool {
        self.wait_time > NORMAL_RUN_QUEUE_WAIT + self.run_time / parts
    }
}

/// What to do with the shards' threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PinAction {
    /// Pin each thread to its own core.
    Pin,
    /// Let the OS schedule the threads on any core.
    Unpin,
}

/// Decides for all shards together.
#[derive(Debug)]
pub(super) struct PinPolicy {
    is_pinned: bool,
    /// Run time since the last contention.
    uncontended_time: Duration,
    /// Run time without contention that is required before pinning.
    uncontended_time_required: Duration,
}

/// Unpinned, until the cores are known to be uncontended.
impl Default for PinPolicy {
    fn default() -> Self {
        Self {
            is_pinned: false,
            uncontended_time: Duration::ZERO,
            uncontended_time_required: UNCONTENDED_TIME_TO_PIN_INITIAL,
        }
    }
}

impl PinPolicy {
    /// Records the scheduler times since the last call, and returns the resulting action, if any.
    pub(super) fn observe(&mut self, spent: SchedTimes) -> Option<PinAction> {
        if self.is_pinned {
            if !spent.wait_exceeds_run_time_fraction(UNPIN_BELOW_RUN_TO_WAIT_RATIO) {
                return None;
            }
            let required = (2 * self.uncontended_time_required).min(UNCONTENDED_TIME_TO_PIN_MAX);
            *self = Self { uncontended_time_required: required, ..Self::default() };
            return Some(PinAction::Unpin);
        }
        self.uncontended_time += spent.run_time;
        if spent.wait_exceeds_run_time_fraction(PIN_ABOVE_RUN_TO_WAIT_RATIO) {
            self.uncontended_time = Duration::ZERO;
        }
        self.is_pinned = self.uncontended_time >= self.uncontended_time_required;
        self.is_pinned.then_some(PinAction::Pin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNCONTENDED: SchedTimes = spent(900, 1);
    const CONTENDED: SchedTimes = spent(600, 300);

    const fn spent(ran: u64, waited: u64) -> SchedTimes {
        SchedTimes {
            run_time: Duration::from_millis(ran),
            wait_time: Duration::from_millis(waited),
        }
    }

    /// Feeds `spent` until an action results, fewer than 10,000 times. Also returns the count.
    fn until_action(policy: &mut PinPolicy, spent: SchedTimes) -> Option<(usize, PinAction)> {
        (1..10_000).find_map(|check| Some((check, policy.observe(spent)?)))
    }

    #[test]
    fn shards_are_pinned_after_a_long_run_without_contention() {
        assert_eq!(
            until_action(&mut PinPolicy::default(), UNCONTENDED),
            Some((12, PinAction::Pin))
        );
        assert_eq!(until_action(&mut PinPolicy::default(), CONTENDED), None);
        assert_eq!(
            until_action(&mut PinPolicy::default(), SchedTimes::default()),
            None,
            "idle tells nothing"
        );
    }

    #[test]
    fn shards_are_unpinned_at_the_first_contention() {
        let mut policy = PinPolicy::default();
        until_action(&mut policy, UNCONTENDED);
        assert_eq!(until_action(&mut policy, UNCONTENDED), None, "they stay");
        assert_eq!(policy.observe(spent(900, 15)), None, "the system's own threads");
        assert_eq!(policy.observe(CONTENDED), Some(PinAction::Unpin));
        assert_eq!(policy.observe(CONTENDED), None, "said once");
    }

    #[test]
    fn repeated_contention_doubles_the_time_before_pinning() {
        let mut policy = PinPolicy::default();
        let mut checks = Vec::new();
        for _ in 0..12 {
            checks.push(until_action(&mut policy, UNCONTENDED).unwrap().0);
            assert_eq!(policy.observe(CONTENDED), Some(PinAction::Unpin));
        }
        assert_eq!(checks[..4], [12, 23, 45, 89]);
        assert_eq!(checks[10..], [4000, 4000], "an hour at most");
    }

    #[test]
    fn one_wait_resets_the_uncontended_time() {
        let mut policy = PinPolicy::default();
        for _ in 0..100 {
            for _ in 0..11 {
                assert_eq!(policy.observe(UNCONTENDED), None);
            }
            assert_eq!(policy.observe(CONTENDED), None);
        }
    }
}
