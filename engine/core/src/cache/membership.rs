//! What gossip and heartbeats say about the members, and which of them can change the list.

use std::collections::BTreeSet;

use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::cache::ActiveList;

use crate::quorum::{Tie, is_quorum};

/// One node's view of the members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Membership {
    /// The members that have not left, including this node and dead ones. Retired ones are omitted
    /// if the others would know of their return.
    pub(crate) members: BTreeSet<NodeId>,
    /// Those that no list may admit, because they are retired or their return is not stored yet.
    pub(crate) inadmissible: BTreeSet<NodeId>,
    /// Those whose heartbeats have stopped.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The processes that have left, were removed, or have a successor. Gossip admits a successor
    /// only if it proves the end of the process, or once that process is excluded.
    pub(crate) ended: BTreeSet<NodeId>,
    /// This node is about to exit.
    pub(crate) resigns: bool,
}

impl Membership {
    pub(super) fn is_heard(&self, node: NodeId) -> bool {
        self.members.contains(&node) && !self.silent.contains(&node)
    }

    pub(crate) fn hears_majority(&self, list: &ActiveList) -> bool {
        is_majority(list, |node| self.is_heard(node))
    }

    /// Equal on nodes that know the same members, since ids are random.
    pub(super) fn digest(&self) -> u64 {
        self.members.iter().fold(0, |digest, id| digest ^ id.0 as u64 ^ (id.0 >> 64) as u64)
    }

    /// Whether these nodes can change `list`. Half suffice if the other half has ended, because
    /// that half cannot have changed the list alone.
    pub(super) fn is_quorum(&self, list: &ActiveList, has_voted: impl Fn(NodeId) -> bool) -> bool {
        let mut remaining = list.nodes.keys().copied().filter(|node| !self.ended.contains(node));
        is_majority(list, &has_voted)
            || 2 * remaining.clone().count() >= list.nodes.len().max(1) && remaining.all(has_voted)
    }

    /// Whether `list` would lack a quorum even if every member returned.
    pub(super) fn has_lost_quorum(&self, list: &ActiveList) -> bool {
        !self.is_quorum(list, |node| self.members.contains(&node))
    }

    /// The silent members without which `list` cannot change.
    pub(crate) fn awaited(&self, list: &ActiveList) -> Vec<NodeId> {
        let needs_all = self.has_lost_quorum(list);
        let is_blocked = !self.is_quorum(list, |node| self.is_heard(node));
        let is_awaited = |node: &NodeId| is_blocked && (needs_all || list.contains(*node));
        self.silent.iter().copied().filter(is_awaited).collect()
    }
}

pub(super) fn is_majority(list: &ActiveList, includes: impl Fn(NodeId) -> bool) -> bool {
    is_quorum(list.nodes.keys().copied().map(includes), Tie::Lost)
}
