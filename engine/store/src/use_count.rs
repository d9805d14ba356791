//! The 2-bit use count in each entry, for LRU and LFU eviction.

use super::raw::Handle;

/// The maximum use count. It takes the two lowest stored hash bits, which no split reads.
pub(super) const USES_MAX: u8 = 3;

impl Handle {
    /// The recent use count, up to [`USES_MAX`].
    #[inline]
    pub(super) fn use_count(&self) -> u8 {
        self.hash_bits() as u8 & USES_MAX
    }

    /// Sets the use count.
    #[inline]
    pub(super) fn set_use_count(&mut self, use_count: u8) {
        debug_assert!(use_count <= USES_MAX);
        self.set_hash_bits_low(self.hash_bits() as u8 & !USES_MAX | use_count);
    }

    /// Increments the use count. Writes nothing if it is saturated.
    #[inline]
    pub(super) fn count_use(&mut self) {
        let use_count = self.use_count();
        if use_count < USES_MAX {
            self.set_use_count(use_count + 1);
        }
    }
}
