//! Which followers of the slots led here count as replicas.
//!
//! A leader asks its followers for their versions after each election, transfer and late
//! acknowledgement. Such a follower is *unconfirmed*: it counts as it did before, so that the
//! counts neither flicker during rebalancing nor call a replica complete too early.

use std::collections::BTreeMap;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_store::slot_set::SlotSet;

/// Which followers are behind or unconfirmed in the slots led here, as of the previous census.
#[derive(Debug, Default)]
pub(super) struct LaggingFollowers {
    /// For each follower, the slots in which it was unreachable or needed a snapshot, and has not
    /// acknowledged a change of the leader's term since.
    behind: BTreeMap<NodeId, SlotSet>,
    /// Slots with an unconfirmed voter.
    slots_with_unconfirmed_voter: SlotSet,
}

/// Counts of the voters of one slot, including the leader.
pub(super) struct ReplicaCounts {
    /// Voters that are not behind.
    pub(super) non_lagging_voter_count: usize,
    /// The voters that are not behind, except those unconfirmed in two censuses in a row.
    pub(super) up_to_date_voter_count: usize,
    /// A reachable voter is behind or unconfirmed.
    pub(super) is_catching_up: bool,
}

impl LaggingFollowers {
    /// Counts the voters of a slot that is led here, after updating which followers are behind or
    /// unconfirmed in it.
    pub(super) fn count_replicas(
        &mut self,
        group: &Group,
        is_reachable: &dyn Fn(NodeId) -> bool,
    ) -> ReplicaCounts {
        let (slot, config) = (group.slot(), group.config());
        for (node, slots) in &mut self.behind {
            if !config.has(*node) || (is_reachable(*node) && group.is_synced(*node)) {
                slots.remove(slot);
            }
        }
        let needs_snapshot =
            group.followers_needing_snapshot().chain(group.snapshots().map(|(node, ..)| node));
        let unreachable = config.voters.iter().copied().filter(|node| !is_reachable(*node));
        for node in needs_snapshot.chain(unreachable).chain(config.learners.iter().copied()) {
            self.behind.entry(node).or_default().insert(slot);
        }
        let (mut non_lagging_voter_count, mut slots_with_unconfirmed_voter, mut is_catching_up) =
            (1, 0, false);
        for node in config.voters.iter().copied().filter(|node| *node != group.leader()) {
            let lags = is_reachable(node) && !group.is_synced(node);
            is_catching_up |= lags;
            if !self.behind.get(&node).is_some_and(|slots| slots.contains(slot)) {
                non_lagging_voter_count += 1;
                slots_with_unconfirmed_voter += usize::from(lags);
            }
        }
        let late = if self.slots_with_unconfirmed_voter.contains(slot) {
            slots_with_unconfirmed_voter
        } else {
            0
        };
        self.slots_with_unconfirmed_voter.set(slot, slots_with_unconfirmed_voter > 0);
        ReplicaCounts {
            non_lagging_voter_count,
            up_to_date_voter_count: non_lagging_voter_count - late,
            is_catching_up,
        }
    }

    /// Forgets a slot that is not led here, or has no quorum.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.behind.values_mut().for_each(|slots| slots.remove(slot));
        self.slots_with_unconfirmed_voter.remove(slot);
    }

    /// Followers that are behind in some slot.
    pub(super) fn behind(&mut self) -> impl Iterator<Item = NodeId> {
        self.behind.retain(|_, slots| !slots.is_empty());
        self.behind.keys().copied()
    }
}
