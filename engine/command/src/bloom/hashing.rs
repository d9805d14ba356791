//! Maps an item to its bits, by double hashing. The seeds are part of Redis' format.

use piccolo_rdb::bloom::{Header, Layer};

use crate::murmur;

const SEED_64: u64 = 0xc6a4_a793_5bd1_e995;
const SEED_32: u32 = 0x9747_b28c;

/// The two hashes of an item, which serve all layers.
#[derive(Clone, Copy)]
pub(super) struct ItemHash {
    first: u64,
    step: u64,
}

impl ItemHash {
    pub(super) fn new(item: &[u8], header: &Header) -> Self {
        if header.has(Header::WIDE_HASHES) {
            let first = murmur::hash_64(item, SEED_64);
            Self { first, step: murmur::hash_64(item, first) }
        } else {
            let first = murmur::hash_32(item, SEED_32);
            Self { first: first.into(), step: murmur::hash_32(item, first).into() }
        }
    }

    /// The item's bits in the bitmap, for the layer that starts at the byte `offset`.
    pub(super) fn bits(
        self,
        layer: &Layer,
        offset: u64,
    ) -> impl Iterator<Item = u64> + Clone + use<> {
        let size = layer.bits_in_use();
        let hash = move |index| self.first.wrapping_add(self.step.wrapping_mul(index));
        let reciprocal = u64::MAX / size;
        (0..u64::from(layer.hashes))
            .map(move |index| 8 * offset + remainder(hash(index), size, reciprocal))
    }
}

/// `number % divisor` by Barrett reduction. Many CPUs take over 30 times as long to divide.
#[inline]
fn remainder(number: u64, divisor: u64, reciprocal: u64) -> u64 {
    // It is the quotient, or one less.
    let quotient = ((u128::from(number) * u128::from(reciprocal)) >> u64::BITS) as u64;
    let rest = number - quotient * divisor;
    if rest < divisor { rest } else { rest - divisor }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_remainder_is_that_of_a_division(number: u64, divisor: u64, shift in 0..64_u32) {
            let divisor = (divisor >> shift).max(1);
            for number in [number, u64::MAX, number - number % divisor, divisor - 1] {
                let remainder = super::remainder(number, divisor, u64::MAX / divisor);
                prop_assert_eq!(remainder, number % divisor);
            }
        }
    }
}
