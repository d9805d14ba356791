//! The interface between a node and its shards.
//!
//! A [`ClusterView`] goes down, in order with the node's [control](crate::shard::Control)
//! messages. A `ShardReport` comes up, of which only the latest counts. What must not wait in a
//! queue is in `SharedState`, or in the [leases](crate::lease_grants).

pub(crate) mod disks;
pub(crate) mod report;
pub(crate) mod shared;

use std::sync::Arc;

use piccolo_schema::ids::NodeId;

use crate::leadership::Leadership;
use crate::leadership::listing::SlotListing;
use crate::pace::Pace;
use crate::shard::{Members, NodeView, TargetPlacement};
use disks::MemberDisks;
pub(crate) use report::{ShardReport, ShardReports};

/// The node's view of its cluster, on which the shards act.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub(crate) members: Arc<Members>,
    /// The peers that the roster on disk may not list yet.
    pub(crate) unstored_peers: Vec<NodeId>,
    /// The retired members that `members` omits, and whose processes may still run.
    pub(crate) retired_nodes: Vec<NodeView>,
    pub(crate) target: Arc<TargetPlacement>,
    pub(crate) is_rebalancing_paused: bool,
    pub(crate) conditions: Conditions,
}

impl ClusterView {
    /// The view of a shard that has no node, as in tests.
    pub fn of_members(members: Members) -> Self {
        Self { members: members.into(), ..Self::default() }
    }

    /// The most direct links that a node with this many shards has: each shard on either side
    /// opens two.
    pub fn link_count(&self, shards: u16) -> u64 {
        let live = self.members.nodes.iter().filter(|node| node.state.is_live());
        let with_all: u64 = live.map(|node| u64::from(node.shards) + u64::from(shards)).sum();
        // One of those is this node.
        2 * with_all.saturating_sub(2 * u64::from(shards))
    }
}

/// The inputs to elections, votes and replies beyond membership and placement. A change sends every
/// shard a view, so they are decisions and not measurements.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) disks: MemberDisks,
    pub(crate) leadership: Arc<Leadership>,
    /// `None` while cluster clients find each slot under its leader.
    pub(crate) slot_listing: Option<SlotListing>,
    /// The node's previous instance may have made long grants.
    pub(crate) has_earlier_long_grants: bool,
    /// The node's time has yet to be compared with a peer's.
    pub(crate) is_time_unchecked: bool,
    /// The node still hopes for a peer's time. An only voter does not campaign meanwhile.
    pub(crate) awaits_peer_time: bool,
    /// Some slot lacks a replica, by the members' reports.
    pub(crate) has_short_slots: bool,
    /// Most slots take no writes through this node.
    pub(crate) are_most_slots_unwritable: bool,
    /// The pace of rebalancing that the members' clients tolerate.
    pub(crate) pace: Pace,
}
