//! Describes the current state of the nodes.

use piccolo_gossip::Member;
use piccolo_schema::ids::Slot;

use super::letter;
use super::messages::Names;
use crate::cluster::Instance;
use crate::world::World;

pub(super) fn nodes(world: &World) -> impl Iterator<Item = (char, &Instance)> {
    world.hosts.iter().filter_map(|host| Some((letter(host.index), host.instance.as_ref()?)))
}

pub(super) fn replicas(world: &World, names: &Names, key: &str, slot: Slot) -> Vec<String> {
    let describe = |(node, instance): (char, &Instance)| {
        let Some(replica) = instance.probe(slot) else {
            return format!("{key} at {node}: no replica");
        };
        let role = if replica.leads { "leader" } else { "follower" };
        let (last, config) = (names.version(slot, replica.last), names.config(replica.config));
        format!("{key} at {node}: {role} last={last} keys={} {config}", replica.entries)
    };
    nodes(world).map(describe).collect()
}

/// The nodes that should hold a slot according to the first running node, the leader first.
pub(super) fn owners(world: &World, names: &Names, slot: Slot) -> Vec<String> {
    let owners = nodes(world).take(1).flat_map(|(_, it)| it.node.target().placement.owners(slot));
    owners.map(|owner| names.of(*owner)).collect()
}

/// How many slots each node should lead, and what has changed since `previous`, which is updated.
pub(super) fn ring(world: &World, previous: &mut Vec<Option<usize>>) -> Vec<String> {
    let Some(&first) = world.running().first() else { return Vec::new() };
    let leaders = world.target_leaders(first);
    let share = |host| {
        format!("{}={}", letter(host), leaders.iter().filter(|it| **it == Some(host)).count())
    };
    let shares: Vec<String> = world.running().into_iter().map(share).collect();
    let mut lines = vec![format!("slots led: {}", shares.join(" "))];
    if !previous.is_empty() {
        let moved = previous.iter().zip(&leaders).filter(|(old, new)| old != new).count();
        lines.push(format!("{moved} of {} slots have a new leader", Slot::COUNT));
    }
    *previous = leaders;
    lines
}

/// What each node believes about each other.
pub(super) fn members(world: &World, names: &Names) -> Vec<String> {
    let mut lines = Vec::new();
    for (node, instance) in nodes(world) {
        let others = instance.node.members().filter(|it| it.id != instance.node.me());
        lines.extend(others.map(|Member { id, state, incarnation, .. }| {
            format!("{node} sees {}: {} incarnation={incarnation}", names.of(*id), state.as_str())
        }));
    }
    lines.sort();
    lines
}

/// The nodes that take themselves for a slot's leader.
pub(super) fn leases(world: &World, names: &Names, slot: Slot) -> impl Iterator<Item = String> {
    nodes(world).filter_map(move |(node, instance)| {
        let replica = instance.probe(slot).filter(|it| it.serves)?;
        let is_valid = replica.leased_until > instance.clock(world.time.now).moment;
        let lease = if is_valid { "with a lease" } else { "without a lease" };
        Some(format!(
            "{node} leads slot {slot} in term {}, {lease}",
            names.term(slot, replica.term)
        ))
    })
}
