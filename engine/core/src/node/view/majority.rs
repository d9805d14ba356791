//! The majority of members, and how long a regained one must last before the node may act on it.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::node::NodeState;
use crate::quorum::{Tie, is_quorum};

/// How long a regained majority must last before it counts. A partitioned node considers all others
/// dead, and finds them again one by one. The first few must not be a reason to recreate slots
/// empty that the others still serve. Two halves of 500 nodes converge within 9.8 s (`sim
/// membership --partition`).
const REGAINED_MAJORITY_HOLD_DOWN: Duration = Duration::from_secs(10);

/// Tracks whether this node sees a majority of the members, and from when it may act on that.
#[derive(Debug, Default)]
pub(crate) struct Majority {
    /// A majority does not count before this time.
    hold_down_until: Moment,
    /// Whether a majority is seen now.
    is_seen: bool,
    /// The members that were missing while no majority was seen, since one last counted.
    missed: BTreeSet<NodeId>,
}

impl Majority {
    /// Records whether a majority is seen now, and returns whether it counts. Each call without a
    /// majority restarts the hold-down. `missing` are the members that count, and are not live.
    pub(super) fn observe(&mut self, now: Moment, sees_majority: bool, missing: &[NodeId]) -> bool {
        if !sees_majority {
            self.hold_down_until = now + REGAINED_MAJORITY_HOLD_DOWN;
            self.missed.extend(missing);
        } else if now >= self.hold_down_until {
            self.missed.clear();
        }
        self.is_seen = sees_majority;
        sees_majority && now >= self.hold_down_until
    }

    /// Whether a majority is seen now, even if not yet for long enough.
    pub(crate) fn sees_majority_now(&self) -> bool {
        self.is_seen
    }

    /// Whether a member was missing while no majority was seen. If it is live again, this node was
    /// cut off from it, and may not know yet which nodes have joined meanwhile.
    pub(crate) fn has_missed(&self, member: NodeId) -> bool {
        self.missed.contains(&member)
    }

    /// Skips the hold-down, for example because an operator has removed a member.
    pub(crate) fn skip_hold_down(&mut self) {
        self.hold_down_until = Moment(0);
    }
}

/// Whether most members that count are live. With exactly half, the lowest name decides.
pub(super) fn are_most_members_live(state: &NodeState) -> bool {
    let counted = state.members().filter(|member| state.counts_toward_majority(member));
    is_quorum(counted.map(|member| member.state.is_live()), Tie::WonByLowestName)
}

/// The members that count toward the majority, and are not live.
pub(super) fn missing_members(state: &NodeState) -> Vec<NodeId> {
    let counted = state.members().filter(|member| state.counts_toward_majority(member));
    counted.filter(|member| !member.state.is_live()).map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the hold-down, `PICCOLO_SEED=18 a_node_cut_off_for_a_minute_converges` loses the
    /// data of a node that another one considers dead for two more seconds.
    #[test]
    fn a_majority_found_again_does_not_count_at_once() {
        let mut majority = Majority::default();
        assert!(majority.observe(Moment(0), true, &[]), "it was never lost");
        let lost = Moment(0) + Duration::from_mins(1);
        assert!(!majority.observe(lost, false, &[]));
        assert!(!majority.observe(lost + Duration::from_millis(9_999), true, &[]));
        assert!(majority.sees_majority_now(), "readiness reports it");
        assert!(majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN, true, &[]));
        assert!(
            !majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN, false, &[]),
            "lost once more"
        );
        assert!(!majority.observe(
            lost + REGAINED_MAJORITY_HOLD_DOWN + Duration::from_secs(9),
            true,
            &[]
        ));
        majority.skip_hold_down();
        assert!(
            majority.observe(
                lost + REGAINED_MAJORITY_HOLD_DOWN + Duration::from_secs(9),
                true,
                &[]
            ),
            "an operator has removed a member"
        );
    }

    #[test]
    fn a_missed_member_is_remembered_until_the_majority_counts_again() {
        let (mut majority, member) = (Majority::default(), NodeId(7));
        majority.observe(Moment(0), true, &[member]);
        assert!(!majority.has_missed(member), "a node with a majority learns of each join");
        majority.observe(Moment(0), false, &[member]);
        majority.observe(Moment(1), false, &[]);
        majority.observe(Moment(2), true, &[]);
        assert!(majority.has_missed(member));
        majority.observe(Moment(1) + REGAINED_MAJORITY_HOLD_DOWN, true, &[]);
        assert!(!majority.has_missed(member));
    }
}
