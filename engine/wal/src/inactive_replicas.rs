//! Inactive replicas: slot data that a shard keeps while it is not in the slot's group. The data
//! comes from the WAL or from a dropped replica, and never votes. If a slot has no active replica
//! left, it recovers from its most advanced inactive replica.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;
use piccolo_store::Tables;

use super::position::SlotPosition;

/// The inactive replicas of one shard.
#[derive(Debug, Default)]
pub struct InactiveReplicas {
    replicas: BTreeMap<Slot, InactiveReplica>,
    /// The total bytes allocated for the entries and tables of all these replicas.
    bytes: usize,
}

/// The entries and position of one inactive replica.
#[derive(Debug)]
pub struct InactiveReplica {
    /// The era and last version that the entries reflect.
    pub position: SlotPosition,
    /// The slot's entries.
    pub table: Tables,
}

impl InactiveReplicas {
    /// Adds the replica of a slot that has no inactive replica here yet.
    pub fn put(&mut self, slot: Slot, replica: InactiveReplica) {
        self.bytes += replica.table.bytes();
        let before = self.replicas.insert(slot, replica);
        debug_assert!(before.is_none(), "{slot:?} already has an inactive replica");
    }

    /// The inactive replica of a slot, if there is one.
    pub fn get(&self, slot: Slot) -> Option<&InactiveReplica> {
        self.replicas.get(&slot)
    }

    /// Removes and returns the inactive replica of a slot.
    pub fn take(&mut self, slot: Slot) -> Option<InactiveReplica> {
        self.replicas.remove(&slot).inspect(|replica| self.bytes -= replica.table.bytes())
    }

    /// The number of slots with an inactive replica.
    #[expect(clippy::len_without_is_empty, reason = "the number is only reported")]
    pub fn len(&self) -> usize {
        self.replicas.len()
    }

    /// The bytes allocated for the entries and tables of all inactive replicas.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
