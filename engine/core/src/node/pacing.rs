//! Limits how often a node of a large cluster does the work that visits all members: soon after a
//! change, and otherwise once a second. In a small cluster it does that work on every tick.

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::time::Moment;

use super::{NodeState, Observed};

/// The time between two passes over the members while nothing changes.
pub(super) const QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between two placements while nodes keep joining or leaving. Each makes the shards
/// check all slots, and none starts a migration before the ring has settled.
const UNSETTLED_PLACEMENT_INTERVAL: Duration = Duration::from_secs(2);

/// While changes keep coming, as in a rebalancing, passes are this far apart after a short burst.
const BUSY_INTERVAL: Duration = Duration::from_millis(700);
const BURST_PASSES: u32 = 8;

/// A token bucket for passes, stored as the time at which it is full again.
#[derive(Debug, Default)]
struct PassBudget(Moment);

impl PassBudget {
    fn take(&mut self, now: Moment) -> bool {
        let is_allowed = self.0 < now + BUSY_INTERVAL * BURST_PASSES;
        if is_allowed {
            self.0 = self.0.max(now) + BUSY_INTERVAL;
        }
        is_allowed
    }
}

/// When each kind of work is next due.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The next tick refreshes the view.
    pub(super) is_view_stale: bool,
    view_budget: PassBudget,
    observation_budget: PassBudget,
    next_view_at: Moment,
    next_placement_at: Moment,
    next_observation_at: Moment,
    /// Every tick observes until then, since the view has changed.
    busy_until: Moment,
    /// The gauges that other nodes act on, as last observed.
    gauges: (Observed, [u64; 5]),
}

impl Pacing {
    /// Whether this tick has to observe the shards.
    pub(super) fn take_due_observation(
        &mut self,
        state: &NodeState,
        now: Moment,
        gauges: impl FnOnce() -> (Observed, [u64; 5]),
    ) -> bool {
        if !is_paced(state, now) {
            return true;
        }
        let gauges = gauges();
        let is_due =
            now >= self.next_observation_at || now < self.busy_until || gauges != self.gauges;
        let is_due = is_due && self.observation_budget.take(now);
        if is_due {
            (self.next_observation_at, self.gauges) = (now + QUIET_INTERVAL, gauges);
        }
        is_due
    }

    /// Whether this tick has to refresh the view.
    pub(super) fn take_due_view_refresh(&mut self, state: &NodeState, now: Moment) -> bool {
        let is_wanted = self.is_view_stale || now >= self.next_view_at;
        let is_due = !is_paced(state, now) || is_wanted && self.view_budget.take(now);
        if is_due {
            self.next_view_at = now + QUIET_INTERVAL;
        }
        if is_due && std::mem::take(&mut self.is_view_stale) {
            self.busy_until = now + QUIET_INTERVAL / 4;
        }
        is_due
    }

    /// Whether this refresh of the view may compute a placement.
    pub(super) fn take_due_placement(&mut self, state: &NodeState, now: Moment) -> bool {
        let is_due = !state.is_in_large_cluster()
            || state.target.settled
            || state.target.leaving != state.is_leaving
            || now >= self.next_placement_at;
        if is_due {
            self.next_placement_at = now + UNSETTLED_PLACEMENT_INTERVAL;
        }
        is_due
    }
}

pub(super) fn batches_datagrams(state: &NodeState) -> bool {
    state.is_in_large_cluster() && !state.has_left
}

/// A join, a name takeover and eviction for a full peer all advance by ticks.
fn is_paced(state: &NodeState, now: Moment) -> bool {
    state.is_in_large_cluster()
        && state.gossip.me().said != State::Joining
        && state.members.full.is_empty()
        && state.gossip.refused_nodes(now).next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_slow_down_after_a_burst() {
        let mut budget = PassBudget::default();
        let mut passes = |ticks: std::ops::Range<u64>| {
            ticks.filter(|tick| budget.take(Moment(tick * 100_000))).count()
        };
        assert_eq!([passes(0..8), passes(8..30), passes(30..100)], [8, 5, 10]);
    }
}
