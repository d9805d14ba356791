//! Under the `always` policy: changes that must not be acknowledged until they are durable.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::ids::{Slot, Version};

/// The changes of a shard that are not yet durable.
#[derive(Debug, Default)]
pub struct UnsyncedChanges {
    /// Each with its block sequence number, oldest first.
    changes: VecDeque<(u64, Slot, Version)>,
    /// For each slot with such changes: their count, and the last version that became durable.
    slots: BTreeMap<Slot, (usize, Version)>,
}

impl UnsyncedChanges {
    pub(super) fn push(&mut self, block_seq: u64, slot: Slot, version: Version) {
        self.changes.push_back((block_seq, slot, version));
        self.slots.entry(slot).or_default().0 += 1;
    }

    /// Marks the next change as durable, if its block has at most this sequence number. Returns the
    /// slot of the change.
    pub fn pop(&mut self, block_seq: u64) -> Option<Slot> {
        let (_, slot, version) =
            self.changes.pop_front_if(|(block_of_change, ..)| *block_of_change <= block_seq)?;
        match self.slots.get_mut(&slot) {
            Some((count @ 2.., durable)) => (*count, *durable) = (*count - 1, version),
            _ => drop(self.slots.remove(&slot)),
        }
        Some(slot)
    }

    /// The last durable version of a slot, or `None` if all of it is durable.
    #[inline]
    pub(super) fn synced_until(&self, slot: Slot) -> Option<Version> {
        self.slots.get(&slot).map(|(_, durable)| *durable)
    }
}
