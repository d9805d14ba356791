//! Assigns every slot to members by walking the hash ring, with a cap on each member's load.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use piccolo_schema::ids::Slot;

use crate::share::{self, WeightedNode};
use crate::token::Ring;

/// The parts of a member that the assignment needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member<'a> {
    pub(crate) name: &'a str,
    pub(crate) zone: &'a str,
    /// `None` counts as a worker of its own.
    pub(crate) worker: Option<&'a str>,
    /// Its relative share of the slots; not zero.
    pub(crate) weight: u16,
    /// Either all members have a team, or none.
    pub(crate) team: Option<u32>,
}

/// The owners of every slot as indexes into `members`: `replicas` entries per slot, in slot order.
///
/// `members` are distinct and sorted by name. `replicas` is from 1 to their number.
pub(crate) fn assign_slot_owners(members: &[Member<'_>], replicas: usize) -> Vec<u16> {
    let (nodes, zones) = weighted_nodes(members);
    let mut replica_caps = share::replica_caps(&nodes, zones, replicas);
    let ring = if members.iter().all(|member| member.team.is_none()) {
        Ring::new(members.iter().map(|member| (member.name, member.weight)))
    } else {
        // Teammates then reach their caps at the same slot, and no slot has owners in two teams.
        for cap in &mut replica_caps {
            *cap = cap.next_multiple_of(replicas as u64).min(Slot::COUNT.into());
        }
        Ring::of_teams(members.iter().filter_map(|it| Some((it.name, it.weight, it.team?))))
    };
    let mut replica_load = NodeSlotLoads::new(replica_caps);
    let mut primary_load = NodeSlotLoads::new(share::primary_caps(&nodes));
    // Assign all primaries first: a primary is a replica too, and must not find its node's replica
    // cap used up. A node's replica cap is never below its primary cap.
    let pick_primary = |slot| {
        let node =
            primary_load.first_below_cap(ring.nodes_clockwise_from(ring_position(slot)), |_| true);
        let node = node.expect("the caps add up to more than all slots");
        primary_load.slots_held_by_node[usize::from(node)] += 1;
        replica_load.slots_held_by_node[usize::from(node)] += 1;
        node
    };
    let slot_primaries: Vec<u16> = Slot::all().map(pick_primary).collect();

    let mut assignment = Assignment::new(&nodes, zones, replicas, replica_load);
    for (slot, first) in Slot::all().zip(slot_primaries) {
        assignment.assign_slot(first, &ring.nodes_clockwise_from(ring_position(slot)));
    }
    assignment.owners
}

/// The most slots that each member may hold a replica of.
pub(crate) fn replica_caps(members: &[Member<'_>], replicas: usize) -> Vec<u64> {
    let (nodes, zones) = weighted_nodes(members);
    share::replica_caps(&nodes, zones, replicas)
}

/// Weight, zone and worker of each member, zones numbered by name, and the number of zones.
fn weighted_nodes<'a>(members: &[Member<'a>]) -> (Vec<WeightedNode>, usize) {
    let names: BTreeSet<&str> = members.iter().map(|member| member.zone).collect();
    let number = |zone: &str| names.iter().take_while(|&&name| name != zone).count();
    let mut firsts = BTreeMap::new();
    let weighted_node = |(index, of): (usize, &Member<'a>)| WeightedNode {
        weight: u64::from(of.weight),
        zone: number(of.zone),
        worker: of.worker.map_or(index, |it| *firsts.entry((of.zone, it)).or_insert(index)),
    };
    (members.iter().enumerate().map(weighted_node).collect(), names.len())
}

/// The state of assigning replicas to members, slot by slot.
struct Assignment<'a> {
    nodes: &'a [WeightedNode],
    zone_count: usize,
    worker_count: usize,
    replicas_per_slot: usize,
    /// How many replicas each node holds so far, primaries included, and its cap.
    replica_load: NodeSlotLoads,
    /// The nodes assigned so far: `replicas_per_slot` entries per slot, in slot order.
    owners: Vec<u16>,
    /// The search for a swap resumes below this index into `owners`.
    swap_search_end: usize,
    /// How many more passes over `owners` the search for a swap may make.
    swap_passes_left: u32,
}

