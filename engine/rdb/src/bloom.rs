//! The parameters of a Bloom filter, and their encoding as the first chunk of `BF.SCANDUMP`.
//!
//! A filter has one or more layers. Its *bitmap* is the concatenation of their bits.

use std::ops::Range;

/// The maximum size of a bitmap. It holds 2^30 items, the largest capacity that Redis accepts, at
/// an error rate of one in a million.
pub const BITMAP_BYTES_MAX: u64 = 4 << 30;

/// The maximum number of hashes in a layer: enough for the lowest error rate that a double holds.
pub const HASHES_MAX: u32 = 1075;

/// The maximum number of layers. Each has one more hash than the one before.
pub const LAYERS_MAX: usize = HASHES_MAX as usize;

/// Everything about a filter except its bitmap.
///
/// It is encoded as `items`, the number of layers as a `u32`, `options`, `expansion`, and the
/// fields of each layer in their order. Numbers are little-endian, without padding.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Header {
    /// The number of items in all layers.
    pub items: u64,
    /// A combination of the flags of this type, such as [`Self::NON_SCALING`].
    pub options: u32,
    /// The capacity of a new layer, divided by that of the one before.
    pub expansion: u32,
    /// The oldest comes first. Only the last gets new items.
    pub layers: Vec<Layer>,
}

/// The parameters of one Bloom filter of a fixed size.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Layer {
    /// The length of its part of the bitmap.
    pub bytes: u64,
    /// The same length in bits.
    pub bits: u64,
    /// The number of items that were added.
    pub items: u64,
    /// The probability of a false positive once it is full.
    pub error_rate: f64,
    /// The number of bits that this error rate takes for each item.
    pub bits_per_item: f64,
    /// The number of bits that an item sets.
    pub hashes: u32,
    /// The number of items at which it is full.
    pub capacity: u64,
    /// Unless zero, the binary logarithm of the number of bits in use.
    pub exponent: u8,
}

/// Why a filter cannot be loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HeaderError {
    /// No filter can have these parameters.
    #[error("the parameters of the Bloom filter are corrupt")]
    Corrupt,
    /// The bitmap exceeds [`BITMAP_BYTES_MAX`].
    #[error("a Bloom filter is limited to 4 GiB: spread the items over several filters")]
    TooLarge,
}

impl Header {
    /// The size of a new layer is not rounded up to a power of two. Only old filters lack this.
    pub const EXACT_SIZES: u32 = 1;
    /// Hashes have 64 bits instead of 32. Only old filters lack this.
    pub const WIDE_HASHES: u32 = 4;
    /// A full filter refuses new items instead of adding a layer.
    pub const NON_SCALING: u32 = 8;

    /// Decodes a header without [validating](Self::validate) it; `None` if its length is wrong.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let items = u64::from_le_bytes(take(rest)?);
        let [count, options, expansion] =
            [take(rest)?, take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let layers = (0..count).map(|_| Layer::decode(rest)).collect::<Option<_>>()?;
        rest.is_empty().then_some(Self { items, options, expansion, layers })
    }

    /// The bytes that [`Self::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.items.to_le_bytes().to_vec();
        for number in [self.layers.len() as u32, self.options, self.expansion] {
            bytes.extend(number.to_le_bytes());
        }
        self.layers.iter().for_each(|layer| layer.encode(&mut bytes));
        bytes
    }

    /// Checks a header from a client or a file, as strictly as Redis will after an export.
    ///
    /// # Errors
    ///
    /// The parameters contradict each other, or exceed a limit.
    pub fn validate(&self) -> Result<(), HeaderError> {
        let items = self.layers.iter().try_fold(0_u64, |sum, it| sum.checked_add(it.items));
        let is_valid = (1..=LAYERS_MAX).contains(&self.layers.len())
            && self.options & !(Self::EXACT_SIZES | Self::WIDE_HASHES | Self::NON_SCALING) == 0
            && items == Some(self.items)
            && i64::try_from(self.items).is_ok()
            && self.layers.iter().all(Layer::is_valid);
        if !is_valid {
            return Err(HeaderError::Corrupt);
        }
        if self.bitmap_bytes() > BITMAP_BYTES_MAX { Err(HeaderError::TooLarge) } else { Ok(()) }
    }

    /// Whether `options` has this flag.
    pub fn has(&self, flag: u32) -> bool {
        self.options & flag != 0
    }

    /// The length of the bitmap.
    pub fn bitmap_bytes(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.bytes))
    }

    /// Each layer, with the offsets of its bytes in the bitmap.
    pub fn layer_ranges(&self) -> impl Iterator<Item = (&Layer, Range<u64>)> {
        self.layers.iter().scan(0_u64, |end, layer| {
            let start = *end;
            *end = start.saturating_add(layer.bytes);
            Some((layer, start..*end))
        })
    }
}

impl Layer {
    /// The number of bits that items can set. It is positive in a valid header.
    pub fn bits_in_use(&self) -> u64 {
        match self.exponent {
            0 => self.bits,
            exponent => 1_u64.unbounded_shl(exponent.into()),
        }
    }

    /// The number of hashes that gives the lowest error rate for `bits_per_item`.
    #[expect(clippy::approx_constant, reason = "Redis' results follow from 15 digits of ln(2)")]
    pub fn optimal_hashes(&self) -> u32 {
        (0.693_147_180_559_945 * self.bits_per_item).ceil() as u32
    }

    fn is_valid(&self) -> bool {
        self.bytes.checked_mul(8) == Some(self.bits)
            && (1..=self.bits).contains(&self.bits_in_use())
            && (1..=HASHES_MAX).contains(&self.hashes)
            && self.hashes == self.optimal_hashes()
            && self.error_rate > 0.0
            && self.error_rate < 1.0
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            bytes: u64::from_le_bytes(take(rest)?),
            bits: u64::from_le_bytes(take(rest)?),
            items: u64::from_le_bytes(take(rest)?),
            error_rate: f64::from_le_bytes(take(rest)?),
            bits_per_item: f64::from_le_bytes(take(rest)?),
            hashes: u32::from_le_bytes(take(rest)?),
            capacity: u64::from_le_bytes(take(rest)?),
            exponent: u8::from_le_bytes(take(rest)?),
        })
    }

    fn encode(&self, to: &mut Vec<u8>) {
        to.extend([self.bytes, self.bits, self.items].map(u64::to_le_bytes).as_flattened());
        to.extend([self.error_rate, self.bits_per_item].map(f64::to_le_bytes).as_flattened());
        to.extend(self.hashes.to_le_bytes());
        to.extend(self.capacity.to_le_bytes());
        to.push(self.exponent);
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
