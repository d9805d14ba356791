//! The node under which Redis Cluster clients find a slot while leaders gather.
//!
//! Some of these clients fail when single slots move, and many forget a node without slots. So each
//! slot stays listed where the ring has it, and that node forwards its commands.

use std::sync::Arc;

use piccolo_ring::placement::Placement;
use piccolo_schema::ids::{NodeId, Slot};

use super::Leadership;

/// Exists from shortly before leaders gather until after they have spread.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlotListing {
    /// The owners in the order of the ring.
    pub(crate) ring: Arc<Placement>,
    pub(crate) healthy_nodes: Vec<NodeId>,
    pub(crate) leadership: Arc<Leadership>,
}

impl SlotListing {
    /// Whether `node` forwards a command instead of naming `leader` in a MOVED error. A node that
    /// is leaving or faulty does not, since some clients reload their slot map only after MOVED.
    pub(crate) fn is_forwarded_by(&self, node: NodeId, slot: Slot, leader: NodeId) -> bool {
        self.healthy_nodes.contains(&node) && self.node_of(slot, leader) != leader
    }

    /// The node that is listed for a slot of `leader`.
    pub(crate) fn node_of(&self, slot: Slot, leader: NodeId) -> NodeId {
        // A hot slot has moved so that its clients follow.
        if !leader.is_some() || self.leadership.claims.contains_key(&slot) {
            return leader;
        }
        let listed = self.ring.owners(slot).iter().find(|it| self.healthy_nodes.contains(it));
        listed.copied().unwrap_or(leader)
    }
}
