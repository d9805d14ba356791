//! Drops inactive replicas that this node should not hold. Each is dropped only once the slot is
//! durable on its leader; otherwise a slot that has just migrated could be on no disk at a power
//! loss.

use std::collections::BTreeMap;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_wal::position::SlotPosition;

use super::messages::{ANSWER_VALIDITY, query_number_at};
use crate::shard::context::members::TargetPlacement;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::replica::PollMessage;

/// The unneeded inactive replicas of a shard: the position of each, and when to start querying its
/// leader.
#[derive(Debug, Default)]
pub(super) struct UnneededInactiveReplicas(BTreeMap<Slot, (SlotPosition, Moment)>);

impl UnneededInactiveReplicas {
    /// Asks the slot's leader whether the slot is durable, once the inactive replica here has been
    /// unneeded for `ANSWER_VALIDITY`.
    pub(super) fn check_slot(&mut self, slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
        let Some(position) = unneeded_replica_position(slots, env, slot) else {
            self.0.remove(&slot);
            return;
        };
        let now = env.context.now.moment;
        // A poll that the leader answered before it received the slot must still find the replica
        // here.
        let seen = self.0.entry(slot).or_insert((position, now + ANSWER_VALIDITY));
        if seen.0 != position {
            *seen = (position, now + ANSWER_VALIDITY);
        }
        let leader = slots.routes.get(slot).leader;
        if now >= seen.1 && env.peers.is_reachable(leader) {
            let query = PollMessage::DurableQuery.message(slot, query_number_at(seen.1));
            env.peers.send(leader, Lane::Ordinary, query);
        }
    }

    /// Drops the inactive replica now that the leader has the slot on disk, if `number` is that of
    /// the current query and the replica is unchanged.
    pub(super) fn on_leader_confirmed_durable(
        &self,
        slots: &mut Replicas,
        slot: Slot,
        number: u32,
    ) {
        let queried = self.0.get(&slot).filter(|(_, since)| query_number_at(*since) == number);
        if queried
            .zip(slots.inactive_replica(slot))
            .is_some_and(|((position, _), inactive)| *position == inactive.position)
        {
            slots.drop_inactive_replica(slot);
        }
    }
}

/// The position of the slot's inactive replica, if no snapshot will replace it.
fn unneeded_replica_position(slots: &Replicas, env: &ShardEnv, slot: Slot) -> Option<SlotPosition> {
    let (position, route, me) =
        (slots.inactive_replica(slot)?.position, slots.routes.get(slot), env.context.me);
    let TargetPlacement { placement, settled, leaving, .. } = &*env.context.target;
    // A stopping node stays on the ring, and a joining node is not on it yet: both keep everything.
    let is_on_ring = placement.candidates().iter().any(|of| of.id == me);
    let is_unwanted = *settled && is_on_ring != *leaving && !placement.owners(slot).contains(&me);
    (is_unwanted || position.era_and_term() > (route.era, route.term)).then_some(position)
}
