//! The members that can vote on changes, as gossip reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use piccolo_schema::ids::NodeId;

use super::{Cliques, VoterPolicy};
use crate::quorum::{Tie, is_quorum};

/// Whether a member runs, or may run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    Live,
    Dead,
    /// It is known only from the roster: no running member has heard from it since an outage.
    Unheard,
    /// It has stopped for a restart.
    Stopped,
    /// It has left, was removed, or has stayed stopped without keys on disk.
    Departed,
}

/// A member whose version has the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemberView {
    pub(crate) id: NodeId,
    pub(crate) presence: Presence,
    /// It has been absent for the whole grace period.
    pub(crate) is_overdue: bool,
    /// It is retired, or its return is not stored yet.
    pub(crate) is_retired: bool,
    /// It has a data directory, so it can lead slots after a restart without all other members.
    pub(crate) has_disk: bool,
    /// It reports a replica of some slot.
    pub(crate) holds_slots: bool,
}

impl MemberView {
    /// Whether it may serve clients behind a partition, now or after a restart.
    pub(super) fn may_serve(&self) -> bool {
        !self.is_retired && self.may_return()
    }

    /// Whether it runs, or may run again with the keys that it has.
    pub(super) fn may_return(&self) -> bool {
        match self.presence {
            Presence::Live | Presence::Dead | Presence::Unheard => true,
            Presence::Stopped => self.has_disk,
            Presence::Departed => false,
        }
    }
}

/// What a replica needs to know of the membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Voters {
    pub(crate) me: NodeId,
    pub(crate) own_name: String,
    /// The cluster has three members or more. Like a write, a change then needs a second node.
    pub(crate) has_three: bool,
    /// The members by name, including this node.
    pub(crate) members: BTreeMap<String, MemberView>,
    /// The members that count toward the membership's majority, sorted by name. They are the voters
    /// of a table that lists none.
    pub(crate) nodes: Vec<NodeId>,
    /// The nodes among which a table lists its voters. While there are none, it keeps its list.
    pub(crate) cliques: Arc<Cliques>,
    /// The members that are not live.
    pub(crate) dead: BTreeSet<NodeId>,
    /// Some live member is stopping.
    pub(crate) has_stopping_member: bool,
    /// The node knows no slot's leader, so it only exchanges tables, and has no lease.
    pub(crate) awaits_leader: bool,
    /// The node gives no vote, since it may have joined the smaller side of a partition.
    pub(crate) abstains: bool,
    /// The nodes that lead slots; empty unless this node hears from the leader of every slot.
    pub(crate) all_leaders: Vec<NodeId>,
    /// Some other member advertises a table.
    pub(crate) has_table: bool,
}

impl Voters {
    /// Whether a table may begin to list its voters. A single node lists none.
    pub(super) fn can_be_listed(&self, policy: VoterPolicy) -> bool {
        let expected = self
            .members
            .values()
            .filter(|it| it.presence != Presence::Departed && !it.is_retired)
            .filter(|it| it.has_disk || !it.is_overdue);
        policy == VoterPolicy::Listed && expected.count() > 1
    }

    /// The members that must store the first list of voters.
    pub(super) fn first_voters(&self) -> impl Iterator<Item = NodeId> {
        let with_disk = self.members.values().filter(|it| it.has_disk && it.may_serve());
        self.nodes.iter().copied().chain(with_disk.map(|it| it.id))
    }

    /// The greatest value that a majority of `nodes` has reached.
    pub(super) fn majority_value<T: Ord + Copy>(&self, of: impl Fn(NodeId) -> T) -> Option<T> {
        majority_value(&self.nodes.iter().map(|node| of(*node)).collect::<Vec<_>>())
    }

    pub(super) fn is_majority(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.nodes.is_empty()
            || is_quorum(self.nodes.iter().copied().map(includes), Tie::WonByLowestName)
    }
}

/// The greatest of `values`, which are in the order of the voters' names, that a quorum has
/// reached.
pub(super) fn majority_value<T: Ord + Copy>(values: &[T]) -> Option<T> {
    let is_reached =
        |least: &T| is_quorum(values.iter().map(|it| it >= least), Tie::WonByLowestName);
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted[..sorted.partition_point(is_reached)].last().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_sides_of_a_partition_exactly_one_is_a_majority() {
        for count in 1..=6 {
            let voters = Voters { nodes: (0..count).map(NodeId).collect(), ..Voters::default() };
            let is_majority = |side: u32| voters.is_majority(|node| side >> node.0 & 1 == 1);
            for side in 0..1_u32 << count {
                assert_ne!(is_majority(side), is_majority(!side), "{side:b} of {count}");
                assert!(is_majority(side) || u128::from(2 * side.count_ones()) <= count);
            }
        }
    }

    #[test]
    fn the_majority_value_is_the_greatest_that_a_quorum_has_reached() {
        assert_eq!(majority_value(&[1, 3, 2]), Some(2));
        assert_eq!(majority_value(&[4, 1, 2, 3]), Some(3), "half, with the lowest name");
        assert_eq!(majority_value(&[1, 4, 2, 3]), Some(2));
        assert_eq!(majority_value::<u8>(&[]), None);
    }
}
