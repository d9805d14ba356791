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
    pub(super) fn bits(self, layer: &Layer, offset: u64) -> impl Iterator<Item = u64> + use<> {
        let size = layer.bits_in_use();
        let hash = move |index| self.first.wrapping_add(self.step.wrapping_mul(index));
        (0..u64::from(layer.hashes)).map(move |index| 8 * offset + hash(index) % size)
    }
}
