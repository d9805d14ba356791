//! The scrub: a slow, endless comparison of each led slot with its followers.
//!
//! A query travels in order with the slot's changes, so every replica computes its checksum at the
//! same version while writes continue.
//!
//! Slots that a node has replayed from its WAL, or that differ after a diff, are *unverified*. They
//! get one fast pass of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::{Group, Lane};
use piccolo_schema::comparison::{ChecksumCursor, Comparison};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::Checksum;
use piccolo_wal::position::SlotPosition;

use crate::lease_grants::SMALL_CLUSTER_PEERS_MAX;
use crate::shard::context::TICK_INTERVAL;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// The default of `--scrub-bytes-per-second`.
pub const DEFAULT_SCRUB_BYTES_PER_SECOND: u64 = 256 << 10;

/// The bounds on the bytes of one step. Few, larger steps wake the followers less often.
const STEP_BYTES_MIN: u64 = 256 << 10;
const STEP_BYTES_MAX: u64 = 2 << 20;

/// What the messages of a query cost, in bytes of entries. This bounds the traffic of an idle node.
const QUERY_COST_BYTES: u64 = 32 << 10;

/// What it costs to skip a slot that cannot be scrubbed here.
const SKIP_COST_BYTES: u64 = 256;

/// What an unverified slot costs besides its entries, also if it cannot be queried yet.
const UNVERIFIED_COST_BYTES: u64 = 2 << 10;

/// The pass over the unverified slots pauses at this many, so that it does not congest slow links.
const UNANSWERED_QUERIES_MAX: usize = Slot::COUNT as usize / 32;

/// How long a query waits for answers. Its entries are then left to the next pass.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a damaged replica requests its repair.
const REPAIR_INTERVAL: Duration = Duration::from_millis(500);

/// The scrub of one shard.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// The node's rate, for all shards together; 0 turns the scrub off.
    pub(crate) bytes_per_second: u64,
    /// How many slots the scrub has passed.
    slots_passed: usize,
    cursor: ChecksumCursor,
    /// The slot number and the cursor at which the pass over the unverified slots continues; `None`
    /// between two passes.
    next_unverified: Option<(usize, ChecksumCursor)>,
    queries: BTreeMap<u64, Query>,
    queries_sent: u64,
    next_step_at: Moment,
    next_repair_at: Moment,
}

/// A checksum query that some follower has not answered yet.
#[derive(Debug)]
struct Query {
    sent_at: Moment,
    bytes: u64,
    is_last_part: bool,
    awaited: Vec<NodeId>,
    /// The leader's checksum comes first.
    checksums: Vec<(NodeId, u64)>,
}

impl Scrub {
    pub(super) fn new() -> Self {
        Self { bytes_per_second: DEFAULT_SCRUB_BYTES_PER_SECOND, ..Self::default() }
    }

    /// Sends the queries and the requests for repairs that are due.
    #[inline(never)]
    pub(super) fn tick(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        if now >= self.next_repair_at {
            self.next_repair_at = now + REPAIR_INTERVAL;
            self.queries.retain(|_, query| now.since(query.sent_at) < QUERY_TIMEOUT);
            request_scrubs(slots, env);
            slots.request_repairs(env);
            self.next_unverified.get_or_insert_default();
        }
        self.query_unverified(slots, env);
        let rate = self.bytes_per_second.div_ceil(env.context.shards.into());
        if now < self.next_step_at || rate == 0 || env.peers.ids().len() == 0 {
            return;
        }
        let tick_bytes = (rate as f64 * TICK_INTERVAL.as_secs_f64()) as u64;
        let (mut cost, pass_end) = (0, self.slots_passed + slots.local_slots.len());
        while cost < tick_bytes.clamp(STEP_BYTES_MIN, STEP_BYTES_MAX)
            && self.slots_passed < pass_end
        {
            cost += self.query_next(slots, env);
        }
        // A step that is late by a part of a tick does not delay the next one.
        self.next_step_at = self.next_step_at.max(now - TICK_INTERVAL)
            + Duration::from_micros(cost * 1_000_000 / rate);
    }

    /// Records a follower's checksum. With the last one, reports the replicas that differ.
    pub(super) fn on_checksum(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot: Slot,
        (from, id): (NodeId, u64),
        checksum: u64,
    ) {
        let Some(query) = self.queries.get_mut(&id).filter(|it| it.awaited.contains(&from)) else {
            return;
        };
        query.awaited.retain(|node| *node != from);
        query.checksums.push((from, checksum));
        if !query.awaited.is_empty() {
            return;
        }
        env.context.own_shared_counters().comparisons.scrubbed_bytes.add(query.bytes);
        if query.is_last_part {
            slots.unverified.remove(slot);
        }
        for node in outvoted(&query.checksums) {
            if node == env.context.me {
                slots.mark_damaged(&mut env.context, slot);
                slots.request_repair(env, slot);
            } else {
                slots.send_comparison(env, slot, (node, Lane::Ordinary), id, &Comparison::Damaged);
            }
        }
        self.queries.remove(&id);
    }

    /// Takes one step of the pass over the unverified slots that are led here.
    fn query_unverified(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let mut cost = 0;
        while cost < STEP_BYTES_MAX
            && self.queries.len() < UNANSWERED_QUERIES_MAX
            && let Some((from, cursor)) = self.next_unverified.take()
            && let Some(slot) = slots.unverified.first_from(from)
        {
            let cursor = if slot.index() == from { cursor } else { ChecksumCursor::default() };
            if slots.local_slots[slots.slot_index(slot)].table.is_empty() {
                slots.unverified.remove(slot);
            }
            let checksum = self.send_query(slots, env, slot, cursor);
            let next = checksum.and_then(|checksum| checksum.next);
            self.next_unverified =
                Some((slot.index() + usize::from(next.is_none()), next.unwrap_or_default()));
            cost += UNVERIFIED_COST_BYTES + checksum.map_or(0, |checksum| checksum.bytes as u64);
        }
    }

