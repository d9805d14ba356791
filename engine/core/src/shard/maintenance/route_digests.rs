//! Anti-entropy for routes: a shard sends its route digests to each peer in turn, and the peer
//! answers with the routes that differ.
//!
//! The digests also show whether an idle link works. So a shard that shares slots with few of many
//! peers sends every second digest to one of those.

use std::time::Duration;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::ROUTE_RANGES;
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::RequestingShard;

/// Time between two sends of route digests.
const SEND_INTERVAL: Duration = Duration::from_millis(500);

/// In a large cluster, only one in this many rounds scans the slots for fences, or sends digests
/// while routes keep changing. Most ranges differ then, and each answer has most of the routes.
const ROUNDS_PER_FULL_ROUND: u64 = 10;

/// How many shards of a node are told of a route that differs. They tell their siblings, so one
/// would do if no shard ever stalled.
const SHARDS_PER_ROUTE: usize = 3;

/// When a shard last sent its digests, and to which peer.
#[derive(Debug)]
pub(super) struct RouteDigestSender {
    last_sent: Moment,
    /// The index of that peer.
    peer_index: usize,
    /// The same among the peers that share a slot with this shard.
    partner_index: usize,
    round: u64,
    /// The XOR of the digests in the last round.
    last_digest: u64,
}

impl RouteDigestSender {
    pub(super) fn new(now: Moment) -> Self {
        Self { last_sent: now, peer_index: 0, partner_index: 0, round: 0, last_digest: 0 }
    }

    /// If it is time, sends the digests to the next peer, and removes expired fences and
    /// cancellations.
    pub(super) fn send_if_due(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        if now.since(self.last_sent) < SEND_INTERVAL {
            return;
        }
        self.last_sent = now;
        self.round += 1;
        slots.canceled_writes.remove_expired(now);
        let digest = slots.routes.digests().iter().fold(0, |all, range| all ^ range);
        let has_changed = std::mem::replace(&mut self.last_digest, digest) != digest;
        if !env.peers.are_many() || self.round.is_multiple_of(ROUNDS_PER_FULL_ROUND) {
            for local_slot in &mut slots.local_slots {
                local_slot.remove_expired_fences(now);
            }
        } else if has_changed {
            return;
        }
        let node = self.next_receiver(env);
        if let Some(link) = node.and_then(|node| env.peers.outbound_batch(node, Lane::Ordinary)) {
            link.set_route_digests(*slots.routes.digests());
        }
    }

    fn next_receiver(&mut self, env: &ShardEnv) -> Option<NodeId> {
        let advance = |index: &mut usize, count| {
            *index = (*index + 1).checked_rem(count).unwrap_or(0);
            *index
        };
        // Only a large cluster lists them.
        let partners =
            || env.context.report.slot_sharers.iter().filter(|it| **it != env.context.me);
        let (partner_count, peer_count) = (partners().count(), env.peers.ids().len());
        if (1..=peer_count / 2).contains(&partner_count) && self.round % 2 == 1 {
            partners().nth(advance(&mut self.partner_index, partner_count)).copied()
        } else {
            env.peers.ids().nth(advance(&mut self.peer_index, peer_count))
        }
    }
}

/// Answers the digests of a peer's shard with its share of the routes that differ.
pub(crate) fn answer(
    slots: &Replicas,
    env: &mut ShardEnv,
    source: RequestingShard,
    theirs: &[u64; ROUTE_RANGES],
) {
    env.peers.on_route_digests(source.node, env.context.now.moment);
    let shards =
        usize::from(env.context.members.node(source.node).map_or(1, |it| it.shards.max(1)));
    let differing = slots.routes.routes_in_differing_ranges(theirs);
    let share = differing.filter(|route| {
        (route.slot.index() + usize::from(source.shard)) % shards < SHARDS_PER_ROUTE
    });
    env.peers.send_routes(source.node, share);
}
