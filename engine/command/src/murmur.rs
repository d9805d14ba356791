//! MurmurHash2, on which the stored formats of HyperLogLogs and Bloom filters depend.

/// MurmurHash64A.
#[inline]
pub(crate) fn hash_64(bytes: &[u8], seed: u64) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let xorshift = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(seed ^ multiply(bytes.len() as u64), |hash, word| {
        multiply(hash ^ multiply(xorshift(multiply(u64::from_le_bytes(*word)))))
    });
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    xorshift(multiply(xorshift(hash)))
}

/// The original MurmurHash2.
pub(crate) fn hash_32(bytes: &[u8], seed: u32) -> u32 {
    let multiply = |word: u32| word.wrapping_mul(0x5bd1_e995);
    let xorshift = |word: u32, bits: u32| word ^ (word >> bits);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(seed ^ bytes.len() as u32, |hash, word| {
        multiply(hash) ^ multiply(xorshift(multiply(u32::from_le_bytes(*word)), 24))
    });
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte)));
    }
    xorshift(multiply(xorshift(hash, 13)), 15)
}
