//! The position of a replica, and the view of a shard's slots from which checkpoints are written.

use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_store::Tables;

/// A replica's era and last version. Of two replicas, the one with the greater position has every
/// committed change of the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct SlotPosition {
    /// The era in which the last version was written.
    pub era: Era,
    /// The version of the last change.
    pub last: Version,
}

impl SlotPosition {
    /// The era and term of the last change.
    pub fn era_and_term(self) -> (Era, Term) {
        (self.era, self.last.term)
    }
}

/// The current position and entries of a slot.
#[derive(Clone, Copy, Debug)]
pub struct SlotState<'a> {
    /// The slot's number.
    pub slot: Slot,
    /// The era and last version that the entries reflect.
    pub position: SlotPosition,
    /// The slot's entries.
    pub table: &'a Tables,
}

/// The slots of a shard, as its WAL buffer reads them to write checkpoints.
pub trait SlotSource {
    /// The slot at this index among the shard's slots; `None` past the last.
    fn slot_at(&self, slot_index: usize) -> Option<Slot>;
    /// The state of a slot; `None` if the shard does not hold it.
    fn state(&self, slot: Slot) -> Option<SlotState<'_>>;
}
