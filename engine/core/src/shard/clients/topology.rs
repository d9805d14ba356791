//! The slot ranges that each node leads, as reported to clients.

use std::collections::BTreeMap;

use piccolo_gossip::State;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::kv;

use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;
use crate::shard::replicas::routes::Routes;

/// Consecutive slots that one node leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaderSlotRange {
    pub(crate) first_slot: u16,
    pub(crate) last_slot: u16,
    /// The leader's index in the list of nodes.
    pub(crate) leader_index: usize,
}

/// Slots that are listed under a node that forwards their commands to the leader.
pub(crate) type ProxiedSlots = BTreeMap<Slot, NodeId>;

/// One slot of the home node for each other healthy node.
///
/// Many Redis Cluster clients forget a node that has no slot. They would know no other address if
/// the home node failed, and their SCAN or FLUSHALL would skip nodes once the leaders had spread.
pub(crate) fn proxied_slots(env: &ShardEnv, routes: &Routes) -> ProxiedSlots {
    let leadership = &env.context.conditions.leadership;
    let is_healthy = |&&NodeView { id, state, .. }: &&NodeView| {
        state == State::Alive
            && !leadership.faults.contains_key(&id)
            && !env.peers.liveness.is_silent(id)
    };
    let nodes = env.context.members.nodes.iter().filter(is_healthy);
    nodes
        .map(|node| (slot_proxied_by(node.id), node.id))
        .filter(|(slot, _)| leadership.home == Some(routes.get(*slot).leader))
        .collect()
}

/// Whether some node may list a slot of `leader` under this one. The nodes learn at different times
/// that the home node has changed, so this includes a recent one.
pub(crate) fn is_proxied_here(context: &Context, slot: Slot, leader: NodeId) -> bool {
    slot == slot_proxied_by(context.me)
        && context.conditions.leadership.affected_nodes.contains(&leader)
}

/// It stays the same when members change, and when a node restarts on its data directory.
fn slot_proxied_by(node: NodeId) -> Slot {
    Slot::of_hash(node.0 as u16)
}

/// The ranges of all leaders, in slot order. Slots whose leader is unknown or not a member are
/// omitted.
pub(crate) fn leader_slot_ranges(
    members: &Members,
    routes: &Routes,
    proxied: &ProxiedSlots,
) -> Vec<LeaderSlotRange> {
    let mut ranges: Vec<LeaderSlotRange> = Vec::new();
    let mut known: Option<(NodeId, Option<usize>)> = None;
    for slot in Slot::all() {
        let leader = proxied.get(&slot).copied().unwrap_or_else(|| routes.get(slot).leader);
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
    let ranges = leader_slot_ranges(members, routes, &ProxiedSlots::new());
    kv::Topology {
        nodes: members.nodes.iter().map(node).collect(),
        leaders: ranges.into_iter().map(range).collect(),
    }
}
