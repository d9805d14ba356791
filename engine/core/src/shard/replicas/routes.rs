//! Routing: the table of each slot's leader as far as this shard knows, its updates, and the
//! destination of a request.

mod table;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use piccolo_ring::group::{Group, Lane};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::link::ROUTE_RANGES;
use piccolo_schema::slot_message::Route;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;

use super::observer::Observer;
use super::pending_checks::ReplicaEvent;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::{Requester, SlotWorkRequest};
use crate::shard::protocol::answer::Answer;
use table::RouteTable;

/// Slots per range. Nodes compare their routes by one digest for each range.
const SLOTS_PER_DIGEST_RANGE: usize = Slot::COUNT as usize / ROUTE_RANGES;

/// A route for every slot. The greater (era, term) wins, so the order of updates does not matter.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The last known leader of every slot in the cluster.
    table: RouteTable,
    /// For each range of slots, the XOR of the hashes of its routes. Nodes compare them.
    digests: [u64; ROUTE_RANGES],
    change_count: u64,
    /// Empty until the first sweep.
    slots_by_leader: OnceCell<BTreeMap<NodeId, SlotSet>>,
    /// Slots whose requests this shard executes or holds, regardless of their routes.
    slots_served_or_held_here: SlotSet,
    /// How often a slot has entered or left `slots_served_or_held_here`.
    handled_here_change_count: u64,
}

impl Default for Routes {
    /// A table in which no leader is known.
    fn default() -> Self {
        Self {
            table: RouteTable::default(),
            digests: [0; ROUTE_RANGES],
            change_count: 0,
            slots_by_leader: OnceCell::new(),
            slots_served_or_held_here: SlotSet::default(),
            handled_here_change_count: 0,
        }
    }
}

impl Routes {
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> Route {
        self.table.get(slot)
    }

    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        self.table.prefetch(slot);
    }

    /// Stores a route that names a leader, if its era and term are greater, or equal with no leader
    /// known. Returns whether the table changed.
    pub(super) fn merge_route(&mut self, route: &Route) -> bool {
        let known = self.table.get(route.slot);
        let newer = (route.era, route.term) > (known.era, known.term);
        let fills_in_leader = (route.era, route.term) == (known.era, known.term)
            && !known.leader.is_some()
            && route.leader.is_some();
        if !route.leader.is_some() || !(newer || fills_in_leader) {
            return false;
        }
        let digest = &mut self.digests[route.slot.index() / SLOTS_PER_DIGEST_RANGE];
        *digest ^= route_hash(&known) ^ route_hash(route);
        self.table.set(*route);
        self.change_count += 1;
        if let Some(by_leader) = self.slots_by_leader.get_mut() {
            let of_former = by_leader.entry(known.leader).or_default();
            of_former.remove(route.slot);
            if of_former.is_empty() {
                by_leader.remove(&known.leader);
            }
            by_leader.entry(route.leader).or_default().insert(route.slot);
        }
        true
    }

    /// The slots of each known leader. The others are under [`NodeId::NONE`].
    pub(crate) fn slots_by_leader(&self) -> &BTreeMap<NodeId, SlotSet> {
        self.slots_by_leader.get_or_init(|| {
            let mut by_leader = BTreeMap::<_, SlotSet>::new();
            for slot in Slot::all() {
                by_leader.entry(self.table.get(slot).leader).or_default().insert(slot);
            }
            by_leader
        })
    }

    /// The number of changes so far. Equal counts mean equal routes.
    pub(crate) fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Whether this shard executes or holds the requests for `slot`, regardless of its route.
    #[inline]
    pub(super) fn is_handled_here(&self, slot: Slot) -> bool {
        self.slots_served_or_held_here.contains(slot)
    }

    #[inline]
    pub(super) fn set_handled_here(&mut self, slot: Slot, is_handled_here: bool) {
        if self.slots_served_or_held_here.contains(slot) != is_handled_here {
            self.slots_served_or_held_here.set(slot, is_handled_here);
            self.handled_here_change_count += 1;
        }
    }

    /// The number of changes so far to the routes and to the set of slots handled here.
    /// Equal counts mean equal destinations. An election changes a destination before it changes a
    /// route, because a candidate holds requests itself.
    #[inline]
    pub(crate) fn destination_change_count(&self) -> u64 {
        self.change_count + self.handled_here_change_count
    }

    /// One hash of the routes for each range of slots, by which nodes find differences.
    pub(crate) fn digests(&self) -> &[u64; ROUTE_RANGES] {
        &self.digests
    }

    /// The routes in the ranges whose digests differ from `theirs`.
    pub(crate) fn routes_in_differing_ranges(
        &self,
        theirs: &[u64; ROUTE_RANGES],
    ) -> impl Iterator<Item = Route> {
        let ranges = (0..ROUTE_RANGES).filter(|range| self.digests[*range] != theirs[*range]);
        ranges
            .flat_map(|range| range * SLOTS_PER_DIGEST_RANGE..(range + 1) * SLOTS_PER_DIGEST_RANGE)
            .map(|number| self.get(Slot::of_hash(number as u16)))
            .filter(|route| route.leader.is_some())
    }
}

