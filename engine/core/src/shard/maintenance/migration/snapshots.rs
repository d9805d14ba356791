//! Sends the snapshots of migrating slots in chunks, as fast as the budget and the links allow.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::{ANY_RING, Cursor, Lane};
use piccolo_schema::comparison::{ChecksumCursor, Comparison, DIFF_OFFER_BIT};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::{DIFFED_SLOT_BYTES_MIN, FRAME_BYTES_TARGET, LISTING_BYTES_TARGET};
use piccolo_schema::slot_message::Records;
use piccolo_schema::time::Moment;
use piccolo_store::records;

use super::budget::{Priority, Throttle};
use super::diff::{Action, OutgoingDiff};
use super::priority_of;
use super::window::{self, InFlight, SnapshotWindow};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::maintenance::retransmits::RETRANSMIT_INTERVAL;
use crate::shard::replicas::eviction::{URGENT_ABOVE_PERCENT, evicts_for_peers};
use crate::shard::replicas::local_slot::LocalSlot;

/// Limit on the snapshot bytes that one turn writes: about a millisecond of copying.
const TURN_BYTES_MAX: usize = 512 << 10;

/// A slot up to this size is verified by a checksum after a diff. The scrub verifies larger slots.
const VERIFIED_SLOT_BYTES_MAX: usize = 16 << 10;

/// How long snapshots pause for a receiver that is out of memory.
const OUT_OF_MEMORY_RECEIVER_PAUSE: Duration = Duration::from_millis(500);

