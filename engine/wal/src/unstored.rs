//! The changes whose replies wait until the WAL has *stored* them: fsynced under `always`, and
//! written to the kernel under the other policies.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::ids::{Slot, Version};
use piccolo_store::slot_set::SlotSet;

/// Most changes leave with their own turn, and then cost only a queue entry and a bit.
#[derive(Debug, Default)]
pub(crate) struct UnstoredChanges {
    /// Each with its block sequence number, oldest first.
    changes: VecDeque<(u64, Slot, Version)>,
    slots: SlotSet,
    /// For those of the `slots` of which an earlier change is stored: the last such version.
    stored_versions: BTreeMap<Slot, Version>,
}

impl UnstoredChanges {
    #[inline]
    pub(crate) fn push(&mut self, block_seq: u64, slot: Slot, version: Version) {
        self.changes.push_back((block_seq, slot, version));
        self.slots.insert(slot);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Removes the changes in the blocks up to `block_seq`, and appends their slots to `released`.
    pub(crate) fn remove_through(&mut self, block_seq: u64, released: &mut Vec<Slot>) {
        let count = self.changes.partition_point(|(block, ..)| *block <= block_seq);
        if count == 0 {
            return;
        }
        self.changes.range(..count).for_each(|(_, slot, _)| self.slots.remove(*slot));
        self.changes.range(count..).for_each(|(_, slot, _)| self.slots.insert(*slot));
        for (_, slot, version) in self.changes.drain(..count) {
            if self.slots.contains(slot) {
                self.stored_versions.insert(slot, version);
            } else {
                self.stored_versions.remove(&slot);
            }
            released.push(slot);
        }
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter()
    }

    /// The last stored version of a slot, or `None` if all of it is stored. It is zero until the
    /// first of the slot's waiting changes is stored.
    #[inline]
    pub(crate) fn last_stored_version(&self, slot: Slot) -> Option<Version> {
        (!self.is_empty() && self.slots.contains(slot))
            .then(|| self.stored_versions.get(&slot).copied().unwrap_or(Version::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::Term;

    use super::*;

    #[test]
    fn a_slot_with_later_changes_is_stored_up_to_its_last_released_one() {
        let (mut changes, slot) = (UnstoredChanges::default(), Slot::default());
        let version = |seq| Version { term: Term(1), seq };
        (1..=3).for_each(|seq| changes.push(seq, slot, version(seq)));
        let stored = [0, 2, 3].map(|block_seq| {
            changes.remove_through(block_seq, &mut Vec::new());
            changes.last_stored_version(slot)
        });
        assert_eq!(stored, [Some(Version::ZERO), Some(version(2)), None]);
        changes.push(4, slot, version(4));
        assert_eq!(changes.last_stored_version(slot), Some(Version::ZERO));
    }
}
