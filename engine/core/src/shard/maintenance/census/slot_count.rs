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
pub(crate) struct SlotCount {
    held: SlotSet,
    sole: SlotSet,
    /// Slots that this node should hold or lead, but does not.
    pub(crate) missing: SlotSet,
    unrouted: SlotSet,
}

/// The counts that one slot belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SlotStatus {
    held: bool,
    sole: bool,
    missing: bool,
    unrouted: bool,
}

impl SlotCount {
    /// Checks slots that have changed, and publishes the counts once none is left.
    pub(crate) fn count(&mut self, slots: &mut Slots, context: &mut Context) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let Some(slot) = slots.marks.needs_recount.pop() else { break };
            self.set(slot, status(slots, context, slot));
        }
        context.counters.slots_led = context.counters.tally.leads().len() as u64;
        if slots.marks.needs_recount.is_empty() {
            let shared = context.published();
            shared.replicas.set(self.held.len() as u64);
            shared.slots_sole.set(self.sole.len() as u64);
            shared.slots_missing.set(self.missing.len() as u64);
            shared.slots_unrouted.set(self.unrouted.len() as u64);
        }
    }

    /// Whether a slot of this shard is counted correctly, or is marked for a recount. Every change
    /// that affects the counts must mark the slot.
    pub(crate) fn is_correct(&self, slots: &Slots, context: &Context, slot: Slot) -> bool {
        slots.marks.needs_recount.contains(slot) || status(slots, context, slot) == self.get(slot)
    }

    fn get(&self, slot: Slot) -> SlotStatus {
        SlotStatus {
            held: self.held.contains(slot),
            sole: self.sole.contains(slot),
            missing: self.missing.contains(slot),
            unrouted: self.unrouted.contains(slot),
        }
    }

    fn set(&mut self, slot: Slot, status: SlotStatus) {
        self.held.set(slot, status.held);
        self.sole.set(slot, status.sole);
        self.missing.set(slot, status.missing);
        self.unrouted.set(slot, status.unrouted);
    }
}

fn status(slots: &Slots, context: &Context, slot: Slot) -> SlotStatus {
    let slot_index = slots.slot_index(slot);
    let group = slots.local_slots[slot_index].group.as_ref();
    SlotStatus {
        held: group.is_some(),
        sole: group.is_some_and(|group| group.is_alone()),
        missing: slots.is_missing(context, slot_index),
        unrouted: !slots.routes.get(slot).leader.is_some(),
    }
}
