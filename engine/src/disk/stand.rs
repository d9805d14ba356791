//! How far a copy of a slot has come.

use piccolo_schema::ids::{Era, Slot, Term, Version};

use crate::store::Tables;

/// Where a copy stands. Of two copies the greater has all that was committed of the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Stand {
    pub(crate) era: Era,
    /// Its last change.
    pub(crate) last: Version,
}

impl Stand {
    /// In which its last change was made.
    pub(crate) fn reign(self) -> (Era, Term) {
        (self.era, self.last.term)
    }
}

/// A slot as it stands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotState<'a> {
    pub(crate) slot: Slot,
    pub(crate) stand: Stand,
    pub(crate) table: &'a Tables,
}

/// What a shard holds, for its journal to write images of.
pub(crate) trait Holdings {
    /// The slot at a place among those of the shard; `None` behind the last.
    fn slot_at(&self, place: usize) -> Option<Slot>;
    /// `None` if nothing of it is held.
    fn state(&self, slot: Slot) -> Option<SlotState<'_>>;
}
