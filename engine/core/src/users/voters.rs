//! The members that vote on changes of users, and what counts as their majority.

use std::collections::BTreeSet;

use piccolo_schema::ids::NodeId;

/// What the replication of users needs to know of the membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Voters {
    pub(crate) me: NodeId,
    pub(crate) own_name: String,
    /// All other members of three or more have stopped. Like a write, a change needs a second node.
    pub(crate) lacks_second_voter: bool,
    /// The members that support users and count toward the majority, sorted by name.
    pub(crate) nodes: Vec<NodeId>,
    /// The voters that gossip has declared dead.
    pub(crate) dead: BTreeSet<NodeId>,
    /// Some member's version has no users.
    pub(crate) has_old_member: bool,
    /// Some other member advertises a user table.
    pub(crate) has_table: bool,
}

impl Voters {
    /// The greatest value that a majority has reached; `None` without voters. As elsewhere in the
    /// membership, exactly half is a majority if it includes the lowest name.
    pub(super) fn majority_value<T: Ord + Copy>(&self, of: impl Fn(NodeId) -> T) -> Option<T> {
        let mut values: Vec<T> = self.nodes.iter().map(|node| of(*node)).collect();
        let of_lowest_name = *values.first()?;
        values.sort_unstable();
        let (of_more_than_half, of_half) =
            (values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(of_more_than_half.max(of_half.min(of_lowest_name)))
    }

    pub(super) fn is_majority(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.majority_value(includes).unwrap_or(true)
    }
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
}
