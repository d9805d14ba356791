//! Under `always`: the changes that nobody may hear of yet, since they are not on disk.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::ids::{Slot, Version};

/// The changes of a shard that are on their way to the disk.
#[derive(Debug, Default)]
pub(crate) struct UnsyncedChanges {
    /// Each with the ticket of its block, oldest first.
    changes: VecDeque<(u64, Slot, Version)>,
    /// Of each slot that has any: how many, and the last one that has arrived.
    slots: BTreeMap<Slot, (usize, Version)>,
}

impl UnsyncedChanges {
    pub(super) fn push(&mut self, ticket: u64, slot: Slot, version: Version) {
        self.changes.push_back((ticket, slot, version));
        self.slots.entry(slot).or_default().0 += 1;
    }

    /// Takes the next change of the blocks up to this ticket as arrived. Returns its slot.
    pub(crate) fn pop(&mut self, ticket: u64) -> Option<Slot> {
        let (_, slot, version) = self.changes.pop_front_if(|(of, ..)| *of <= ticket)?;
        match self.slots.get_mut(&slot) {
            Some((count @ 2.., arrived)) => (*count, *arrived) = (*count - 1, version),
            _ => drop(self.slots.remove(&slot)),
        }
        Some(slot)
    }

    /// Up to where a slot is known to be on disk, unless all of it is.
    #[inline]
    pub(super) fn synced_until(&self, slot: Slot) -> Option<Version> {
        self.slots.get(&slot).map(|(_, arrived)| *arrived)
    }
}
