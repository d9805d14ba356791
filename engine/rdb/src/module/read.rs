//! Reads a module's value to its end, whether or not it can be used.

use std::io::BufRead;

use piccolo_schema::collection::CollectionType;

use super::{
    DocumentOrFilter, Skipped, TAG_DOUBLE, TAG_STRING, TAG_UNSIGNED, cbor, decode_id,
    parse_document,
};
use crate::bloom::{BITMAP_BYTES_MAX, Header, HeaderError, LAYERS_MAX, Layer};
use crate::error::RdbError;
use crate::input::Input;
use crate::layout::{FieldLayout, skip};

/// In a typed array of CBOR, a digit and its comma can take eight bytes.
const ENCODED_BYTES_PER_TEXT_BYTE_MAX: usize = 4;

/// Larger values are skipped.
#[derive(Clone, Copy)]
pub(crate) struct SizeLimits {
    pub(crate) text_bytes_max: usize,
    pub(crate) bitmap_bytes_max: usize,
}

/// After the inner error, the input is still at the end of the value.
pub(crate) fn read(
    input: &mut Input<impl BufRead>,
    limits: SizeLimits,
) -> Result<Result<DocumentOrFilter, Skipped>, RdbError> {
    let (name, version) = decode_id(input.read_length_encoded()?);
    let mut fields = Fields(input);
    let value = match (CollectionType::named(name.as_bytes()), version) {
        (Some(CollectionType::Json), 2..=4) => fields.document(version, limits.text_bytes_max)?,
        (Some(CollectionType::Bloom), 1..=4) => fields.filter(version, limits.bitmap_bytes_max)?,
        (Some(kind), _) => Err(Skipped::Encoding(kind)),
        (None, _) => Err(Skipped::OtherType(name)),
    };
    skip(input, &[FieldLayout::Module]).map(|()| value)
}

struct Fields<'a, R>(&'a mut Input<R>);

impl<R: BufRead> Fields<'_, R> {
    fn document(
        &mut self,
        version: u64,
        bytes_max: usize,
    ) -> Result<Result<DocumentOrFilter, Skipped>, RdbError> {
        let text = match self.string(bytes_max.saturating_mul(ENCODED_BYTES_PER_TEXT_BYTE_MAX))? {
            Some(encoded) if version == 4 => cbor::to_json(&encoded, bytes_max),
            text => text.ok_or(Skipped::TooLarge),
        };
        Ok(text.and_then(|text| parse_document(&text, bytes_max)).map(DocumentOrFilter::Document))
    }

    fn filter(
        &mut self,
        version: u64,
        bytes_max: usize,
    ) -> Result<Result<DocumentOrFilter, Skipped>, RdbError> {
        let (items, layer_count) = (self.unsigned()?, self.unsigned::<usize>()?);
        if layer_count > LAYERS_MAX {
            return Ok(Err(HeaderError::Corrupt.into()));
        }
        let options = if version >= 2 { self.unsigned()? } else { 0 };
        let expansion = if version >= 4 { self.unsigned()? } else { 2 };
        let (mut layers, mut bitmap) = (Vec::new(), Vec::new());
        let bytes_max = bytes_max.min(BITMAP_BYTES_MAX as usize);
        for _ in 0..layer_count {
            let Some((layer, mut bytes)) = self.layer(bytes_max - bitmap.len())? else {
                return Ok(Err(HeaderError::TooLarge.into()));
            };
            layers.push(layer);
            // The only layer of a large filter is not copied.
            if bitmap.is_empty() {
                bitmap = bytes;
            } else {
                bitmap.append(&mut bytes);
            }
        }
        let header = Header { items, options, expansion, layers };
        Ok(header.validate().map(|()| DocumentOrFilter::Filter(header, bitmap)).map_err(Into::into))
    }

    /// A layer and its part of the bitmap; `None` if that exceeds `bytes_max`.
    fn layer(&mut self, bytes_max: usize) -> Result<Option<(Layer, Vec<u8>)>, RdbError> {
        let layer = Layer {
            capacity: self.unsigned()?,
            error_rate: self.double()?,
            hashes: self.unsigned()?,
            bits_per_item: self.double()?,
            bits: self.unsigned()?,
            exponent: self.unsigned()?,
            ..Layer::default()
        };
        let (bitmap, items) = (self.string(bytes_max)?, self.unsigned()?);
        Ok(bitmap.map(|it| (Layer { bytes: it.len() as u64, items, ..layer }, it)))
    }

    fn unsigned<T: TryFrom<u64>>(&mut self) -> Result<T, RdbError> {
        self.expect_tag(TAG_UNSIGNED)?;
        let number = self.0.read_length_encoded()?;
        number.try_into().map_err(|_| self.0.corruption_error("a module field is out of range"))
    }

    fn double(&mut self) -> Result<f64, RdbError> {
        self.expect_tag(TAG_DOUBLE)?;
        self.0.read_array().map(f64::from_le_bytes)
    }

    fn string(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, RdbError> {
        self.expect_tag(TAG_STRING)?;
        self.0.read_string(bytes_max)
    }

    fn expect_tag(&mut self, tag: u64) -> Result<(), RdbError> {
        if self.0.read_length_encoded()? == tag {
            Ok(())
        } else {
            Err(self.0.corruption_error("a module field has the wrong type"))
        }
    }
}
