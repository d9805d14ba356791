//! Slot migration: moves replicas and leadership toward the target placement.
//!
//! Each leader compares its slot's replicas with the target and takes one step at a time, within a
//! budget of slots and bytes. An *urgent* migration does not wait for others: the slot has fewer
//! replicas than it could have, or its node is leaving. A slot in which a write waits for a second
//! voter is *expedited*: it waits for neither the rate limits nor a stable ring.

pub(crate) mod queue;

use std::time::Duration;

use piccolo_ring::group::{ANY_RING, Cursor, Presence, Step};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::FRAME_BYTES_AIM;
use piccolo_schema::slot_message::Records;
use piccolo_schema::time::Moment;
use piccolo_store::record;
use piccolo_store::slot_set::SlotSet;

use super::retransmits::RETRANSMIT_INTERVAL;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use queue::MigrationQueue;

/// Limit on the slots that one turn checks for migration: a few tenths of a millisecond.
const CHECKS_PER_TURN_MAX: usize = 256;

/// Limit on the snapshot bytes that one turn writes: about a millisecond of copying.
const TURN_BYTES_MAX: usize = 512 << 10;

/// The target size of one snapshot chunk.
const CHUNK_BYTES_TARGET: usize = 64 << 10;

/// The interval at which migrating slots take their steps. Batching lets many slots share turns,
/// frames and system calls, which saves a third of the work per key. A longer interval saves no
/// more, and makes clients wait longer.
const STEP_INTERVAL: Duration = Duration::from_millis(2);

/// How long snapshots pause for a receiver that is out of memory.
const FULL_RECEIVER_PAUSE: Duration = Duration::from_millis(500);

/// The slot migrations of a shard, both in progress and queued.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    in_progress: Vec<Slot>,
    /// The migrations in progress that are expedited.
    expedited: SlotSet,
    /// The slot number at which the round-robin search for the next slot to expedite starts.
    next_to_expedite: usize,
    pub(crate) queue: MigrationQueue,
    /// Bytes of entries that snapshots may still send in this turn.
    bytes_left: usize,
    /// When snapshots continue for one turn, even though their receiver is full.
    full_receiver_due: Moment,
}

impl Migrations {
    /// The number of migrations in progress.
    #[inline]
    pub(crate) fn in_progress(&self) -> usize {
        self.in_progress.len()
    }

    /// Marks a slot for a check if it should be migrating but is not.
    pub(super) fn mark_if_misplaced(&self, slots: &mut Slots, env: &ShardEnv, slot: Slot) {
        let is_misplaced =
            slots.next_migration_step(env, slot).is_some_and(|step| step != Step::Settled);
        if is_misplaced && !self.in_progress.contains(&slot) {
            slots.marks.may_migrate.insert(slot);
        }
    }

    /// Does the work that is due. Returns whether a migration has ended.
    #[inline]
    pub(super) fn run(&mut self, slots: &mut Slots, env: &mut ShardEnv) -> bool {
        if !slots.marks.may_migrate.is_empty() && env.context.target.settled {
            self.queue_marked_slots(slots, env);
        }
        (self.is_busy(slots) || self.queue.has_next()) && self.take_steps(slots, env)
    }

    #[inline]
    fn is_busy(&self, slots: &Slots) -> bool {
        !self.in_progress.is_empty() || !slots.marks.awaiting_voter.is_empty()
    }

    /// Takes the next steps of the migrations in progress, and starts others within the limits.
    fn take_steps(&mut self, slots: &mut Slots, env: &mut ShardEnv) -> bool {
        let now = env.context.now.moment;
        self.queue.woken = now < self.queue.due;
        if self.queue.woken {
            return false;
        }
        self.queue.due = now + STEP_INTERVAL;
        self.expedite(slots, env);
        if env.context.target.settled {
            self.start_migrations(slots, env);
        }
        let before = self.in_progress.len();
        for index in (0..before).rev() {
            let slot = self.in_progress[index];
            if !self.advance_slot(slots, env, slot) {
                self.in_progress.swap_remove(index);
                env.context.counters.migrations += 1;
                self.queue.snapshot_starts.remove(&slot);
                self.expedited.remove(slot);
            }
        }
        self.bytes_left = TURN_BYTES_MAX;
        self.queue.sent_urgent = false;
        // Rotate the order, so that a large slot does not starve the others.
        let first = self.in_progress.len().min(1);
        self.in_progress.rotate_left(first);
        for index in 0..self.in_progress.len() {
            self.send_snapshots(slots, env, self.in_progress[index]);
        }
        if self.bytes_left == 0 {
            self.queue.due = now + STEP_INTERVAL / 2;
        }
        self.in_progress.len() < before
    }

