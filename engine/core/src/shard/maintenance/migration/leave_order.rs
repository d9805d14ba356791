//! Orders the nodes that leave a large cluster together, so that they do not overload the few that
//! stay. For each node that stays, one leaving node sends its slots; the others wait, by node id.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// A check scans all routes, which are broadcast about this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a leaving shard knows about the leaving nodes with lower ids, which are *ahead* of it.
#[derive(Debug, Default)]
pub(super) struct LeaveOrder {
    /// The shard starts no queued migration.
    pub(super) is_waiting: bool,
    next_check_at: Moment,
    /// The slots that the nodes ahead led at the last check.
    slots_ahead: usize,
    /// Each check without progress allows one more sender, so a blocked node blocks no other.
    stalled_checks: usize,
}

impl LeaveOrder {
    pub(super) fn check_if_due(&mut self, slots: &Replicas, env: &ShardEnv) {
        let Context { target, members, me, now, .. } = &env.context;
        // A node that is stopped during its leave has only the time of `--drain`.
        let may_wait = target.leaving && !members.is_about_to_depart;
        if !may_wait || !target.settled || !env.peers.are_many() {
            *self = Self::default();
        } else if now.moment >= self.next_check_at {
            let ahead = members.nodes.iter().filter(|it| it.state == State::Leaving && it.id < *me);
            let mut led: BTreeMap<NodeId, usize> = ahead.map(|it| (it.id, 0)).collect();
            for slot in Slot::all() {
                led.entry(slots.routes.get(slot).leader).and_modify(|count| *count += 1);
            }
            let led: Vec<usize> = led.into_values().collect();
            self.update(&led, target.placement.candidates().len());
            self.next_check_at = now.moment + CHECK_INTERVAL;
        }
    }

    /// `led` has the number of slots that each node ahead leads.
    fn update(&mut self, led: &[usize], staying_count: usize) {
        let slots_ahead = led.iter().sum();
        self.stalled_checks += usize::from(slots_ahead == self.slots_ahead);
        self.slots_ahead = slots_ahead;
        let sender_count = led.iter().filter(|count| **count > 0).count();
        self.is_waiting = staying_count > 0 && sender_count >= staying_count + self.stalled_checks;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(checks: [[usize; 3]; 3], staying_count: usize) -> [bool; 3] {
        let mut order = LeaveOrder::default();
        checks.map(|led| {
            order.update(&led, staying_count);
            order.is_waiting
        })
    }

    #[test]
    fn a_node_waits_until_fewer_nodes_are_ahead_than_stay() {
        assert_eq!(waits([[9, 9, 9], [0, 2, 9], [0, 0, 4]], 2), [true, true, false]);
    }

    #[test]
    fn a_node_passes_nodes_that_make_no_progress() {
        assert_eq!(waits([[9, 9, 9]; 3], 2), [true, true, false]);
    }

    #[test]
    fn no_node_waits_if_all_leave() {
        assert_eq!(waits([[9, 9, 9]; 3], 0), [false; 3]);
    }
}
