//! Who is taken to be silent.
//!
//! A node that this one has not supported for a while is silent: nobody counts on our support of
//! it any more, so that its slots may be led by another.

use std::collections::BTreeSet;

use piccolo_ring::group::Support as _;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::support::Bonds;

/// What a shard has last seen of who is heard.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    silent: BTreeSet<NodeId>,
    /// Nodes that support this one.
    pub(crate) supporters: BTreeSet<NodeId>,
    /// Everybody there was at the last look: who is no member any more is gone with it.
    known: BTreeSet<NodeId>,
    /// Nodes to which so much is on its way that nothing is said to them again. Empty but for as
    /// long as things are repeated.
    pub(crate) crowded: Vec<NodeId>,
}

/// What is different from the last look.
#[derive(Debug)]
pub(crate) struct RollCall {
    /// Those who are silent, or no members any more, and were neither.
    pub(crate) fallen: Vec<NodeId>,
    /// Those who were silent, and are heard again.
    pub(crate) back: Vec<NodeId>,
}

impl Silence {
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.silent.contains(&node)
    }

    /// Whether a slot's message to a node is left out: one like it follows.
    #[inline]
    pub(super) fn spares(&self, node: NodeId) -> bool {
        self.is_silent(node) || self.crowded.contains(&node)
    }

    /// Looks anew at these peers.
    pub(super) fn look(&mut self, peers: BTreeSet<NodeId>, bonds: &Bonds, now: Moment) -> RollCall {
        let supports = |node: &NodeId| bonds.get(*node).is_some_and(|bond| bond.is_supported(now));
        self.supporters = peers.iter().copied().filter(supports).collect();
        let bonds = bonds.at(now);
        // Whom this node never supported has only just come.
        let is_silent = |node: &NodeId| bonds.epoch(*node) > 0 && bonds.has_lapsed(*node, u64::MAX);
        let silent: BTreeSet<NodeId> = peers.iter().copied().filter(is_silent).collect();
        let fallen = silent.difference(&self.silent).chain(self.known.difference(&peers));
        let back = self.silent.difference(&silent);
        let call = RollCall { fallen: fallen.copied().collect(), back: back.copied().collect() };
        (self.silent, self.known) = (silent, peers);
        call
    }
}
