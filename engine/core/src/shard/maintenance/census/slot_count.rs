//! Counts a shard's slots that are held here, have their only replica here, are missing, or have no
//! known leader. Checking every replica takes a millisecond or two, so only changed slots are
//! checked.

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::slots::Slots;

/// Limit on the slots that one turn checks: a few tenths of a millisecond.
const CHECKS_PER_TURN_MAX: usize = Slot::COUNT as usize / 8;

/// The set of slots for each published count.
#[derive(Debug, Default)]
pub(crate) struct SlotCounter {
    with_replica: SlotSet,
    with_sole_replica: SlotSet,
    /// Slots that this node should hold or lead, but does not.
    pub(crate) missing: SlotSet,
    unrouted: SlotSet,
}

/// The counts that one slot belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SlotStatus {
    has_replica: bool,
    has_sole_replica: bool,
    is_missing: bool,
    is_unrouted: bool,
}

impl SlotCounter {
    /// Checks slots that have changed, and publishes the counts once none is left.
    pub(crate) fn recount_changed_slots(&mut self, slots: &mut Slots, context: &mut Context) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let Some(slot) = slots.pending_checks.needs_recount.pop() else { break };
            self.set(slot, status(slots, context, slot));
        }
        context.counters.slots_led = context.counters.tally.leads().len() as u64;
        if slots.pending_checks.needs_recount.is_empty() {
            let shared = context.published();
            shared.replicas.set(self.with_replica.len() as u64);
            shared.slots_sole.set(self.with_sole_replica.len() as u64);
            shared.slots_missing.set(self.missing.len() as u64);
            shared.slots_unrouted.set(self.unrouted.len() as u64);
        }
    }

    /// Whether a slot of this shard is counted correctly, or is marked for a recount. Every change
    /// that affects the counts must mark the slot.
    pub(crate) fn is_correct(&self, slots: &Slots, context: &Context, slot: Slot) -> bool {
        slots.pending_checks.needs_recount.contains(slot)
            || status(slots, context, slot) == self.get(slot)
    }

    fn get(&self, slot: Slot) -> SlotStatus {
        SlotStatus {
            has_replica: self.with_replica.contains(slot),
            has_sole_replica: self.with_sole_replica.contains(slot),
            is_missing: self.missing.contains(slot),
            is_unrouted: self.unrouted.contains(slot),
        }
    }

    fn set(&mut self, slot: Slot, status: SlotStatus) {
        self.with_replica.set(slot, status.has_replica);
        self.with_sole_replica.set(slot, status.has_sole_replica);
        self.missing.set(slot, status.is_missing);
        self.unrouted.set(slot, status.is_unrouted);
    }
}

fn status(slots: &Slots, context: &Context, slot: Slot) -> SlotStatus {
    let slot_index = slots.slot_index(slot);
    let group = slots.local_slots[slot_index].group.as_ref();
    SlotStatus {
        has_replica: group.is_some(),
        has_sole_replica: group.is_some_and(|group| group.is_alone()),
        is_missing: slots.is_replica_missing(context, slot_index),
        is_unrouted: !slots.routes.get(slot).leader.is_some(),
    }
}
