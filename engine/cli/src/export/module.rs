//! Turns the stored elements of a JSON document or a Bloom filter back into its value.

use std::io;

use piccolo_command::BloomDecoder;
use piccolo_json::Value;
use piccolo_rdb::bloom::Header;
use piccolo_schema::time::UnixMillis;

use crate::backup::replay::collection::Collection;
use crate::backup::replay::malformed;
use crate::backup::replay::spool::Spool;

const REDIS_DEPTH_MAX: usize = 127;
const ZEROS: &[u8] = &[0; 4096];

/// The elements of a document, for [`Value::root`].
pub(super) fn read_document(document: &mut Collection<'_>) -> io::Result<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    document.visit(UnixMillis(0), |element, _| {
        elements.push(element.name.to_vec());
        Ok(())
    })?;
    Ok(elements)
}

/// Redis refuses a whole file for one such document.
pub(super) fn is_too_deep_for_redis(value: Value<'_>) -> bool {
    let levels_left = REDIS_DEPTH_MAX - value.depth();
    (value.is_array() || value.is_object())
        && value.text_bytes() > 2 * levels_left
        && (levels_left == 0 || value.children().any(is_too_deep_for_redis))
}

/// Fills `bitmap`, and returns the header; `None` if the filter has no elements.
pub(super) fn read_filter(
    filter: &mut Collection<'_>,
    bitmap: &mut Spool<'_>,
) -> io::Result<Option<Header>> {
    let (mut decoder, mut is_empty) = (BloomDecoder::default(), true);
    filter.visit(UnixMillis(0), |element, _| {
        is_empty = false;
        let Some((offset, block)) = decoder.push(element) else { return Ok(()) };
        pad(bitmap, offset)?;
        bitmap.append(block)
    })?;
    if is_empty {
        return Ok(None);
    }
    let header = decoder.header().ok_or_else(malformed)?;
    pad(bitmap, header.bitmap_bytes()).map(|()| Some(header))
}

fn pad(bitmap: &mut Spool<'_>, length: u64) -> io::Result<()> {
    while let missing @ 1.. = length.saturating_sub(bitmap.len()) {
        bitmap.append(&ZEROS[..ZEROS.len().min(missing as usize)])?;
    }
    Ok(())
}