/// The maximum number of passes over all slots in search of swaps, a few milliseconds each. Of 4000
/// random sets of zones, 19 still had a node above its cap, by 3 % at worst. Without zones none
/// had.
const SWAP_PASSES_MAX: u32 = 4;

impl<'a> Assignment<'a> {
    fn new(
        nodes: &'a [WeightedNode],
        zone_count: usize,
        replicas_per_slot: usize,
        replica_load: NodeSlotLoads,
    ) -> Self {
        let owners = Vec::with_capacity(usize::from(Slot::COUNT) * replicas_per_slot);
        let (swap_search_end, swap_passes_left) = (usize::MAX, SWAP_PASSES_MAX);
        Self {
            nodes,
            zone_count,
            worker_count: share::count_workers(nodes),
            replicas_per_slot,
            replica_load,
            owners,
            swap_search_end,
            swap_passes_left,
        }
    }

    /// Assigns the next slot to the primary `first` and to as many nodes along `walk` as it needs.
    /// If all fitting nodes are at their cap, it tries a swap, then overloads the least loaded.
    fn assign_slot(&mut self, first: u16, walk: &(impl Iterator<Item = u16> + Clone)) {
        let begin = self.owners.len();
        self.owners.push(first);
        while self.owners.len() < begin + self.replicas_per_slot {
            let owners = &self.owners[begin..];
            let node = self
                .replica_load
                .first_below_cap(walk.clone(), |node| self.can_add_owner(owners, node))
                .or_else(|| self.free_capacity_by_swap(begin))
                .unwrap_or_else(|| self.least_loaded(begin));
            self.replica_load.slots_held_by_node[usize::from(node)] += 1;
            self.owners.push(node);
        }
    }

    /// Whether `node` may join `owners` of a slot. It must be in a new zone and on a new worker, as
    /// long as one is left.
    fn can_add_owner(&self, owners: &[u16], node: u16) -> bool {
        !owners.contains(&node)
            && spreads(owners, node, self.zone_count, |it| self.zone(it))
            && (self.worker_count == self.nodes.len()
                || spreads(owners, node, self.worker_count, |it| self.worker(it)))
    }

    fn zone(&self, node: u16) -> usize {
        self.nodes[usize::from(node)].zone
    }

    fn worker(&self, node: u16) -> usize {
        self.nodes[usize::from(node)].worker
    }

    /// Frees capacity when every node that fits the slot at `begin` is full, as happens near the
    /// end. A node below its cap takes over a replica of the latest possible earlier slot from a
    /// full node that fits this slot. Returns that formerly full node. `None` once the search
    /// passes are used up.
    fn free_capacity_by_swap(&mut self, begin: usize) -> Option<u16> {
        let replica_load = &self.replica_load;
        let below_cap: Vec<u16> =
            replica_load.node_indexes().filter(|&node| replica_load.is_below_cap(node)).collect();
        let can_add_owner = |node| self.can_add_owner(&self.owners[begin..], node);
        let fits_here: Vec<bool> = replica_load.node_indexes().map(can_add_owner).collect();
        while self.swap_passes_left > 0 {
            let owner_index = (0..self.swap_search_end.min(begin)).rev().find_map(|owner_index| {
                let full = self.owners[owner_index];
                let movable =
                    fits_here[usize::from(full)] && owner_index % self.replicas_per_slot > 0;
                let mut takers =
                    below_cap.iter().filter(|&&node| self.can_take_over_replica(owner_index, node));
                movable.then(|| takers.next())?.map(|&taker| (owner_index, full, taker))
            });
            let Some((owner_index, full, taker)) = owner_index else {
                self.swap_passes_left -= 1;
                self.swap_search_end = usize::MAX;
                continue;
            };
            self.swap_search_end = owner_index;
            self.owners[owner_index] = taker;
            self.replica_load.slots_held_by_node[usize::from(taker)] += 1;
            self.replica_load.slots_held_by_node[usize::from(full)] -= 1;
            return Some(full);
        }
        None
    }

