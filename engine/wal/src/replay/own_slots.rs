//! Numbers the slots of one shard, in less memory than an index per slot would take.

use piccolo_schema::ids::Slot;

const WORD_BITS: usize = u64::BITS as usize;

/// A bitmap of slots. Each word comes with the number of bits that are set before it.
#[derive(Debug)]
pub(super) struct OwnSlots {
    words: Vec<(u64, usize)>,
    pub(super) count: usize,
}

impl OwnSlots {
    pub(super) fn new(is_own: impl Fn(Slot) -> bool) -> Self {
        let (mut words, mut count) = (Vec::new(), 0);
        for slot in Slot::all().filter(|slot| is_own(*slot)) {
            words.resize(slot.index() / WORD_BITS + 1, (0, count));
            words[slot.index() / WORD_BITS].0 |= 1 << (slot.index() % WORD_BITS);
            count += 1;
        }
        Self { words, count }
    }

    /// The number of own slots below `slot`; `None` if it is another shard's.
    #[inline]
    pub(super) fn index_of(&self, slot: Slot) -> Option<usize> {
        let (word, before) = *self.words.get(slot.index() / WORD_BITS)?;
        let bit = 1 << (slot.index() % WORD_BITS);
        (word & bit != 0).then(|| before + (word & (bit - 1)).count_ones() as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_slots_are_numbered() {
        for shards in [1, 3, 64, 191] {
            let is_own = |slot: Slot| slot.index() % shards == shards / 2;
            let own = OwnSlots::new(is_own);
            assert_eq!(own.count, Slot::all().filter(|slot| is_own(*slot)).count());
            for slot in Slot::all() {
                assert_eq!(own.index_of(slot), is_own(slot).then_some(slot.index() / shards));
            }
        }
    }
}
