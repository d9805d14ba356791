//! Copies of slots that a shard keeps without a replica: read from the log, or left by a replica
//! that was dropped. They never vote. Where no replica is left, the best of them goes on.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;

use super::stand::Stand;
use crate::store::Tables;

/// The copies of one shard.
#[derive(Debug, Default)]
pub(crate) struct Shelf {
    copies: BTreeMap<Slot, Shelved>,
    bytes: usize,
}

/// One copy.
#[derive(Debug)]
pub(crate) struct Shelved {
    pub(crate) stand: Stand,
    pub(crate) table: Tables,
}

impl Shelf {
    /// Keeps the copy of a slot of which it has none.
    pub(crate) fn put(&mut self, slot: Slot, copy: Shelved) {
        self.bytes += copy.table.bytes();
        let before = self.copies.insert(slot, copy);
        debug_assert!(before.is_none(), "{slot:?} was held twice");
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&Shelved> {
        self.copies.get(&slot)
    }

    pub(crate) fn take(&mut self, slot: Slot) -> Option<Shelved> {
        self.copies.remove(&slot).inspect(|copy| self.bytes -= copy.table.bytes())
    }

    pub(crate) fn len(&self) -> usize {
        self.copies.len()
    }

    /// Of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