    /// Whether `node` may take over the replica at `owner_index` without reducing the slot's zones
    /// or workers.
    fn can_take_over_replica(&self, owner_index: usize, node: u16) -> bool {
        let begin = owner_index - owner_index % self.replicas_per_slot;
        let slot_owners = &self.owners[begin..begin + self.replicas_per_slot];
        let full = self.owners[owner_index];
        let keeps = |domain: fn(&Self, u16) -> usize| {
            let is_shared = |it| {
                slot_owners.iter().any(|&of| of != full && domain(self, of) == domain(self, it))
            };
            is_shared(full) || !is_shared(node)
        };
        !slot_owners.contains(&node) && keeps(Self::zone) && keeps(Self::worker)
    }

    /// The node with the least load relative to its cap, among those that fit the slot at `begin`.
    fn least_loaded(&self, begin: usize) -> u16 {
        let can_add_owner = |node: &u16| self.can_add_owner(&self.owners[begin..], *node);
        let least_loaded = self
            .replica_load
            .node_indexes()
            .filter(can_add_owner)
            .min_by(|&a, &b| self.replica_load.compare_relative_load(a, b));
        least_loaded.expect("a slot has at most as many replicas as there are nodes")
    }
}

/// Whether `node` adds a failure domain to `owners`, or they are in all `domains` already.
fn spreads(owners: &[u16], node: u16, domains: usize, domain: impl Fn(u16) -> usize) -> bool {
    let is_new = |among: &[u16], node| among.iter().all(|&it| domain(it) != domain(node));
    is_new(owners, node)
        || (0..owners.len()).filter(|&i| is_new(&owners[..i], owners[i])).count() == domains
}

/// The slot's position on the ring. Slots are evenly spaced and in order, so that neighbors share
/// owners.
fn ring_position(slot: Slot) -> u64 {
    u64::from(slot.number()) << (u64::BITS - Slot::COUNT.trailing_zeros())
}

/// How many slots each node holds, and its cap.
struct NodeSlotLoads {
    slots_held_by_node: Vec<u64>,
    slot_cap_by_node: Vec<u64>,
}

impl NodeSlotLoads {
    fn new(slot_cap_by_node: Vec<u64>) -> Self {
        Self { slots_held_by_node: vec![0; slot_cap_by_node.len()], slot_cap_by_node }
    }

    fn node_indexes(&self) -> Range<u16> {
        0..self.slot_cap_by_node.len() as u16
    }

    fn is_below_cap(&self, node: u16) -> bool {
        self.slots_held_by_node[usize::from(node)] < self.slot_cap_by_node[usize::from(node)]
    }

    /// The first node of `walk` that is `fit` and below its cap. Checks first that such a node
    /// exists, since a failed walk visits every token.
    fn first_below_cap(
        &self,
        mut walk: impl Iterator<Item = u16>,
        fit: impl Fn(u16) -> bool,
    ) -> Option<u16> {
        let takes = |node| self.is_below_cap(node) && fit(node);
        self.node_indexes().any(takes).then(|| walk.find(|&node| takes(node)))?
    }

