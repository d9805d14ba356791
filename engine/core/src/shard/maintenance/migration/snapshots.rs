//! Sends the snapshots of migrating slots in chunks, as fast as the budget and the links allow.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::{ANY_RING, Cursor};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::slot_message::Records;
use piccolo_schema::time::Moment;
use piccolo_store::record;

use super::budget::Throttle;
use super::is_urgent;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::maintenance::retransmits::RETRANSMIT_INTERVAL;
use crate::shard::slots::Slots;

/// Limit on the snapshot bytes that one turn writes: about a millisecond of copying.
const TURN_BYTES_MAX: usize = 512 << 10;

/// The target size of one snapshot chunk.
const CHUNK_BYTES_TARGET: usize = 64 << 10;

/// How long snapshots pause for a receiver that is out of memory.
const OUT_OF_MEMORY_RECEIVER_PAUSE: Duration = Duration::from_millis(500);

/// The state of a shard's outgoing snapshots. The cursor of each snapshot is in its replica.
#[derive(Debug, Default)]
pub(super) struct SnapshotSender {
    /// For each migrating slot, the receiver and start time of its latest snapshot.
    last_receiver_and_start_by_slot: BTreeMap<Slot, (NodeId, Moment)>,
    /// The rate limit on bytes of entries sent.
    throttle: Throttle,
    /// Bytes of entries that snapshots may still send in this turn.
    turn_bytes_left: usize,
    /// The last turn sent data for an urgent migration.
    sent_urgent_last_turn: bool,
    /// When snapshots continue for one turn, even though their receiver is full.
    full_receiver_retry_at: Moment,
}

impl SnapshotSender {
    /// Sets the rate limit; 0 for no limit.
    pub(super) fn set_rate(&mut self, bytes_per_second: u64) {
        // Start a new bucket: the debt under the previous limit could take minutes to pay off.
        self.throttle = Throttle::with_rate(bytes_per_second);
    }

    /// Renews the bytes that one turn may send.
    pub(super) fn begin_turn(&mut self) {
        (self.turn_bytes_left, self.sent_urgent_last_turn) = (TURN_BYTES_MAX, false);
    }

    /// Whether this turn has sent all that it may.
    pub(super) fn is_turn_exhausted(&self) -> bool {
        self.turn_bytes_left == 0
    }

    /// When sending continues, if it waits only for the rate limit.
    pub(super) fn throttled_until(&self, now: Moment) -> Option<Moment> {
        (!self.sent_urgent_last_turn && !self.throttle.allows(now))
            .then(|| self.throttle.deadline())
    }

    /// Forgets a slot whose migration has ended.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.last_receiver_and_start_by_slot.remove(&slot);
    }

    /// Opens the snapshots that are needed, and sends as much as the budget and the links allow.
    pub(super) fn send(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        slot: Slot,
        is_expedited: bool,
    ) {
        let slot_index = slots.slot_index(slot);
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        let lacking: Vec<NodeId> = group.followers_needing_snapshot().collect();
        // A leaving node gives its slots to live nodes, although the others still have dead nodes
        // on their ring. Nor should writes wait until all nodes see the same ring, which takes
        // until the end of a grace period if the receiver has never seen the member that is down.
        let blocks_writes = is_expedited
            || slots.lacks_second_voter(slot)
            || lacking.iter().any(|node| group.config().has_voter(*node));
        let ring = if env.context.target.leaving || blocks_writes {
            ANY_RING
        } else {
            env.context.target.placement.digest()
        };
        if lacking.is_empty() && group.snapshots().next().is_none() {
            return;
        }
        let urgent = is_urgent(slots, env, slot);
        for node in lacking {
            if env.peers.has_bulk_capacity(node)
                && !self.was_opened_recently(&env.context, slot, node)
            {
                self.last_receiver_and_start_by_slot.insert(slot, (node, env.context.now.moment));
                env.context.counters.snapshots_sent += 1;
                let number = env.context.counters.snapshots_sent;
                slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
                    group.open_snapshot(node, number, ring, out);
                });
            }
        }
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        let open: Vec<_> = group.snapshots().collect();
        for (node, _, cursor) in open {
            self.send_chunks(slots, env, slot_index, node, cursor, urgent);
        }
    }

    /// Sends chunks of one snapshot for as long as the limits allow. An `urgent` snapshot ignores
    /// the rate limit, and delays the others.
    fn send_chunks(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        slot_index: usize,
        node: NodeId,
        cursor: Cursor,
        urgent: bool,
    ) {
        if self.waits_for_full_receiver(&env.context, node) {
            return;
        }
        let (now, mut from) = (env.context.now.moment, Some(cursor));
        while let Some(cursor) =
            from.filter(|_| self.turn_bytes_left > 0 && env.peers.has_bulk_capacity(node))
        {
            if !urgent && !self.throttle.allows(now) {
                return;
            }
            let before = env.context.counters.snapshot_bytes_sent;
            from = self.send_chunk(slots, env, slot_index, node, cursor);
            if urgent {
                self.sent_urgent_last_turn = true;
                self.throttle.yield_to_urgent(now);
            } else {
                self.throttle.spend(env.context.counters.snapshot_bytes_sent - before, now);
            }
        }
    }

    /// Whether a snapshot must pause because its receiver is full, and eviction is slower than
    /// slots arrive. Eviction is driven by the receiver's usage reports, so a little is sent
    /// anyway.
    fn waits_for_full_receiver(&mut self, context: &Context, node: NodeId) -> bool {
        let (policy, now) = (context.memory.policy, context.now.moment);
        if !context.members.is_full(node) || !policy.evicts() || policy.is_volatile() {
            return false;
        }
        if self.full_receiver_retry_at <= now {
            self.full_receiver_retry_at = now + OUT_OF_MEMORY_RECEIVER_PAUSE;
        }
        self.full_receiver_retry_at < now + OUT_OF_MEMORY_RECEIVER_PAUSE
    }

    /// Whether a snapshot for the same node was opened very recently. It was refused or lost, and
    /// the next may be too: a new ring takes a while to reach the receiver.
    fn was_opened_recently(&self, context: &Context, slot: Slot, node: NodeId) -> bool {
        self.last_receiver_and_start_by_slot.get(&slot).is_some_and(|(to, at)| {
            *to == node && context.now.moment.since(*at) < RETRANSMIT_INTERVAL
        })
    }

    /// Sends one chunk from `cursor`, and counts its bytes against the turn. Returns the next
    /// cursor; `None` after the last chunk.
    fn send_chunk(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        slot_index: usize,
        node: NodeId,
        cursor: Cursor,
    ) -> Option<Cursor> {
        let mut records = Vec::new();
        let next = slots.local_slots[slot_index].table.write_chunk(
            &env.context.hasher,
            cursor,
            CHUNK_BYTES_TARGET,
            &mut records,
        );
        self.turn_bytes_left = self.turn_bytes_left.saturating_sub(records.len() + 64);
        env.context.counters.snapshot_bytes_sent += records.len() as u64;
        let mut records = Records::from(records);
        slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
            // One key may have long values in several databases, and a cursor cannot separate them.
            while let Some(bytes) = record::split_offset(&records, FRAME_BYTES_TARGET) {
                group.send_snapshot_chunk(node, records.split_to(bytes), Some(cursor), out);
            }
            group.send_snapshot_chunk(node, records, next, out);
        });
        next
    }
}
