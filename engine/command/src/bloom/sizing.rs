//! The size and the number of hashes of a new layer. Every rounding is part of Redis' format.

use piccolo_rdb::bloom::{BITMAP_BYTES_MAX, Header, HeaderError, LAYERS_MAX, Layer};
use piccolo_store::bloom_defaults::BloomDefaults;

use super::Bad;

/// To the 15 digits that Redis' results follow from.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

/// The error rates of the layers are a half, a quarter and so on of the filter's, so that their sum
/// stays below it.
const ERROR_RATE_RATIO: f64 = 0.5;

/// What a client chooses for a new filter.
#[derive(Clone, Copy)]
pub(super) struct Parameters {
    pub(super) error_rate: f64,
    pub(super) capacity: u64,
    /// Zero implies `is_non_scaling`.
    pub(super) expansion: u32,
    pub(super) is_non_scaling: bool,
}

impl From<BloomDefaults> for Parameters {
    fn from(BloomDefaults { error_rate, capacity, expansion, .. }: BloomDefaults) -> Self {
        Self { error_rate: error_rate.into(), capacity, expansion, is_non_scaling: false }
    }
}

impl Parameters {
    /// The header of an empty filter.
    pub(super) fn to_header(self) -> Result<Header, Bad> {
        let options = Header::EXACT_SIZES | Header::WIDE_HASHES;
        let mut header = Header { expansion: self.expansion, options, ..Header::default() };
        let error_rate = if self.is_non_scaling || self.expansion == 0 {
            header.options |= Header::NON_SCALING;
            self.error_rate
        } else {
            self.error_rate * ERROR_RATE_RATIO
        };
        if error_rate == 0.0 {
            return Err(Bad::NoFirstLayer);
        }
        push_layer(&mut header, self.capacity, error_rate)?;
        Ok(header)
    }
}

/// Adds a layer if the last one is full. Returns whether it did.
pub(super) fn grow_if_full(header: &mut Header) -> Result<bool, Bad> {
    let Some(full) = header.layers.last().filter(|it| it.items >= it.capacity) else {
        return Ok(false);
    };
    if header.has(Header::NON_SCALING) {
        return Err(Bad::Full);
    }
    let capacity = full.capacity.saturating_mul(header.expansion.into());
    let error_rate = full.error_rate * ERROR_RATE_RATIO;
    if capacity == 0 || error_rate == 0.0 || header.layers.len() == LAYERS_MAX {
        return Err(Bad::NoNextLayer);
    }
    push_layer(header, capacity, error_rate).map(|()| true)
}

fn push_layer(header: &mut Header, capacity: u64, error_rate: f64) -> Result<(), Bad> {
    let mut layer = Layer::default();
    (layer.capacity, layer.error_rate) = (capacity, error_rate);
    layer.bits_per_item = -error_rate.ln() / LN_2_SQUARED;
    layer.hashes = layer.optimal_hashes();
    let needed_bits = capacity as f64 * layer.bits_per_item;
    // The upper bound only prevents overflows: such a layer is refused below.
    let mut bits = (needed_bits as u64).clamp(1, 1 << 62);
    if !header.has(Header::EXACT_SIZES) {
        layer.exponent = bits.ilog2() as u8 + 1;
        bits = 1 << layer.exponent;
        layer.capacity += ((bits as f64 - needed_bits).floor() / layer.bits_per_item) as u64;
    }
    layer.bits = bits.next_multiple_of(64);
    layer.bytes = layer.bits / 8;
    if header.bitmap_bytes() + layer.bytes > BITMAP_BYTES_MAX {
        return Err(Bad::Header(HeaderError::TooLarge));
    }
    header.layers.push(layer);
    Ok(())
}
