//! The count of uses that each entry carries.

use super::raw::Handle;

/// Uses of an entry that are counted at most: in two bits of its hash, which no split reads.
pub(super) const USES_MAX: u8 = 3;

impl Handle {
    /// How often it was used of late: up to [`USES_MAX`].
    #[inline]
    pub(super) fn uses(&self) -> u8 {
        self.rest() as u8 & USES_MAX
    }

    /// Sets what [`Self::uses`] says.
    #[inline]
    pub(super) fn set_uses(&mut self, uses: u8) {
        debug_assert!(uses <= USES_MAX);
        self.set_rest_low(self.rest() as u8 & !USES_MAX | uses);
    }

    /// Counts one more use. Writes only if there are fewer than are counted.
    #[inline]
    pub(super) fn count_use(&mut self) {
        let uses = self.uses();
        if uses < USES_MAX {
            self.set_uses(uses + 1);
        }
    }
}
