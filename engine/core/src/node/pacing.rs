//! Limits how often a node of a large cluster does the work that visits all members: soon after a
//! change, and otherwise once a second. In a small cluster it does that work on every tick.

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::features::LONG_LEASES;
use piccolo_schema::time::Moment;

use super::{Node, Observed};
use crate::shard::{Gauge, SharedCounters};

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

impl Node {
    /// Whether the driver may leave datagrams in the socket until the next [`Self::deadline`],
    /// which is at most 100 ms away. Waking a thread costs far more than handling a heartbeat.
    pub fn batches_datagrams(&self) -> bool {
        self.is_in_large_cluster()
            && self.members.features & LONG_LEASES != 0
            && !self.leave.is_finished
    }

    /// Whether the driver has to call the `observe` methods and [`Self::set_report`] on this tick.
    pub fn take_due_observation(&mut self, now: Moment, shared: &[SharedCounters]) -> bool {
        if !self.is_paced(now) {
            return true;
        }
        let (pacing, gauges) = (&mut self.pacing, actionable_gauges(shared));
        let is_due =
            now >= pacing.next_observation_at || now < pacing.busy_until || gauges != pacing.gauges;
        let is_due = is_due && pacing.observation_budget.take(now);
        if is_due {
            (pacing.next_observation_at, pacing.gauges) = (now + QUIET_INTERVAL, gauges);
        }
        is_due
    }

    /// Whether this tick has to refresh the view.
    pub(super) fn take_due_view_refresh(&mut self, now: Moment) -> bool {
        let is_wanted = self.pacing.is_view_stale || now >= self.pacing.next_view_at;
        let is_due = !self.is_paced(now) || is_wanted && self.pacing.view_budget.take(now);
        if is_due {
            self.pacing.next_view_at = now + QUIET_INTERVAL;
        }
        if is_due && std::mem::take(&mut self.pacing.is_view_stale) {
            self.pacing.busy_until = now + QUIET_INTERVAL / 4;
        }
        is_due
    }

    /// Whether this refresh of the view may compute a placement.
    pub(super) fn take_due_placement(&mut self, now: Moment) -> bool {
        let is_due = !self.is_in_large_cluster()
            || self.target.settled
            || self.target.leaving != self.leave.is_requested
            || now >= self.pacing.next_placement_at;
        if is_due {
            self.pacing.next_placement_at = now + UNSETTLED_PLACEMENT_INTERVAL;
        }
        is_due
    }

    /// A join, a name takeover and eviction for a full peer all advance by ticks.
    fn is_paced(&self, now: Moment) -> bool {
        self.is_in_large_cluster()
            && self.gossip.me().said != State::Joining
            && self.members.full.is_empty()
            && self.gossip.refused_nodes(now).next().is_none()
    }
}

fn actionable_gauges(shared: &[SharedCounters]) -> (Observed, [u64; 5]) {
    let sum = |of: fn(&SharedCounters) -> &Gauge| shared.iter().map(|it| of(it).get()).sum::<u64>();
    let memory_max = shared.first().map_or(0, |it| it.memory_bytes_max.get());
    let gauges = [
        sum(|it| &it.slots_backed),
        sum(|it| &it.slots_short),
        sum(|it| &it.slots_moving) + sum(|it| &it.slots_waiting),
        SharedCounters::disk_fault(shared),
        (100 * sum(|it| &it.bytes)).checked_div(memory_max).unwrap_or(0),
    ];
    (Observed::of(shared, 0), gauges)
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
