//! Routes requests to the leader of their slot, and handles route updates.

use piccolo_ring::group::{Group, Lane};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::slot_message::Route;

use super::Slots;
use super::marks::Event;
use super::routes::Destination;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

impl Slots {
    /// The current destination of a request of `bytes` bytes for `slot`.
    pub(crate) fn destination(&self, context: &Context, slot: Slot, bytes: usize) -> Destination {
        let shard = self.shard_of(slot);
        let route = self.routes.get(slot);
        // Avoids reading the replica: most commands are not for it, and it would be a cache miss.
        if self.routes.is_here(slot) {
            return Destination::Here;
        }
        if !route.leader.is_some() {
            Destination::Nowhere
        } else if route.leader != context.me {
            Self::to_peer(route.leader, bytes)
        } else if shard != context.index {
            Destination::Sibling(shard)
        } else {
            Destination::Nowhere
        }
    }

    fn to_peer(node: NodeId, bytes: usize) -> Destination {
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
        let route = *self.routes.get(slot);
        let has_lower_leader = |group: &Group| {
            group.era() == route.era
                && self.is_behind_route(group)
                && env.peers.is_reachable(group.leader())
        };
        if env.context.members.over.contains(&route.leader)
            && self.group(slot).is_some_and(has_lower_leader)
        {
            self.with_group(env, self.slot_index(slot), |group, grants, out| {
                group.depose_leader(route.term, grants, out);
            });
        }
    }

    /// Updates the route from the leader that the replica at `slot_index` knows.
    pub(super) fn learn_own_route(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
    ) -> Option<Route> {
        let route = self.local_slots[slot_index].group.as_ref()?.route();
        self.learn_route(env, &route, true);
        Some(route)
    }

    /// Handles a route update. With `notify_siblings`, also passes it to the sibling shards.
    pub(crate) fn learn_route(&mut self, env: &mut ShardEnv, route: &Route, notify_siblings: bool) {
        if !self.routes.learn(route) {
            return;
        }
        let slot = route.slot;
        if notify_siblings {
            env.mesh.broadcast_route(*route);
        }
        if self.shard_of(slot) != env.context.index {
            return;
        }
        self.marks.needs_recount.insert(slot);
        self.new_routes.push(*route);
        let slot_index = self.slot_index(slot);
        if !self.is_settled(env, slot_index) {
            self.marks.unsettled.insert(slot);
        }
        if let Some(group) = &self.local_slots[slot_index].group
            && group.era() < route.era
            && route.leader != env.context.me
        {
            // Another node has recovered the slot in a new era, so this replica is obsolete.
            if group.is_leader() {
                let keys = self.local_slots[slot_index].table.len();
                self.marks.events.push((slot, Event::TakenOver { keys }));
            }
            self.discard(env, slot_index);
        }
    }
}
