//! Maps an element to a register. The constants are those of Redis, and part of the stored format.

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
        let hash = murmur_hash_64a(element);
        let zeros = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS);
        Self { index: hash as usize % REGISTER_COUNT, value: zeros as u8 + 1 }
    }
}

#[inline]
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let xorshift = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(HASH_SEED ^ multiply(bytes.len() as u64), |hash, word| {
        multiply(hash ^ multiply(xorshift(multiply(u64::from_le_bytes(*word)))))
    });
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    xorshift(multiply(xorshift(hash)))
}
