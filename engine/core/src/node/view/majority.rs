//! The majority of members: which members count toward it, and how long a regained majority must
//! last before the node may act on it.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_gossip::{Gossip, Member, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::quorum::{Tie, is_quorum};

/// How long a regained majority must last before it counts. A partitioned node considers all others
/// dead, and finds them again one by one. The first few must not be a reason to recreate slots
/// empty that the others still serve. Two halves of 500 nodes converge within 9.8 s (`sim
/// membership --partition`).
const REGAINED_MAJORITY_HOLD_DOWN: Duration = Duration::from_secs(10);

/// Tracks whether this node sees a majority of the members, and from when it may act on that.
#[derive(Debug, Default)]
#[expect(clippy::struct_field_names, reason = "`sees_majority` is the state, not the type")]
pub(crate) struct Majority {
    /// A majority does not count before this time.
    hold_down_until: Moment,
    /// Whether a majority is seen now.
    sees_majority: bool,
    /// Dead ids whose slots were, or could be, recovered while a majority was seen. They do not
    /// count toward a later majority, or a cluster whose nodes are replaced one by one would lose
    /// it.
    excluded_dead_nodes: BTreeSet<NodeId>,
}

impl Majority {
    /// Whether a member counts toward the majority.
    pub(crate) fn counts_toward_majority(&self, member: &Member) -> bool {
        member.state != State::Left && !self.excluded_dead_nodes.contains(&member.id)
    }

    /// Whether most members that count are live. With exactly half, the lowest name decides.
    pub(super) fn are_most_members_live(&self, gossip: &Gossip) -> bool {
        let counted = gossip.members().filter(|member| self.counts_toward_majority(member));
        is_quorum(counted.map(|member| member.state.is_live()), Tie::WonByLowestName)
    }

    /// Excludes the dead members for which `may_exclude` holds, and counts live members again.
    pub(super) fn update_excluded(
        &mut self,
        gossip: &Gossip,
        may_exclude: impl Fn(&Member) -> bool,
    ) {
        if !self.excluded_dead_nodes.is_empty() {
            let known: BTreeSet<_> = gossip.members().map(|member| member.id).collect();
            self.excluded_dead_nodes.retain(|id| known.contains(id));
        }
        for member in gossip.members() {
            if member.state.is_live() {
                self.excluded_dead_nodes.remove(&member.id);
            } else if member.state == State::Dead && may_exclude(member) {
                self.excluded_dead_nodes.insert(member.id);
            }
        }
    }

    /// Records whether a majority is seen now, and returns whether it counts. Each call without a
    /// majority restarts the hold-down.
    pub(super) fn observe(&mut self, now: Moment, sees_majority: bool) -> bool {
        if !sees_majority {
            self.hold_down_until = now + REGAINED_MAJORITY_HOLD_DOWN;
        }
        self.sees_majority = sees_majority;
        sees_majority && now >= self.hold_down_until
    }

    /// Whether a majority is seen now, even if not yet for long enough.
    pub(crate) fn sees_majority_now(&self) -> bool {
        self.sees_majority
    }

    /// Skips the hold-down, for example because an operator has removed a member.
    pub(crate) fn skip_hold_down(&mut self) {
        self.hold_down_until = Moment(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the hold-down, `PICCOLO_SEED=18 a_node_cut_off_for_a_minute_converges` loses the
    /// data of a node that another one considers dead for two more seconds.
    #[test]
    fn a_majority_found_again_does_not_count_at_once() {
        let mut majority = Majority::default();
        assert!(majority.observe(Moment(0), true), "it was never lost");
        let lost = Moment(0) + Duration::from_mins(1);
        assert!(!majority.observe(lost, false));
        assert!(!majority.observe(lost + Duration::from_millis(9_999), true));
        assert!(majority.sees_majority_now(), "readiness reports it");
        assert!(majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN, true));
        assert!(!majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN, false), "lost once more");
        assert!(
            !majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN + Duration::from_secs(9), true)
        );
        majority.skip_hold_down();
        assert!(
            majority.observe(lost + REGAINED_MAJORITY_HOLD_DOWN + Duration::from_secs(9), true),
            "an operator has removed a member"
        );
    }
}
