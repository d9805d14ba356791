//! Counts a shard's slots that are held here, have their only replica here, are missing, or have no
//! known leader. Checking every replica takes a millisecond or two, so only changed slots are
//! checked.

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::durable_voter::is_kept_at_stop;
use crate::shard::replicas::first_replica::is_last_replica;

/// Limit on the slots that one turn checks: a few tenths of a millisecond.
const CHECKS_PER_TURN_MAX: usize = Slot::COUNT as usize / 8;

/// Counts a shard's slots that are held, held only here, missing or unrouted, with a set for each.
#[derive(Debug, Default)]
pub(crate) struct SlotCounter {
    /// Slots of which this node holds an active replica.
    with_replica: SlotSet,
    /// Those of them that this node keeps for its next start, while it is stopping.
    kept_at_stop: SlotSet,
    /// Slots whose replica here is the only member of its group.
    with_sole_replica: SlotSet,
    /// Slots whose other voters are all stopping, or not alive.
    with_last_replica: SlotSet,
    /// Slots that this node should hold or lead, but does not.
    pub(crate) slots_missing_here: SlotSet,
    /// Those of them for which it has no room, and so does not wait.
    pub(crate) refused: SlotSet,
    slots_without_known_leader: SlotSet,
}

/// Whether one slot is held here, held only here, missing here, or without a known leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SlotStatus {
    has_replica: bool,
    is_kept_at_stop: bool,
    has_sole_replica: bool,
    has_last_replica: bool,
    /// This node should hold or lead the slot, but does not.
    is_replica_missing: bool,
    is_refused: bool,
    has_no_known_leader: bool,
}

impl SlotCounter {
    /// Checks slots that have changed, and publishes the counts once none is left.
    pub(crate) fn recount_changed_slots(&mut self, slots: &mut Replicas, context: &mut Context) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let Some(slot) = slots.pending_checks.needs_recount.pop() else { break };
            self.set(slot, compute_slot_status(slots, context, slot));
        }
        context.counters.slots_led =
            context.counters.entry_and_byte_totals.led_slots().len() as u64;
        if slots.pending_checks.needs_recount.is_empty() {
            let report = &mut context.report;
            report.replicas = self.with_replica.len() as u64;
            report.replicas_to_hand_over = report.replicas - self.kept_at_stop.len() as u64;
            report.sole_replicas = self.with_sole_replica.len() as u64;
            report.last_replicas = self.with_last_replica.len() as u64;
            report.inactive_replicas = slots.inactive_replica_count();
            report.missing_slots = (self.slots_missing_here.len() - self.refused.len()) as u64;
            report.unrouted_slots = self.slots_without_known_leader.len() as u64;
            context.publish_report();
        }
    }

    /// Whether a slot of this shard is counted correctly, or is marked for a recount. Every change
    /// that affects the counts must mark the slot.
    pub(crate) fn is_slot_counted_correctly(
        &self,
        slots: &Replicas,
        context: &Context,
        slot: Slot,
    ) -> bool {
        slots.pending_checks.needs_recount.contains(slot)
            || compute_slot_status(slots, context, slot) == self.get(slot)
    }

    fn get(&self, slot: Slot) -> SlotStatus {
        SlotStatus {
            has_replica: self.with_replica.contains(slot),
            is_kept_at_stop: self.kept_at_stop.contains(slot),
            has_sole_replica: self.with_sole_replica.contains(slot),
            has_last_replica: self.with_last_replica.contains(slot),
            is_replica_missing: self.slots_missing_here.contains(slot),
            is_refused: self.refused.contains(slot),
            has_no_known_leader: self.slots_without_known_leader.contains(slot),
        }
    }

    fn set(&mut self, slot: Slot, status: SlotStatus) {
        self.with_replica.set(slot, status.has_replica);
        self.kept_at_stop.set(slot, status.is_kept_at_stop);
        self.with_sole_replica.set(slot, status.has_sole_replica);
        self.with_last_replica.set(slot, status.has_last_replica);
        self.slots_missing_here.set(slot, status.is_replica_missing);
        self.refused.set(slot, status.is_refused);
        self.slots_without_known_leader.set(slot, status.has_no_known_leader);
    }
}

fn compute_slot_status(slots: &Replicas, context: &Context, slot: Slot) -> SlotStatus {
    let slot_index = slots.slot_index(slot);
    let group = slots.local_slots[slot_index].group.as_ref();
    let is_replica_missing = slots.is_replica_missing(context, slot_index);
    SlotStatus {
        has_replica: group.is_some(),
        is_kept_at_stop: group.is_some_and(|group| is_kept_at_stop(context, group)),
        has_sole_replica: group.is_some_and(|group| group.is_alone()),
        has_last_replica: group.is_some_and(|group| is_last_replica(context, group)),
        is_replica_missing,
        is_refused: is_replica_missing && slots.reservations.has_refused(slot),
        has_no_known_leader: !slots.routes.get(slot).leader.is_some(),
    }
}