/// A hash that is equal on every node: multiplications and shifts with splitmix64's constants.
fn route_hash(route: &Route) -> u64 {
    if !route.leader.is_some() {
        return 0;
    }
    let leader = (route.leader.0 >> 64) as u64 ^ route.leader.0 as u64;
    let slot_and_term = u64::from(route.slot.number()) << 32 | u64::from(route.term.0);
    let mut x =
        leader.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ slot_and_term ^ route.era.0.rotate_left(24);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Where the leader of a slot is believed to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Destination {
    /// In this shard.
    Here,
    /// In another shard of this node.
    Sibling(u16),
    /// On another node, reached over this lane.
    Peer(NodeId, Lane),
    /// No leader is known.
    Unknown,
}

impl Destination {
    /// Whether it uses the bulk link, where small requests on the ordinary link may overtake it.
    pub(crate) fn is_bulk(self) -> bool {
        matches!(self, Self::Peer(_, Lane::Bulk))
    }
}

impl<O: Observer> Replicas<O> {
    /// Answers with the best known route, and fences the later requests of the same requester.
    pub(crate) fn redirect(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let local_slot = &mut self.local_slots[slot_index];
        local_slot.raise_fence(work, env.context.now.moment);
        let mut route = self.routes.get(work.head.slot);
        if let Some(group) = &local_slot.group
            && (group.era(), group.term()) > (route.era, route.term)
            && group.leader().is_some()
        {
            route = group.route();
        }
        env.answer(requester, Answer::Redirect(route));
    }

    /// The current destination of a request of `bytes` bytes for `slot`.
    pub(crate) fn destination(&self, context: &Context, slot: Slot, bytes: usize) -> Destination {
        let shard = self.shard_of(slot);
        // Avoids reading the replica: most commands are not for it, and it would be a cache miss.
        if self.routes.is_handled_here(slot) {
            return Destination::Here;
        }
        let route = self.routes.get(slot);
        if !route.leader.is_some() {
            Destination::Unknown
        } else if route.leader != context.me {
            Self::peer_destination(route.leader, bytes)
        } else if shard != context.index {
            Destination::Sibling(shard)
        } else {
            Destination::Unknown
        }
    }

    /// Whether the replica at `slot_index` executes or holds requests. A candidate holds none while
    /// only requests reach the leader, because the other voters are unlikely to replace it.
    #[inline]
    pub(crate) fn accepts_requests(&self, env: &ShardEnv, slot_index: usize) -> bool {
        let local_slot = &self.local_slots[slot_index];
        local_slot.accepts_requests()
            && local_slot.group.as_ref().is_some_and(|group| {
                group.is_leader()
                    || !env.peers.takes_only_requests(self.routes.get(group.slot()).leader)
            })
    }

    /// Makes the candidates forward their requests to a leader that a relay now reaches.
    pub(crate) fn on_link_relayed(&mut self, env: &ShardEnv) {
        for slot_index in 0..self.local_slots.len() {
            self.routes
                .set_handled_here(self.slot_at(slot_index), self.accepts_requests(env, slot_index));
        }
    }

    /// The destination on `node`: over the bulk lane if the request is long, else the ordinary one.
    fn peer_destination(node: NodeId, bytes: usize) -> Destination {
        let lane = if bytes > ORDINARY_BYTES_MAX { Lane::Bulk } else { Lane::Ordinary };
        Destination::Peer(node, lane)
    }

    /// Whether the routes name a leader of a later era or term than `group` has seen.
    pub(crate) fn is_behind_route(&self, group: &Group) -> bool {
        let route = self.routes.get(group.slot());
        (route.era, route.term) > (group.era(), group.term())
    }

    /// Forces an election if the slot's leader has a lower term than the route of a node that will
    /// never return. Only the route of a higher term can replace that route.
    pub(crate) fn adopt_term_of_lost_leader(&mut self, env: &mut ShardEnv, slot: Slot) {
        let route = self.routes.get(slot);
        let has_lower_leader = |group: &Group| {
            group.era() == route.era
                && self.is_behind_route(group)
                && env.peers.is_reachable(group.leader())
        };
        if env.context.members.over.contains(&route.leader)
            && self.group(slot).is_some_and(has_lower_leader)
        {
            self.with_group_then_run_effects(env, self.slot_index(slot), |group, grants, out| {
                group.depose_leader(route.term, grants, out);
            });
        }
    }

    /// Makes a replaced leader step down if no message of the new term may arrive: only requests
    /// reach its successor, or the slot has moved on to nodes that it does not replicate with.
    pub(crate) fn step_down_if_replaced(&mut self, env: &mut ShardEnv, slot: Slot) {
        let successor = self.routes.get(slot).leader;
        let is_replaced_unheard = |group: &Group| {
            group.is_leader()
                && self.is_behind_route(group)
                && (env.peers.takes_only_requests(successor) || !group.config().has(successor))
        };
        if self.group(slot).is_some_and(is_replaced_unheard) {
            self.with_group_then_run_effects(env, self.slot_index(slot), Group::step_down);
        }
    }

    /// Updates the route from the leader that the replica at `slot_index` knows, and tells the
    /// siblings. Returns the replica's route, new or not; `None` without a replica.
    pub(super) fn learn_own_route(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
    ) -> Option<Route> {
        let route = self.local_slots[slot_index].group.as_ref()?.route();
        self.learn_route(env, &route, true);
        Some(route)
    }

    /// Merges a route, and does nothing more unless it is new. With `notify_siblings`, passes it to
    /// the sibling shards. Discards this shard's replica if another node leads a later era.
    pub(crate) fn learn_route(&mut self, env: &mut ShardEnv, route: &Route, notify_siblings: bool) {
        if !self.routes.merge_route(route) {
            return;
        }
        let slot = route.slot;
        if notify_siblings {
            env.mesh.broadcast_route(*route);
        }
        if self.shard_of(slot) != env.context.index {
            return;
        }
        self.pending_checks.needs_recount.insert(slot);
        self.new_routes.push(*route);
        let slot_index = self.slot_index(slot);
        if !self.is_replica_idle(env, slot_index) {
            self.pending_checks.slots_to_check_for_retransmit.insert(slot);
        }
        if let Some(group) = &self.local_slots[slot_index].group
            && group.era() < route.era
            && route.leader != env.context.me
        {
            // Another node has recovered the slot in a new era, so this replica is obsolete.
            if group.is_leader() {
                let keys = self.local_slots[slot_index].table.len();
                self.pending_checks.events.push((slot, ReplicaEvent::TakenOver { keys }));
            }
            self.discard_replica(env, slot_index);
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{Era, Term};

    use super::*;

    fn route(slot: u16, term: u32, leader: u128) -> Route {
        let slot = Slot::new(slot).unwrap();
        Route { slot, era: Era::FIRST, term: Term(term), leader: NodeId(leader) }
    }

    #[test]
    fn updates_in_any_order_give_the_same_routes_and_digests() {
        let updates = [route(5, 1, 7), route(5, 2, 8), route(300, 1, 7), route(5, 1, 7)];
        let (mut forth, mut back) = (Routes::default(), Routes::default());
        assert_eq!(updates.map(|route| forth.merge_route(&route)), [true, true, true, false]);
        let back_again = [updates[3], updates[2], updates[1], updates[0]];
        assert_eq!(back_again.map(|route| back.merge_route(&route)), [true, true, true, false]);
        assert!(Slot::all().all(|slot| forth.get(slot) == back.get(slot)));
        assert_eq!(forth.digests(), back.digests());
        assert_eq!(forth.routes_in_differing_ranges(back.digests()).count(), 0);
        let empty = Routes::default();
        assert_eq!(
            forth.routes_in_differing_ranges(empty.digests()).collect::<Vec<_>>(),
            [route(5, 2, 8), route(300, 1, 7)]
        );
    }
}
