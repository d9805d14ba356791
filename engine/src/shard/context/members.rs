//! The other nodes, and where slots should be, as the node tells its shards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use piccolo_gossip::State;
use piccolo_ring::group::is_placeholder;
use piccolo_ring::placement::Placement;
use piccolo_schema::features::{COLLECTIONS, DATABASES, RENAMES, SCRIPT_TEXTS};
use piccolo_schema::ids::NodeId;

use crate::support::Bonds;

/// Another node, as shards need to know it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerView {
    /// Its id.
    pub id: NodeId,
    /// Where its shards take in links.
    pub address: SocketAddr,
}

/// A member, as clients are told of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeView {
    /// Its id.
    pub id: NodeId,
    /// Its stable name.
    pub name: String,
    /// Where clients are told to come.
    pub client: SocketAddr,
    /// Where clients of Redis Cluster are told to come.
    pub cluster_client: SocketAddr,
    /// Where other nodes reach it.
    pub peer: SocketAddr,
    /// What it is believed to be.
    pub state: State,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Its share of the ring relative to others.
    pub weight: u16,
    /// Its shards.
    pub shards: u16,
}

/// Who is there.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// Every member that has not left, this one included, by name.
    pub nodes: Vec<NodeView>,
    /// Nodes to have links to; this one is not among them.
    pub peers: Vec<PeerView>,
    /// Nodes that will never come back as what they were: dead for longer than the grace, left,
    /// or followed by a newer life under their name.
    pub gone: BTreeSet<NodeId>,
    /// Those of them that are known to run no more, or to hold nothing: they left, were removed by
    /// an operator, or have a newer life. Who is only dead may go on one day.
    pub over: BTreeSet<NodeId>,
    /// Nodes whose entries take more memory than they may, or did and are not relieved yet; and
    /// percent of it that they take.
    pub full: BTreeMap<NodeId, u32>,
    /// Bytes of entries that every other node may hold; `None` without a limit.
    pub least_room: Option<u64>,
    /// Whether this node sees more than half of the members, or half of them with the lowest
    /// name: only then may it bring back slots of those that are gone.
    pub majority: bool,
    /// What every live member can do: see [`features`](piccolo_schema::features).
    pub features: u64,
    /// Live members whose version knows no collections, and perhaps no databases.
    pub old: BTreeSet<NodeId>,
    /// What this node and each of the others hold of each other.
    pub bonds: Bonds,
    /// Who has to say what it holds before a slot without a leader goes on.
    pub roll: Roll,
    /// Whether three members or more can hold slots, counting those that are down for now.
    pub has_three: bool,
    /// Peers that run, and whose link to this node has been down for a while.
    pub unlinked: BTreeSet<NodeId>,
    /// For the placeholder of each superseded id, the life that this node saw follow it.
    pub successors: BTreeMap<NodeId, NodeId>,
}

/// All members that may hold a copy of a slot, be they live or not.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roll {
    /// When this node asks them.
    pub calls: Calls,
    /// All but this node.
    pub others: Vec<NodeId>,
    /// Those of them whose version knows no roll calls.
    pub unaware: Vec<NodeId>,
    /// Equal at two nodes that know the same lives of the same members.
    pub digest: u32,
    /// Members whose earlier copies are gone: they were removed, or restarted without their data.
    pub wiped: Vec<NodeId>,
}

/// For which slots without a leader a node calls the roll.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Calls {
    /// For none: all copies are in memory, and their voters say who has them.
    #[default]
    Never,
    /// For those of which it has never known a leader: all members may have been started anew.
    UntilRouted,
    /// For all: some member keeps copies on disk.
    Always,
}

impl Members {
    /// Whether all know databases and scripts. One that does not would take any for the first.
    pub(crate) fn have_databases(&self) -> bool {
        self.peers.is_empty() || !self.features & (DATABASES | SCRIPT_TEXTS) == 0
    }

    /// Whether all know collections. One that does not would lose them.
    #[inline]
    pub(crate) fn have_collections(&self) -> bool {
        self.features & COLLECTIONS != 0 || self.peers.is_empty()
    }

    /// Whether all read the record of a rename.
    pub(crate) fn have_renames(&self) -> bool {
        self.features & RENAMES != 0 || self.peers.is_empty()
    }

    /// Whether the entries of another node take more memory than they may.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.full.get(&node).is_some_and(|percent| *percent > 100)
    }

    /// Whether a node is dead or gone, or its link has been down for a while: more than slow.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.unlinked.contains(&node) || !self.node(node).is_some_and(|it| it.state.is_live())
    }

    /// Whether a member is moving everything away.
    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|view| view.id == node && view.state == State::Leaving)
    }

    /// The node that has the vote of `voter`: nobody for a placeholder without a successor.
    pub(crate) fn holder_of(&self, voter: NodeId) -> Option<NodeId> {
        if is_placeholder(voter) { self.successors.get(&voter).copied() } else { Some(voter) }
    }

    /// The member of this id, unless it has left.
    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// Where slots should be.
#[derive(Debug)]
pub struct Wish {
    /// Slot to owners.
    pub placement: Placement,
    /// It has been the same for long enough to move by it.
    pub settled: bool,
    /// This node leaves, and so moves slots by a ring of its own, without the dead.
    pub leaving: bool,
}

impl Default for Wish {
    fn default() -> Self {
        Self { placement: Placement::new(&[], 1), settled: false, leaving: false }
    }
}
