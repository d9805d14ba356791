//! Chooses the peers with which a node of a large cluster exchanges leases: those that share a slot
//! with it. The others are passive, and gossip detects their failures.

use std::collections::BTreeSet;
use std::sync::Arc;

use piccolo_gossip::State;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::NodeState;
use crate::interface::ShardReports;
use crate::lease_grants::Timing;
use crate::shard::TargetPlacement;

/// Even a node without slots needs some peers, to check its clock and to notice a partition.
const LEASE_PEERS_MIN: usize = 8;

/// If one in this many lease peers does not reply, the node may have lost the majority. It then
/// exchanges leases with all peers, to count them.
const PARTITION_SHARE_DIVISOR: usize = 4;

/// The nodes that share a slot with this one.
#[derive(Debug, Default)]
pub(super) struct LeasePeers {
    /// The placement for which `by_target` was computed.
    target: Option<Arc<TargetPlacement>>,
    by_target: BTreeSet<NodeId>,
    /// According to the replicas that the shards hold now.
    by_replicas: Vec<NodeId>,
    /// No long grant of this node lasts beyond this time.
    long_leases_end: Moment,
}

impl LeasePeers {
    fn slot_sharers(&mut self, me: NodeId, target: &Arc<TargetPlacement>) -> BTreeSet<NodeId> {
        if self.target.replace(Arc::clone(target)).is_none_or(|it| !Arc::ptr_eq(&it, target)) {
            let owners = target.placement.ranges().map(|(_, owners)| owners);
            self.by_target = owners.filter(|it| it.contains(&me)).flatten().copied().collect();
        }
        self.by_target.iter().chain(&self.by_replicas).copied().collect()
    }

    /// Returns whether the nodes that share a replica with this one have changed.
    pub(super) fn observe_slot_sharers(&mut self, shards: &ShardReports) -> bool {
        let nodes = shards.iter().flat_map(|it| &it.slot_sharers).copied().collect();
        std::mem::replace(&mut self.by_replicas, nodes) != self.by_replicas
    }

    /// Sets the timing of each peer, and whether it is passive.
    pub(super) fn choose(&mut self, state: &mut NodeState, now: Moment) {
        let is_large = state.is_in_large_cluster();
        let needed = is_large.then(|| self.needed_lease_peers(state, now)).flatten();
        let member = |node| state.gossip.member(node);
        state.heartbeats.set_modes(
            now,
            |_| Timing::long_if(is_large),
            |node| {
                needed.as_ref().is_some_and(|needed| !needed.contains(&node))
                    && member(node).is_some_and(|it| it.state == State::Alive)
            },
        );
        if is_large {
            self.long_leases_end = Moment::NEVER;
        } else {
            self.long_leases_end = self.long_leases_end.min(now + Timing::Long.grant());
        }
    }

    /// The timing that covers every unexpired grant of this node.
    pub(super) fn longest_timing(&self, now: Moment) -> Timing {
        Timing::long_if(now < self.long_leases_end)
    }

    /// `None` if all peers are needed. A name takeover needs a recent report of each.
    fn needed_lease_peers(&mut self, state: &NodeState, now: Moment) -> Option<BTreeSet<NodeId>> {
        let (me, peers) = (state.gossip.me(), &state.members.peers);
        if me.said != State::Alive || state.gossip.refused_nodes(now).next().is_some() {
            return None;
        }
        let sharers = self.slot_sharers(me.id, &state.target);
        let ids = peers.iter().map(|peer| peer.id);
        let mut needed: BTreeSet<NodeId> = ids.clone().filter(|it| sharers.contains(it)).collect();
        if needed.len() < LEASE_PEERS_MIN {
            let own_index = state.members.nodes.partition_point(|node| node.name < me.name);
            needed.extend(ids.cycle().skip(own_index).take(LEASE_PEERS_MIN));
        }
        let missing = needed.iter().filter(|node| !state.has_recent_reply(**node)).count();
        (missing * PARTITION_SHARE_DIVISOR < needed.len()).then_some(needed)
    }
}
