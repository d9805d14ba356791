//! Which slots of its node a shard has: every so many-th, beginning with its own number.

use piccolo_schema::ids::Slot;

/// The slots of one shard, each with its place among them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    index: u16,
    shards: u16,
    /// The power of two that `shards` is, as it usually is: asked for every command, and a division
    /// costs 20 cycles.
    shift: Option<u32>,
}

impl Share {
    pub(crate) fn new(index: u16, shards: u16) -> Self {
        assert!(index < shards, "shard {index} of {shards}");
        let shift = shards.is_power_of_two().then_some(shards.trailing_zeros());
        Self { index, shards, shift }
    }

    /// Number of its slots.
    pub(crate) fn len(self) -> usize {
        (usize::from(Slot::COUNT) - usize::from(self.index)).div_ceil(usize::from(self.shards))
    }

    /// Its slots, in the order of their places.
    pub(crate) fn slots(self) -> impl Iterator<Item = Slot> {
        (0..self.len()).map(move |place| self.slot_at(place))
    }

    /// The shard that has a slot.
    #[inline]
    pub(crate) fn shard_of(self, slot: Slot) -> u16 {
        match self.shift {
            Some(_) => slot.number() & (self.shards - 1),
            None => slot.number() % self.shards,
        }
    }

    /// The shard that has a slot, if that is another one.
    #[inline]
    pub(crate) fn sibling_of(self, slot: Slot) -> Option<u16> {
        Some(self.shard_of(slot)).filter(|shard| *shard != self.index)
    }

    /// The place of one of its slots.
    #[inline]
    pub(crate) fn place(self, slot: Slot) -> usize {
        match self.shift {
            Some(shift) => slot.index() >> shift,
            None => slot.index() / usize::from(self.shards),
        }
    }

    /// The slot at a place.
    pub(crate) fn slot_at(self, place: usize) -> Slot {
        Slot::of_hash((place * usize::from(self.shards) + usize::from(self.index)) as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_one_place_in_one_shard() {
        for shards in [1, 2, 3, 4, 7, 64] {
            let mut slots = Vec::new();
            for index in 0..shards {
                let share = Share::new(index, shards);
                for place in 0..share.len() {
                    let slot = share.slot_at(place);
                    assert_eq!((share.shard_of(slot), share.place(slot)), (index, place));
                    slots.push(slot.number());
                }
            }
            slots.sort_unstable();
            assert!(slots.into_iter().eq(0..Slot::COUNT), "{shards} shards");
        }
    }
}