    /// Checks which marked slots should migrate, and queues them by urgency.
    fn queue_marked_slots(&mut self, slots: &mut Slots, env: &ShardEnv) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let Some(slot) = slots.marks.may_migrate.pop() else { return };
            let step = slots.next_migration_step(env, slot).filter(|step| *step != Step::Settled);
            let Some(step) = step.filter(|_| !self.in_progress.contains(&slot)) else { continue };
            if self.is_blocked(slots, env, slot, step) {
                self.queue.blocked.push(slot);
            } else if is_urgent(slots, env, slot) {
                self.queue.non_urgent.remove(slot);
                self.queue.urgent.insert(slot);
            } else if !self.queue.urgent.contains(slot) {
                self.queue.non_urgent.insert(slot);
            }
        }
    }

    /// Starts migrations of slots in which writes wait. These have their own concurrency limit.
    fn expedite(&mut self, slots: &mut Slots, env: &ShardEnv) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let awaiting_voter = &mut slots.marks.awaiting_voter;
            let next = awaiting_voter
                .first_from(self.next_to_expedite)
                .or_else(|| awaiting_voter.first_from(0));
            let Some(slot) = next.filter(|_| self.expedited.len() < self.queue.slots_max) else {
                return;
            };
            awaiting_voter.remove(slot);
            self.next_to_expedite = slot.index() + 1;
            let can_go = |step| step != Step::Settled && !self.is_blocked(slots, env, slot, step);
            if slots.lacks_second_voter(slot)
                && slots.next_migration_step(env, slot).is_some_and(can_go)
            {
                self.expedited.insert(slot);
                self.queue.urgent.remove(slot);
                self.queue.non_urgent.remove(slot);
                if !self.in_progress.contains(&slot) {
                    self.in_progress.push(slot);
                }
            }
        }
    }

    /// Starts queued migrations. Each kind has its own concurrency limit, so that slow,
    /// rate-limited migrations do not delay urgent ones.
    fn start_migrations(&mut self, slots: &Slots, env: &ShardEnv) {
        if !self.queue.has_next() {
            return;
        }
        let rate_limited =
            || self.in_progress.iter().filter(|slot| !self.expedited.contains(**slot));
        let urgent = rate_limited().filter(|slot| is_urgent(slots, env, **slot)).count();
        let non_urgent = rate_limited().count() - urgent;
        self.queue.start_next(urgent, non_urgent, env.context.now.moment, &mut self.in_progress);
    }

    /// Takes steps of one slot until it has to wait for an answer. Returns false if no steps
    /// remain, or if the next step needs an unreachable node: that may take long, and must not
    /// delay migrations to other nodes.
    fn advance_slot(&mut self, slots: &mut Slots, env: &mut ShardEnv, slot: Slot) -> bool {
        let (slot_index, is_expedited) = (slots.slot_index(slot), self.expedited.contains(slot));
        loop {
            let Some(step) = slots.next_migration_step(env, slot) else { return false };
            match step {
                Step::Settled => return false,
                Step::Wait => return true,
                step if self.is_blocked(slots, env, slot, step) => {
                    self.queue.blocked.push(slot);
                    return false;
                }
                Step::Resync(_) => return true,
                // The slot has its replicas, so let the next one start. The leader transfer can
                // wait.
                Step::Transfer(_) if is_expedited && !env.context.target.settled => return false,
                Step::Learn(_) | Step::Promote(_) | Step::Transfer(_)
                    if !env.context.target.settled && !is_expedited =>
                {
                    return true;
                }
                step => {
                    if matches!(step, Step::Learn(_)) {
                        self.queue.charge_new_replica(env.context.now.moment);
                    }
                    slots.marks.unsettled.insert(slot);
                    let adds_successor =
                        slots.successor(env, slot_index).map(Step::Learn) == Some(step);
                    if !(adds_successor && slots.pass_vote(env, slot_index)) {
                        slots.with_group(env, slot_index, |group, _, out| {
                            group.take_step(step, out);
                        });
                    }
                }
            }
        }
    }

    /// Whether a step needs a node that is unreachable now, or comes too early.
    fn is_blocked(&self, slots: &Slots, env: &ShardEnv, slot: Slot, step: Step) -> bool {
        match step {
            Step::Transfer(to) if self.queue.was_transferred_from(slot, to) => true,
            Step::Learn(node) if slots.awaits_succession(env, slot, node) => true,
            Step::Learn(node) | Step::Resync(node) | Step::Promote(node) | Step::Transfer(node) => {
                env.presence(node) == Presence::Away
                    || slots.is_too_new_for(&env.context, slot, node)
            }
            // The slot stops serving with this step, so wait for a follower that is only slow.
            Step::Reserve { informs: true, .. } => {
                let Context { members, me, .. } = &env.context;
                let owners = slots.owners(&env.context, slot);
                owners.iter().any(|owner| owner != me && !members.is_down(*owner))
            }
            Step::Settled | Step::Wait | Step::Remove(_) | Step::Reserve { .. } => false,
        }
    }

    /// Opens the snapshots that are needed, and sends as much as the budget and the links allow.
    fn send_snapshots(&mut self, slots: &mut Slots, env: &mut ShardEnv, slot: Slot) {
        let slot_index = slots.slot_index(slot);
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        let lacking: Vec<NodeId> = group.followers_needing_snapshot().collect();
        // A leaving node gives its slots to live nodes, although the others still have dead nodes
        // on their ring. Nor should writes wait until all nodes see the same ring, which takes
        // until the end of a grace period if the receiver has never seen the member that is down.
        let blocks_writes = self.expedited.contains(slot)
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
                self.queue.snapshot_starts.insert(slot, (node, env.context.now.moment));
                env.context.counters.snapshots += 1;
                let number = env.context.counters.snapshots;
                slots.with_group(env, slot_index, |group, _, out| {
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

    /// Sends chunks of one snapshot for as long as the limits allow.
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
            from.filter(|_| self.bytes_left > 0 && env.peers.has_bulk_capacity(node))
        {
            if !urgent && !self.queue.byte_throttle.allows(now) {
                return;
            }
            let before = env.context.counters.snapshot_bytes;
            from = self.send_chunk(slots, env, slot_index, node, cursor);
            if urgent {
                self.queue.sent_urgent = true;
                self.queue.byte_throttle.yield_to_urgent(now);
            } else {
                self.queue.byte_throttle.spend(env.context.counters.snapshot_bytes - before, now);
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
        if self.full_receiver_due <= now {
            self.full_receiver_due = now + FULL_RECEIVER_PAUSE;
        }
        self.full_receiver_due < now + FULL_RECEIVER_PAUSE
    }

    /// Whether a snapshot for the same node was opened very recently. It was refused or lost, and
    /// the next may be too: a new ring takes a while to reach the receiver.
    fn was_opened_recently(&self, context: &Context, slot: Slot, node: NodeId) -> bool {
        self.queue.snapshot_starts.get(&slot).is_some_and(|(to, at)| {
            *to == node && context.now.moment.since(*at) < RETRANSMIT_INTERVAL
        })
    }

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
        self.bytes_left = self.bytes_left.saturating_sub(records.len() + 64);
        env.context.counters.snapshot_bytes += records.len() as u64;
        let mut records = Records::from(records);
        slots.with_group(env, slot_index, |group, _, out| {
            // One key may have long values in several databases, and a cursor cannot separate them.
            while let Some(bytes) = record::split_offset(&records, FRAME_BYTES_AIM) {
                group.send_snapshot_chunk(node, records.split_to(bytes), Some(cursor), out);
            }
            group.send_snapshot_chunk(node, records, next, out);
        });
        next
    }

    /// When migrations next have work. `resume` is the deadline of the retransmissions.
    pub(crate) fn deadline(&self, slots: &Slots, context: &Context, resume: Moment) -> Moment {
        let now = context.now.moment;
        if self.is_busy(slots) {
            let due = self.queue.due;
            // Migrations that send little data are driven by the answers of other nodes.
            let waits = !self.queue.woken
                && !self.queue.sent_urgent
                && !self.queue.byte_throttle.allows(now);
            return if waits {
                self.queue.byte_throttle.deadline().max(due).min(resume)
            } else {
                due
            };
        }
        if !context.target.settled {
            resume
        } else if !slots.marks.may_migrate.is_empty() {
            now
        } else if self.queue.has_next() {
            self.queue.step_throttle.deadline().max(self.queue.due).min(resume)
        } else {
            resume
        }
    }
}

/// Whether keys are at risk while a slot led here waits to migrate: it has fewer replicas than
/// there are nodes for, or this node is leaving with its data.
fn is_urgent(slots: &Slots, env: &ShardEnv, slot: Slot) -> bool {
    let is_reachable = |node| env.presence(node) == Presence::Here;
    let group = slots.group(slot);
    let replicas = group.map_or(0, |group| group.reachable_replicas(&is_reachable));
    env.context.target.leaving || replicas < slots.owners(&env.context, slot).len()
}
