//! The model of lease grants: a grant may expire whenever a replica checks it.

use std::cell::Cell;

use piccolo_ring::group::LeaseGrants;
use piccolo_schema::ids::NodeId;

use crate::{NODES, node_of};

/// The epoch of a node's lease grant to each other node.
///
/// Time and heartbeats are left out. At each check of a grant, the model explores both outcomes:
/// expired and not expired. If the grant has expired, the holder's lease expired earlier, because a
/// lease is shorter than its grant. Right afterward the grant may be renewed under the current
/// epoch. So a leader may always rely on the current epoch of every node: a late or lost heartbeat
/// reply only makes it serve less.
pub(crate) type Epochs = [u8; NODES];

/// The initial epoch of every grant.
pub(crate) const FIRST_EPOCH: u8 = 1;

/// The grants of one node, as its shards read and withdraw them during one step.
pub(crate) struct ModelGrants {
    pub(crate) epochs: Cell<Epochs>,
    /// The grants of the node's previous instance, until they have expired.
    pub(crate) earlier: Cell<Option<Epochs>>,
    /// Every grant that is checked in this step has expired.
    pub(crate) expired: bool,
}

impl LeaseGrants for ModelGrants {
    fn epoch(&self, node: NodeId) -> u64 {
        self.epochs.get()[usize::from(node_of(node))].into()
    }

    fn has_lapsed(&self, node: NodeId, epoch: u64) -> bool {
        self.expired || self.epoch(node) > epoch
    }

    fn withdraw(&self, node: NodeId, epoch: u64) -> bool {
        if self.expired && self.epoch(node) <= epoch {
            let mut epochs = self.epochs.get();
            epochs[usize::from(node_of(node))] += 1;
            self.epochs.set(epochs);
        }
        self.epoch(node) > epoch
    }

    fn may_have_earlier_grants(&self) -> bool {
        self.earlier.update(|earlier| earlier.filter(|_| !self.expired));
        self.earlier.get().is_some()
    }
}