/// The state of a shard's outgoing snapshots. The cursor of each snapshot is in its replica.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSender {
    /// The snapshots that were opened with the offer of a diff, by slot and receiver.
    diffs: BTreeMap<(Slot, NodeId), OutgoingDiff>,
    /// For each migrating slot, the receiver and start time of its latest snapshot.
    last_receiver_and_start_by_slot: BTreeMap<Slot, (NodeId, Moment)>,
    window: SnapshotWindow,
    /// The rate limit on bytes of entries sent.
    throttle: Throttle,
    /// The same for the migrations that yield to clients.
    pace_throttle: Throttle,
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

    /// Sets the rate limit of the migrations that yield to clients; 0 for no limit.
    pub(super) fn set_yielding_rate(&mut self, bytes_per_second: u64) {
        self.pace_throttle.set_rate(bytes_per_second);
    }

    /// Renews the bytes that one turn may send, and frees the window of durable snapshots.
    pub(super) fn begin_turn(&mut self, slots: &Replicas) {
        self.window.retain(|slot, node| {
            slots.group(slot).is_some_and(|it| window::is_in_flight(it, node))
        });
        (self.turn_bytes_left, self.sent_urgent_last_turn) = (TURN_BYTES_MAX, false);
    }

    /// Whether this turn has sent all that it may.
    pub(super) fn is_turn_exhausted(&self) -> bool {
        self.turn_bytes_left == 0
    }

    /// When sending continues, if it waits only for a rate limit.
    pub(super) fn throttled_until(&self, now: Moment) -> Option<Moment> {
        let exhausted = [&self.throttle, &self.pace_throttle].into_iter();
        let deadlines = exhausted.filter(|it| !it.allows(now)).map(Throttle::deadline);
        deadlines.min().filter(|_| !self.sent_urgent_last_turn)
    }

    /// Forgets a slot whose migration has ended.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.last_receiver_and_start_by_slot.remove(&slot);
        self.diffs.retain(|(of, _), _| *of != slot);
        self.window.retain(|of, _| of != slot);
    }

    /// Handles an answer from the receiver of a diff.
    pub(crate) fn on_answer(
        &mut self,
        slots: &Replicas,
        env: &ShardEnv,
        slot: Slot,
        (from, snapshot): (NodeId, u64),
        answer: Comparison,
    ) {
        if let Some(diff) = self.diffs.get_mut(&(slot, from)).filter(|it| it.snapshot == snapshot)
            && let Some(group) = slots.group(slot)
        {
            diff.on_answer(&env.context, group, answer);
        }
    }

    /// Opens the snapshots that are needed, and sends as much as the budget and the links allow.
    pub(super) fn send(
        &mut self,
        slots: &mut Replicas,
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
        if lacking.is_empty() && group.snapshots().next().is_none()
            || slots.awaits_intact_voters(&env.context, group)
        {
            return;
        }
        let priority = if is_expedited { Priority::Repair } else { priority_of(slots, env, slot) };
        for node in lacking {
            if env.peers.has_bulk_capacity(node)
                && !self.was_opened_recently(&env.context, slot, node)
                && slots.request_admission(env, slot, node)
            {
                if slots.damaged.contains(slot) {
                    env.context.warn(format!(
                        "no other replica of slot {slot} has taken over, so the damaged one is \
                         copied: compare the slot's keys with a backup"
                    ));
                }
                slots.admissions.on_snapshot_opened(slot, node);
                self.open(slots, env, slot, node, ring);
            }
        }
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        let open: Vec<_> = group.snapshots().collect();
        let size =
            InFlight { bytes: slots.local_slots[slot_index].table.uncompressed_bytes(), priority };
        for snapshot @ (node, ..) in open {
            if is_expedited || self.fits_window(env, (slot, node), size) {
                self.send_chunks(slots, env, slot_index, snapshot, priority);
            }
        }
    }

    /// Whether the receiver's window lets an open snapshot continue. A diff needs no place in it,
    /// since it is usually a small part of its slot.
    fn fits_window(&mut self, env: &ShardEnv, key: (Slot, NodeId), size: InFlight) -> bool {
        size.bytes == 0
            || self.diffs.get(&key).is_some_and(|diff| !diff.needs_all_entries())
            || self.window.admit(key, size, || window::share_bytes(&env.context.members, key.1))
    }

    /// Opens a snapshot, with the offer of a diff unless the slot is tiny.
    fn open(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot: Slot,
        node: NodeId,
        ring: u64,
    ) {
        let (slot_index, now) = (slots.slot_index(slot), env.context.now.moment);
        self.last_receiver_and_start_by_slot.insert(slot, (node, now));
        env.context.counters.snapshots_sent += 1;
        let mut snapshot = env.context.counters.snapshots_sent;
        if slots.local_slots[slot_index].table.uncompressed_bytes() >= DIFFED_SLOT_BYTES_MIN {
            snapshot |= DIFF_OFFER_BIT;
            self.diffs.insert((slot, node), OutgoingDiff::new(snapshot, now));
        }
        slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
            group.open_snapshot(node, snapshot, ring, out);
        });
    }

    /// Sends chunks of one snapshot for as long as the limits allow. An urgent snapshot ignores
    /// the bandwidth limit, and delays the others.
    fn send_chunks(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot_index: usize,
        (node, snapshot, cursor): (NodeId, u64, Cursor),
        priority: Priority,
    ) {
        if self.waits_for_full_receiver(&env.context, node) {
            return;
        }
        let (now, mut from) = (env.context.now.moment, Some(cursor));
        while let Some(cursor) =
            from.filter(|_| self.turn_bytes_left > 0 && env.peers.has_bulk_capacity(node))
        {
            if !priority.is_urgent() && !self.throttle.allows(now)
                || priority.yields() && !self.pace_throttle.allows(now)
            {
                return;
            }
            let before = env.context.counters.snapshot_bytes_sent;
            from = self.take_action(slots, env, slot_index, (node, snapshot, cursor));
            let sent = env.context.counters.snapshot_bytes_sent - before;
            if priority.yields() {
                self.pace_throttle.spend(sent, now);
            }
            if priority.is_urgent() {
                self.sent_urgent_last_turn = true;
                self.throttle.yield_to_urgent(now);
            } else {
                self.throttle.spend(sent, now);
            }
        }
    }

    /// Whether a snapshot must pause because its receiver is full, and eviction is slower than
    /// slots arrive. Eviction is driven by the receiver's usage reports, so a little is sent
    /// anyway. In a cache the receiver evicts by itself, and gets a pause only if it lags.
    fn waits_for_full_receiver(&mut self, context: &Context, node: NodeId) -> bool {
        let (policy, now) = (context.memory.policy, context.now.moment);
        let percent_max = if evicts_for_peers(context) { 100 } else { URGENT_ABOVE_PERCENT };
        let is_full = context.members.full.get(&node).is_some_and(|it| *it > percent_max);
        if !is_full || !policy.evicts() || policy.is_volatile() {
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

    /// Takes the next action of a snapshot at `cursor`, and counts its bytes against the turn.
    /// Returns the cursor at which the snapshot can continue at once, if any.
    fn take_action(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot_index: usize,
        (node, snapshot, cursor): (NodeId, u64, Cursor),
    ) -> Option<Cursor> {
        let (slot, LocalSlot { table, group, .. }) =
            (slots.slot_at(slot_index), &slots.local_slots[slot_index]);
        let mut diff = self.diffs.get_mut(&(slot, node)).filter(|diff| diff.snapshot == snapshot);
        let action = match &mut diff {
            Some(diff) => diff.next_action(&env.context, (group.as_ref()?, table), cursor),
            None if snapshot & DIFF_OFFER_BIT != 0 => Action::Restart,
            None => Action::entries(table, &env.context.hasher, cursor),
        };
        let has_base = diff.is_some_and(|diff| diff.has_base());
        match action {
            Action::Wait => {}
            Action::Restart => slots.with_group_then_run_effects(env, slot_index, |group, _, _| {
                group.abort_snapshot(node);
            }),
            Action::Query(query) => {
                let listed =
                    if has_base { table.uncompressed_bytes().min(LISTING_BYTES_TARGET) } else { 0 };
                self.turn_bytes_left = self.turn_bytes_left.saturating_sub(listed);
                slots.send_comparison(env, slot, (node, Lane::Bulk), snapshot, &query);
            }
            Action::Chunk(records, next) => {
                if has_base
                    && next.is_none()
                    && table.uncompressed_bytes() <= VERIFIED_SLOT_BYTES_MAX
                {
                    let checksum = table.checksum(&env.context.hasher, ChecksumCursor::default());
                    let expected = Comparison::Expected(checksum.value);
                    slots.send_comparison(env, slot, (node, Lane::Bulk), snapshot, &expected);
                }
                self.turn_bytes_left = self.turn_bytes_left.saturating_sub(records.len() + 64);
                send_chunk(slots, env, slot_index, node, records.into(), (cursor, next));
                return next;
            }
        }
        None
    }
}

/// Sends the records that move the cursor of the snapshot to `node` on to `next`.
fn send_chunk(
    slots: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
    node: NodeId,
    mut records: Records,
    (cursor, next): (Cursor, Option<Cursor>),
) {
    env.context.counters.snapshot_bytes_sent += records.len() as u64;
    slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
        // One key may have long values in several databases, and a cursor cannot separate them.
        while let Some(bytes) = records::split_offset(&records, FRAME_BYTES_TARGET) {
            group.send_snapshot_chunk(node, records.split_to(bytes), Some(cursor), out);
        }
        group.send_snapshot_chunk(node, records, next, out);
    });
}