    /// Queries the next part of the current slot, or skips the slot. Returns the cost in bytes.
    fn query_next(&mut self, slots: &Replicas, env: &mut ShardEnv) -> u64 {
        // Each process starts at another slot, so that frequent restarts leave no slot out.
        let start = usize::from(env.context.me.instance_bits() as u16);
        let slot = slots.slot_at((start + self.slots_passed) % slots.local_slots.len());
        let checksum = self.send_query(slots, env, slot, self.cursor);
        let next = checksum.and_then(|checksum| checksum.next);
        self.slots_passed += usize::from(next.is_none());
        self.cursor = next.unwrap_or_default();
        // Among many nodes, queries share no batch, and a node has fewer slots to pass.
        let factor = env.peers.ids().len().div_ceil(SMALL_CLUSTER_PEERS_MAX) as u64;
        checksum
            .map_or(SKIP_COST_BYTES, |checksum| factor * QUERY_COST_BYTES + checksum.bytes as u64)
    }

    /// Queries the followers, and returns the leader's checksum; `None` if the slot is skipped.
    fn send_query(
        &mut self,
        slots: &Replicas,
        env: &mut ShardEnv,
        slot: Slot,
        cursor: ChecksumCursor,
    ) -> Option<Checksum> {
        let followers = followers(slots, env, slot)?;
        let local_slot = &slots.local_slots[slots.slot_index(slot)];
        let checksum = local_slot.table.checksum(&env.context.hasher, cursor);
        let message = Comparison::ChecksumQuery(local_slot.position()?.last, cursor);
        self.queries_sent += 1;
        for node in &followers {
            slots.send_comparison(env, slot, (*node, Lane::Ordinary), self.queries_sent, &message);
        }
        let query = Query {
            sent_at: env.context.now.moment,
            bytes: checksum.bytes as u64,
            is_last_part: checksum.next.is_none(),
            awaited: followers,
            checksums: vec![(env.context.me, checksum.value)],
        };
        self.queries.insert(self.queries_sent, query);
        Some(checksum)
    }
}

/// Asks the leader of each slot that awaits the scrub to verify it.
fn request_scrubs(slots: &mut Replicas, env: &mut ShardEnv) {
    for slot in slots.awaiting_scrub.iter().collect::<Vec<_>>() {
        let leader = slots.group(slot).map(Group::leader);
        if let Some(leader) = leader.filter(|leader| *leader != env.context.me) {
            slots.send_comparison(
                env,
                slot,
                (leader, Lane::Ordinary),
                0,
                &Comparison::ScrubRequest,
            );
        } else {
            slots.awaiting_scrub.remove(slot);
            slots.unverified.insert(slot);
        }
    }
}

/// The answer to a checksum query; `None` unless the replica is at exactly this position.
pub(super) fn answer_query(
    slots: &mut Replicas,
    env: &ShardEnv,
    slot: Slot,
    position: SlotPosition,
    cursor: ChecksumCursor,
) -> Option<Comparison> {
    let local_slot = &slots.local_slots[slots.slot_index(slot)];
    (local_slot.position() == Some(position) && !slots.diff_applications.contains(slot)).then(
        || {
            slots.awaiting_scrub.remove(slot);
            let checksum = local_slot.table.checksum(&env.context.hasher, cursor);
            if checksum.next.is_none() {
                slots.unverified.remove(slot);
            }
            Comparison::Checksum(checksum.value)
        },
    )
}

/// The other voters of a slot that is led here, if all of them can answer. Without one of them, a
/// damaged leader could outvote an intact follower.
fn followers(slots: &Replicas, env: &ShardEnv, slot: Slot) -> Option<Vec<NodeId>> {
    let group =
        slots.group(slot).filter(|group| group.serves() && !slots.damaged.contains(slot))?;
    let voters = &group.config().voters;
    let others = voters.iter().copied().filter(|voter| *voter != env.context.me);
    let can_answer = |node| group.is_synced(node) && env.peers.can_send_to(node);
    let voters_min = env.context.target.placement.owners(slot).len().max(2);
    (voters.len() >= voters_min && others.clone().all(can_answer)).then(|| others.collect())
}

/// The nodes whose checksum is not the most frequent one. The first checksum wins a tie.
pub(super) fn outvoted(checksums: &[(NodeId, u64)]) -> impl Iterator<Item = NodeId> {
    let values = || checksums.iter().map(|(_, checksum)| *checksum);
    let best = values().rev().max_by_key(|value| values().filter(|it| it == value).count());
    checksums.iter().filter(move |(_, checksum)| Some(*checksum) != best).map(|(node, _)| *node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_decides_and_the_leader_wins_a_tie() {
        let damaged = |values: &[u64]| {
            let checksums: Vec<_> = (0..).map(NodeId).zip(values.iter().copied()).collect();
            outvoted(&checksums).map(|node| node.0).collect::<Vec<_>>()
        };
        assert_eq!(damaged(&[7, 7, 7]), [0; 0]);
        assert_eq!(damaged(&[7, 8, 7]), [1]);
        assert_eq!(damaged(&[8, 7, 7]), [0]);
        assert_eq!(damaged(&[7, 8]), [1]);
        assert_eq!(damaged(&[7, 8, 9]), [1, 2]);
    }
}
