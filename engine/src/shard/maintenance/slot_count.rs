//! How many slots of a shard are held here, have their only copy here, are missed, or have no known
//! leader. Asking every replica takes a millisecond or two, so only those are asked of which
//! something has changed.

use piccolo_schema::ids::Slot;

use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::slot_set::SlotSet;

/// Slots that one turn looks at: some tenths of a millisecond.
const LOOKS_MAX: usize = Slot::COUNT as usize / 8;

/// Slots by what is told of them.
#[derive(Debug, Default)]
pub(crate) struct SlotCount {
    held: SlotSet,
    sole: SlotSet,
    /// Should be held or led here, and are not.
    pub(crate) missing: SlotSet,
    unrouted: SlotSet,
}

/// What is told of one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stand {
    held: bool,
    sole: bool,
    missing: bool,
    unrouted: bool,
}

impl SlotCount {
    /// Looks at slots that have changed, and tells the counts once none is left.
    pub(crate) fn count(&mut self, slots: &mut Slots, context: &mut Context) {
        for _ in 0..LOOKS_MAX {
            let Some(slot) = slots.marks.changed.pop() else { break };
            self.set(slot, stand(slots, context, slot));
        }
        context.counters.slots_led = context.counters.tally.leads().len() as u64;
        if slots.marks.changed.is_empty() {
            let shared = context.published();
            shared.replicas.set(self.held.len() as u64);
            shared.slots_sole.set(self.sole.len() as u64);
            shared.slots_missing.set(self.missing.len() as u64);
            shared.slots_unrouted.set(self.unrouted.len() as u64);
        }
    }

    /// Whether what is told of a slot of this shard is so, or is to be looked at: whatever changes
    /// it must say so.
    pub(crate) fn is_right(&self, slots: &Slots, context: &Context, slot: Slot) -> bool {
        slots.marks.changed.contains(slot) || stand(slots, context, slot) == self.get(slot)
    }

    fn get(&self, slot: Slot) -> Stand {
        Stand {
            held: self.held.contains(slot),
            sole: self.sole.contains(slot),
            missing: self.missing.contains(slot),
            unrouted: self.unrouted.contains(slot),
        }
    }

    fn set(&mut self, slot: Slot, stand: Stand) {
        self.held.set(slot, stand.held);
        self.sole.set(slot, stand.sole);
        self.missing.set(slot, stand.missing);
        self.unrouted.set(slot, stand.unrouted);
    }
}

fn stand(slots: &Slots, context: &Context, slot: Slot) -> Stand {
    let place = slots.place(slot);
    let group = slots.seats[place].group.as_ref();
    Stand {
        held: group.is_some(),
        sole: group.is_some_and(|group| group.is_alone()),
        missing: slots.misses(context, place),
        unrouted: !slots.routes.get(slot).leader.is_some(),
    }
}
