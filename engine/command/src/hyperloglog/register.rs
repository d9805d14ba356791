//! Maps an element to a register. The constants are those of Redis, and part of the stored format.

use crate::murmur;

const INDEX_BITS: u32 = 14;
pub(super) const REGISTER_COUNT: usize = 1 << INDEX_BITS;
/// The bits of a hash that decide a register's value.
pub(super) const RANK_BITS: u32 = u64::BITS - INDEX_BITS;
const HASH_SEED: u64 = 0xadc8_3b19;

/// A register, and a value for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Register {
    pub(super) index: usize,
    pub(super) value: u8,
}

impl Register {
    #[inline]
    pub(super) fn of_element(element: &[u8]) -> Self {
        let hash = murmur::hash_64(element, HASH_SEED);
        let zeros = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS);
        Self { index: hash as usize % REGISTER_COUNT, value: zeros as u8 + 1 }
    }
}
