//! Writes documents and filters in the encodings that the most servers read.

use std::io::{self, Write};
use std::ops::Range;

use piccolo_schema::collection::CollectionType;

use super::{DocumentOrFilter, TAG_DOUBLE, TAG_END, TAG_STRING, TAG_UNSIGNED, encode_id};
use crate::bloom::Header;
use crate::encode::write_length;

const DOCUMENT_VERSION: u64 = 3;
const FILTER_VERSION: u64 = 4;

/// Writes a document as text, which the modules of both Redis and Valkey read.
///
/// # Errors
///
/// Those of `out`.
pub fn write_document(text: &[u8], out: &mut impl Write) -> io::Result<()> {
    let id = encode_id(CollectionType::Json, DOCUMENT_VERSION);
    write_numbers(&[id, TAG_STRING, text.len() as u64], out)?;
    out.write_all(text)?;
    write_numbers(&[TAG_END], out)
}

/// Writes a filter. `write_bitmap` must write the given range of its bitmap.
///
/// # Errors
///
/// Those of `out` and `write_bitmap`.
pub fn write_filter<W: Write>(
    header: &Header,
    out: &mut W,
    mut write_bitmap: impl FnMut(Range<u64>, &mut W) -> io::Result<()>,
) -> io::Result<()> {
    write_numbers(&[encode_id(CollectionType::Bloom, FILTER_VERSION)], out)?;
    write_unsigned(header.items, out)?;
    write_unsigned(header.layers.len() as u64, out)?;
    write_unsigned(header.options, out)?;
    write_unsigned(header.expansion, out)?;
    for (layer, range) in header.layer_ranges() {
        write_unsigned(layer.capacity, out)?;
        write_double(layer.error_rate, out)?;
        write_unsigned(layer.hashes, out)?;
        write_double(layer.bits_per_item, out)?;
        write_unsigned(layer.bits, out)?;
        write_unsigned(layer.exponent, out)?;
        write_numbers(&[TAG_STRING, layer.bytes], out)?;
        write_bitmap(range, out)?;
        write_unsigned(layer.items, out)?;
    }
    write_numbers(&[TAG_END], out)
}

impl DocumentOrFilter {
    /// The payload for RESTORE.
    pub fn to_payload(&self) -> Vec<u8> {
        crate::payload::build_module(|to| match self {
            Self::Document(text) => write_document(text.as_bytes(), to),
            Self::Filter(header, bitmap) => write_filter(header, to, |range, to| {
                to.write_all(&bitmap[range.start as usize..range.end as usize])
            }),
        })
    }
}

fn write_unsigned(number: impl Into<u64>, out: &mut impl Write) -> io::Result<()> {
    write_numbers(&[TAG_UNSIGNED, number.into()], out)
}

fn write_double(number: f64, out: &mut impl Write) -> io::Result<()> {
    write_numbers(&[TAG_DOUBLE], out)?;
    out.write_all(&number.to_le_bytes())
}

fn write_numbers(numbers: &[u64], out: &mut impl Write) -> io::Result<()> {
    let mut encoded = Vec::new();
    for &number in numbers {
        write_length(number, &mut encoded);
    }
    out.write_all(&encoded)
}