    /// Compares loads relative to their caps, without dividing.
    fn compare_relative_load(&self, a: u16, b: u16) -> Ordering {
        let (a, b) = (usize::from(a), usize::from(b));
        (self.slots_held_by_node[a] * self.slot_cap_by_node[b])
            .cmp(&(self.slots_held_by_node[b] * self.slot_cap_by_node[a]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stable_hash::StableHash;

    #[test]
    fn slots_lie_evenly_and_in_order_on_the_ring() {
        assert_eq!(ring_position(Slot::of_hash(0)), 0);
        assert_eq!(ring_position(Slot::of_hash(1)), 1 << 50);
        assert_eq!(ring_position(Slot::of_hash(16383)), u64::MAX - (1 << 50) + 1);
    }

    fn nodes(zones: &[usize]) -> Vec<WeightedNode> {
        zones
            .iter()
            .zip(0..)
            .map(|(&zone, worker)| WeightedNode { weight: 1, zone, worker })
            .collect()
    }

    fn assignment(nodes: &[WeightedNode], zones: usize, caps: Vec<u64>) -> Assignment<'_> {
        Assignment::new(nodes, zones, 2, NodeSlotLoads::new(caps))
    }

    #[test]
    fn a_full_node_is_passed_by() {
        let mut load = NodeSlotLoads::new(vec![1, 2]);
        load.slots_held_by_node = vec![1, 1];
        assert_eq!(load.first_below_cap([0, 1].into_iter(), |_| true), Some(1));
        assert_eq!(load.first_below_cap([0, 1].into_iter(), |node| node == 0), None);
    }

    /// Only node 2 has capacity, but it holds the slot already. It takes an earlier slot from node
    /// 1.
    #[test]
    fn an_earlier_slot_is_swapped_when_all_fitting_nodes_are_full() {
        let nodes = nodes(&[0; 3]);
        let mut assignment = assignment(&nodes, 1, vec![9, 1, 9]);
        assignment.assign_slot(0, &[1, 2].into_iter());
        assert_eq!(assignment.owners, [0, 1]);
        assignment.replica_load.slot_cap_by_node[0] = 0;
        assignment.assign_slot(2, &[2, 1, 0].into_iter());
        assert_eq!(assignment.owners, [0, 2, 2, 1]);
        assert_eq!(assignment.replica_load.slots_held_by_node, [0, 1, 1]);
    }

    #[test]
    fn the_least_loaded_node_exceeds_its_cap_when_no_swap_helps() {
        let nodes = nodes(&[0; 3]);
        let mut assignment = assignment(&nodes, 1, vec![2, 1, 3]);
        assignment.replica_load.slots_held_by_node = vec![2, 1, 4];
        assignment.assign_slot(0, &[1, 2].into_iter());
        assert_eq!(assignment.owners, [0, 1]);
    }

    #[test]
    fn a_new_zone_outranks_a_full_node() {
        let nodes = nodes(&[0, 0, 1]);
        let mut assignment = assignment(&nodes, 2, vec![9, 9, 0]);
        assignment.assign_slot(0, &[0, 1, 2].into_iter());
        assert_eq!(assignment.owners, [0, 2]);
    }

    /// With random zones and weights no node exceeds its cap, which accounts for both.
    #[test]
    fn caps_hold_for_any_zones_and_weights() {
        let names: Vec<String> = (0..24).map(|node| format!("node-{node:02}")).collect();
        for seed in 0..256 {
            let draw = |what: u64, node: usize, below: u64| {
                StableHash::new().number(seed).number(what).number(node as u64).finish() % below
            };
            let (count, zones) = (3 + draw(0, 0, 22) as usize, 1 + draw(1, 0, 6));
            let (weight, zone) = (1 + draw(2, 0, 4), |node| draw(4, node, zones) as usize);
            let members: Vec<Member<'_>> = (0..count)
                .map(|node| Member {
                    name: &names[node],
                    zone: &names[zone(node)],
                    worker: None,
                    team: None,
                    weight: 1 + draw(3, node, weight) as u16,
                })
                .collect();
            let replicas = count.min(1 + draw(5, 0, 5) as usize);
            let mut held = vec![0; count];
            for node in assign_slot_owners(&members, replicas) {
                held[usize::from(node)] += 1;
            }
            let caps = replica_caps(&members, replicas);
            let over = held.iter().zip(&caps).filter(|(held, cap)| held > cap).count();
            assert_eq!(over, 0, "seed {seed}: {held:?} of {caps:?}, {replicas} of {members:?}");
        }
    }
}
