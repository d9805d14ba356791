//! A bitset of slots. Insertion is cheap, because it happens on every change.

use piccolo_schema::ids::Slot;

/// Slots per word.
const WORD_BITS: usize = 64;

/// A set of slots, iterated in ascending order.
#[derive(Clone, Debug)]
pub struct SlotSet {
    words: Box<[u64]>,
    /// The number of slots in the set.
    len: usize,
    /// All words before this index are zero.
    zero_word_prefix_len: usize,
}

impl Default for SlotSet {
    fn default() -> Self {
        Self {
            words: vec![0; usize::from(Slot::COUNT) / WORD_BITS].into(),
            len: 0,
            zero_word_prefix_len: 0,
        }
    }
}

impl SlotSet {
    /// The set of all slots.
    pub fn all() -> Self {
        Self::from_bitmap(&[u8::MAX; Slot::COUNT as usize / 8])
    }

    /// Decodes [`Self::to_bitmap`]. Ignores excess bytes, and takes missing words as zero.
    pub fn from_bitmap(bitmap: &[u8]) -> Self {
        let mut set = Self::default();
        for (word, bytes) in set.words.iter_mut().zip(bitmap.as_chunks().0) {
            *word = u64::from_le_bytes(*bytes);
            set.len += word.count_ones() as usize;
        }
        set
    }

    /// One bit for each slot, starting with the lowest bit of the first byte.
    pub fn to_bitmap(&self) -> Vec<u8> {
        self.words.iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    /// Removes the slots that are in `other`.
    pub fn remove_all(&mut self, other: &Self) {
        for (word, other) in self.words.iter_mut().zip(&other.words) {
            self.len -= (*word & other).count_ones() as usize;
            *word &= !other;
        }
    }

    /// The slots that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self::from_words(self.words.iter().zip(&other.words).map(|(own, other)| own & other))
    }

    /// The slots that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        Self::from_words(self.words.iter().zip(&other.words).map(|(own, other)| own & !other))
    }

    fn from_words(words: impl Iterator<Item = u64>) -> Self {
        let words: Box<[u64]> = words.collect();
        let len = words.iter().map(|word| word.count_ones() as usize).sum();
        Self { words, len, zero_word_prefix_len: 0 }
    }

    /// Keeps only the slots for which `keep` is true.
    #[inline]
    pub fn retain(&mut self, mut keep: impl FnMut(Slot) -> bool) {
        for index in 0..self.words.len() {
            let mut unvisited = self.words[index];
            while unvisited != 0 {
                let slot = lowest_slot(index, unvisited);
                unvisited &= unvisited - 1;
                if !keep(slot) {
                    self.remove(slot);
                }
            }
        }
    }

    /// The number of slots in the set.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the set has no slot.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the set has this slot.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.words[slot.index() / WORD_BITS] & bit(slot) != 0
    }

    /// Adds a slot, unless it is in the set.
    #[inline]
    pub fn insert(&mut self, slot: Slot) {
        let index = slot.index() / WORD_BITS;
        self.zero_word_prefix_len = self.zero_word_prefix_len.min(index);
        let word = &mut self.words[index];
        self.len += usize::from(*word & bit(slot) == 0);
        *word |= bit(slot);
    }

    /// Removes a slot, if it is in the set.
    #[inline]
    pub fn remove(&mut self, slot: Slot) {
        let word = &mut self.words[slot.index() / WORD_BITS];
        self.len -= usize::from(*word & bit(slot) != 0);
        *word &= !bit(slot);
    }

    /// Inserts or removes a slot.
    #[inline]
    pub fn set(&mut self, slot: Slot, is_member: bool) {
        if is_member { self.insert(slot) } else { self.remove(slot) }
    }

    /// Removes and returns the lowest slot.
    pub fn pop(&mut self) -> Option<Slot> {
        let slot = self.first_from(self.zero_word_prefix_len * WORD_BITS)?;
        self.zero_word_prefix_len = slot.index() / WORD_BITS;
        self.remove(slot);
        Some(slot)
    }

    /// The lowest slot whose index is at least `from`.
    pub fn first_from(&self, from: usize) -> Option<Slot> {
        if self.is_empty() {
            return None;
        }
        let mut index = from / WORD_BITS;
        let mut word = self.words.get(index)? & (u64::MAX << (from % WORD_BITS));
        while word == 0 {
            index += 1;
            word = *self.words.get(index)?;
        }
        Some(lowest_slot(index, word))
    }

    /// Iterates in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        std::iter::successors(self.first_from(0), |slot| self.first_from(slot.index() + 1))
    }

    /// Removes and returns all slots.
    pub fn take(&mut self) -> Vec<Slot> {
        let mut slots = Vec::with_capacity(self.len);
        if self.len > 0 {
            for (index, word) in self.words.iter_mut().enumerate() {
                while *word != 0 {
                    slots.push(lowest_slot(index, *word));
                    *word &= *word - 1;
                }
            }
        }
        self.len = 0;
        slots
    }

    /// Removes all slots.
    pub fn clear(&mut self) {
        self.words.fill(0);
        self.len = 0;
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = Self::default();
        set.extend(slots);
        set
    }
}

impl Extend<Slot> for SlotSet {
    fn extend<I: IntoIterator<Item = Slot>>(&mut self, slots: I) {
        slots.into_iter().for_each(|slot| self.insert(slot));
    }
}

/// The mask of the slot's bit within its word.
#[inline]
fn bit(slot: Slot) -> u64 {
    1 << (slot.index() % WORD_BITS)
}

/// The lowest slot in `word`, which is at `index` and is not zero.
#[inline]
fn lowest_slot(index: usize, word: u64) -> Slot {
    Slot::of_hash((index * WORD_BITS) as u16 + word.trailing_zeros() as u16)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_btree_set(
            steps in prop::collection::vec((0..4, 0..300_u16), 0..200)
        ) {
            let (mut set, mut oracle) = (SlotSet::default(), BTreeSet::new());
            for (step, number) in steps {
                let slot = Slot::of_hash(number);
                match step {
                    0 => set.remove(slot),
                    1 => prop_assert_eq!(set.pop(), oracle.pop_first()),
                    _ => set.insert(slot),
                }
                match step {
                    0 => drop(oracle.remove(&slot)),
                    1 => {}
                    _ => drop(oracle.insert(slot)),
                }
                prop_assert_eq!(set.contains(slot), oracle.contains(&slot));
                prop_assert_eq!(set.len(), oracle.len());
                prop_assert_eq!(set.first_from(slot.index()), oracle.range(slot..).next().copied());
            }
            prop_assert!(set.iter().eq(oracle.iter().copied()));
            let low: SlotSet = Slot::all().take(100).collect();
            let parts = [set.intersection(&low), set.difference(&low)];
            prop_assert!(parts.iter().flat_map(SlotSet::iter).eq(set.iter()));
            prop_assert_eq!(parts[0].len(), oracle.iter().filter(|it| low.contains(**it)).count());
            prop_assert_eq!(set.take(), oracle.into_iter().collect::<Vec<_>>());
            prop_assert!(set.is_empty());
        }
    }
}
