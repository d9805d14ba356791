//! The membership and the target placement of slots, as the node passes them to its shards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use piccolo_command::Command;
use piccolo_gossip::State;
use piccolo_ring::group::{is_placeholder, placeholder_for};
use piccolo_ring::placement::Placement;
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::NodeId;
use piccolo_schema::release::Release;

use crate::lease_grants::PeerLeases;

/// Another node that shards open links to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerView {
    /// Its id.
    pub id: NodeId,
    /// The address at which it accepts links.
    pub address: SocketAddr,
}

/// A member, as it is reported to clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeView {
    /// Its id.
    pub id: NodeId,
    /// Its stable name.
    pub name: String,
    /// Its advertised client address.
    pub client: SocketAddr,
    /// Its advertised address for Redis Cluster clients.
    pub cluster_client: SocketAddr,
    /// Its address for other nodes.
    pub peer: SocketAddr,
    /// Its state according to gossip.
    pub state: State,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Its share of the ring relative to others.
    pub weight: u16,
    /// The number of its shards.
    pub shards: u16,
}

/// This node's view of the cluster membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// Every member that has neither left nor retired, including this node, sorted by name.
    pub nodes: Vec<NodeView>,
    /// The nodes to keep links to, excluding this node.
    pub peers: Vec<PeerView>,
    /// Nodes that are treated as gone: dead for longer than the grace period, retired, left, or
    /// replaced by a newer instance with the same name.
    pub gone: BTreeSet<NodeId>,
    /// The subset of `gone` that is known to have exited or to hold no data: nodes that left, were
    /// removed by an operator, or have a newer instance. A node that is only dead may still return.
    pub over: BTreeSet<NodeId>,
    /// Members that exit soon even if they still hold replicas, or that have stopped.
    pub stopping: BTreeSet<NodeId>,
    /// Those of them that have used half of their drain, stop during a leave, or leave urgently.
    pub short_of_time: BTreeSet<NodeId>,
    /// Nodes that are above their memory limit, or were and have not yet freed enough. The value is
    /// their usage in percent of the limit.
    pub full: BTreeMap<NodeId, u32>,
    /// The smallest memory limit of any other node, in bytes; `None` if none has a limit.
    pub least_room: Option<u64>,
    /// Whether this node sees a quorum: more than half of the members, or half including the one
    /// with the lowest name. Only then may it recover the slots of nodes that are gone.
    pub majority: bool,
    /// The [`features`](piccolo_schema::features) that every live member supports.
    pub features: u64,
    /// The lease grants between this node and each peer, in both directions.
    pub bonds: PeerLeases,
    /// The members that must answer a recovery poll before a leaderless slot is recovered.
    pub roll: PollMembers,
    /// Whether at least three members can hold slots, including members that are temporarily down.
    pub has_three: bool,
    /// Live peers whose link to this node has been down for a while.
    pub unlinked: BTreeSet<NodeId>,
    /// Maps the placeholder of each superseded id to the instance that this node saw succeed it.
    pub successors: BTreeMap<NodeId, NodeId>,
    /// This node has no slots left, and stays a member only until the elements that its blocking
    /// commands have popped are delivered or put back. Its shards pause pops.
    pub is_about_to_depart: bool,
}

/// The participants of a recovery poll: all members that may hold a replica, live or not.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PollMembers {
    /// For which slots this node starts recovery polls.
    pub calls: PollMode,
    /// All participants except this node.
    pub others: Vec<NodeId>,
    /// Equal on two nodes that know the same instances of the same members.
    pub digest: u32,
    /// Members whose earlier replicas are lost: they were removed, or restarted without their data.
    pub wiped: Vec<NodeId>,
}

/// For which leaderless slots a node starts a recovery poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PollMode {
    /// For none: all replicas are in memory, and a slot's config names the nodes that hold them.
    #[default]
    Never,
    /// For slots whose leader this node has never known: all members may have restarted.
    UntilRouted,
    /// For all: some member keeps replicas on disk.
    Always,
}

impl Members {
    /// Whether every live member has all these [`features`](piccolo_schema::features).
    #[inline]
    pub(crate) fn supports(&self, features: u64) -> bool {
        self.lacking(features) == 0
    }

    /// Those of `features` that some live member lacks. A node without peers has the capabilities
    /// of this build even before its first view, except those that `--compatible-with` hides.
    #[inline]
    pub(crate) fn lacking(&self, features: u64) -> u64 {
        let lacking = features & !self.features;
        if lacking == 0 || !self.peers.is_empty() {
            return lacking;
        }
        lacking & !if self.features == 0 { SUPPORTED } else { SUPPORTED & Release::OLDEST.features }
    }

    /// The features that `command` requires, and that some member lacks.
    #[inline]
    pub(crate) fn lacking_for(&self, command: &Command) -> u64 {
        if self.supports(SUPPORTED) { 0 } else { self.lacking(command.requires()) }
    }

    /// Whether another node is above its memory limit now, and not just still listed in `full`.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.full.get(&node).is_some_and(|percent| *percent > 100)
    }

    /// Whether a node is dead or gone, or its link has been down for a while. A slow node is not
    /// down.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.unlinked.contains(&node) || !self.node(node).is_some_and(|it| it.state.is_live())
    }

    /// Whether a member is leaving the cluster, and so migrating all its slots away.
    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|view| view.id == node && view.state == State::Leaving)
    }

    /// Whether a voter is one of the `stopping` members, or the placeholder for one.
    pub(crate) fn is_stopping(&self, voter: NodeId) -> bool {
        self.stopping.iter().any(|it| voter == *it || voter == placeholder_for(*it))
    }

    /// The node that holds the vote of `voter`; `None` for a placeholder without a successor.
    pub(crate) fn vote_holder_of(&self, voter: NodeId) -> Option<NodeId> {
        if is_placeholder(voter) { self.successors.get(&voter).copied() } else { Some(voter) }
    }

    /// The member with this id, unless it has left.
    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// The target placement: which nodes should hold each slot.
#[derive(Debug)]
pub struct TargetPlacement {
    /// Maps each slot to its owners.
    pub placement: Placement,
    /// The placement has been stable for long enough to start rebalancing.
    pub settled: bool,
    /// This node is leaving, so it migrates slots by its own ring, which excludes dead members.
    pub leaving: bool,
}

impl Default for TargetPlacement {
    fn default() -> Self {
        Self { placement: Placement::new(&[], 1), settled: false, leaving: false }
    }
}
