//! The slot ranges that each node leads, as reported to clients.

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::kv;

use crate::leadership::listing::SlotListing;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::replicas::routes::Routes;

/// Consecutive slots that one node leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaderSlotRange {
    pub(crate) first_slot: u16,
    pub(crate) last_slot: u16,
    /// The leader's index in the list of nodes.
    pub(crate) leader_index: usize,
}

/// The node under which the cluster port lists a slot of `leader`, and includes it in KEYS,
/// FLUSHALL and the like. All nodes must agree on it.
pub(crate) fn listed_node(context: &Context, slot: Slot, leader: NodeId) -> NodeId {
    context.conditions.slot_listing.as_ref().map_or(leader, |it| it.node_of(slot, leader))
}

/// The ranges of all leaders, in slot order. Slots whose leader is unknown or not a member are
/// omitted. With a `listing`, the listed nodes count as the leaders.
pub(crate) fn leader_slot_ranges(
    members: &Members,
    routes: &Routes,
    listing: Option<&SlotListing>,
) -> Vec<LeaderSlotRange> {
    let mut ranges: Vec<LeaderSlotRange> = Vec::new();
    let mut known: Option<(NodeId, Option<usize>)> = None;
    for slot in Slot::all() {
        let leader = routes.get(slot).leader;
        let leader = listing.map_or(leader, |it| it.node_of(slot, leader));
        let node = match known {
            Some((id, node)) if id == leader => node,
            _ => members.nodes.iter().position(|node| node.id == leader),
        };
        known = Some((leader, node));
        let Some(leader_index) = node else { continue };
        let number = slot.number();
        match ranges.last_mut() {
            Some(range) if range.leader_index == leader_index && range.last_slot + 1 == number => {
                range.last_slot = number;
            }
            _ => {
                ranges.push(LeaderSlotRange {
                    first_slot: number,
                    last_slot: number,
                    leader_index,
                });
            }
        }
    }
    ranges
}

/// The nodes and their ranges, for native clients.
pub(super) fn native_topology(members: &Members, routes: &Routes) -> kv::Topology {
    let node = |node: &NodeView| kv::Node {
        name: node.name.clone(),
        client: node.client.to_string(),
        state: node.state.as_str().to_owned(),
        zone: node.zone.clone(),
        weight: node.weight,
        shards: node.shards,
    };
    let range = |range: LeaderSlotRange| kv::Range {
        first: range.first_slot,
        last: range.last_slot,
        node: range.leader_index as u16,
    };
    let ranges = leader_slot_ranges(members, routes, None);
    kv::Topology {
        nodes: members.nodes.iter().map(node).collect(),
        leaders: ranges.into_iter().map(range).collect(),
    }
}
