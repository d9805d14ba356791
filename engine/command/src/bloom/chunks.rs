//! BF.SCANDUMP and BF.LOADCHUNK. The first chunk is the header, and each further one is a part of
//! one layer. The cursor of a chunk is the offset of its end in the bitmap, plus one.

use std::ops::Range;

use piccolo_rdb::bloom::{Header, HeaderError};
use piccolo_resp::number::parse_i64;
use piccolo_store::collection::CollectionType::Bloom;
use piccolo_store::collection::Editor;

use super::{Bad, header_of, layout};
use crate::call::{Call, HandlerResult};
use crate::collections::reply_format::count_if_all_fit_reply;

/// Source: redis.
const CHUNK_BYTES_MAX: usize = 16 << 20;
/// A low `maxmemory` lowers the limit for values too, down to one byte.
const CHUNK_BYTES_MIN: usize = 1 << 10;
const HEADER_CURSOR: i64 = 1;

/// `key cursor`: replies with the next cursor and chunk. Cursor 0 starts and ends the iteration.
pub(super) fn scandump(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    // A longer chunk could not be sent back. `import --verify` needs aligned chunks.
    let bytes_max = call.keyspace.value_bytes_max().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
    let bytes_max = (bytes_max - bytes_max % CHUNK_BYTES_MIN) as u64;
    let stored = call.keyspace.collection_of_type(call.key, Bloom)?;
    let header = header_of(stored)?;
    let cursor = parse_i64(call.args.get(2)).ok_or(Bad::InvalidDumpCursor)?;
    let (mut next, mut chunk) = (0, Vec::new());
    if cursor == 0 {
        (next, chunk) = (HEADER_CURSOR, header.encode());
    } else if let Some(rest) = rest_of_layer(&header, cursor) {
        let end = rest.end.min(rest.start + bytes_max);
        count_if_all_fit_reply(std::iter::once((end - rest.start) as usize), call.reply)?;
        layout::read_bitmap(stored, rest.start..end, &mut chunk);
        next = HEADER_CURSOR + end as i64;
    }
    call.reply.array(2);
    call.reply.integer(next);
    call.reply.bulk(&chunk);
    Ok(())
}

/// `key cursor chunk`
pub(super) fn loadchunk(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let cursor = parse_i64(call.args.get(2)).ok_or(Bad::InvalidLoadCursor)?;
    let chunk = call.args.get(3);
    call.keyspace.alter_of_type(call.key, Bloom, |editor| {
        if cursor == HEADER_CURSOR && editor.read().is_empty() {
            load_header(editor, chunk)
        } else {
            load_bits(editor, cursor, chunk)
        }
    })??;
    call.reply.ok();
    Ok(())
}

fn load_header(editor: &mut Editor<'_>, chunk: &[u8]) -> Result<(), Bad> {
    let header = Header::decode(chunk).ok_or(Bad::CorruptChunk)?;
    header.validate().map_err(|error| match error {
        HeaderError::Corrupt => Bad::CorruptChunk,
        HeaderError::TooLarge => Bad::Header(error),
    })?;
    layout::write_header(editor, &header);
    Ok(())
}

fn load_bits(editor: &mut Editor<'_>, cursor: i64, chunk: &[u8]) -> Result<(), Bad> {
    let (header, length) = (header_of(editor.read())?, chunk.len() as i64);
    if cursor < length.max(HEADER_CURSOR) {
        return Err(Bad::CorruptChunk);
    }
    let rest = rest_of_layer(&header, cursor - length).ok_or(Bad::ChunkOutsideBitmap)?;
    if rest.start + length as u64 > rest.end {
        return Err(Bad::ChunkBeyondLayer);
    }
    layout::write_bitmap(editor, rest.start, chunk);
    Ok(())
}

/// The offsets from a cursor to the end of its layer; `None` if it is outside of the bitmap.
fn rest_of_layer(header: &Header, cursor: i64) -> Option<Range<u64>> {
    let offset = u64::try_from(cursor.checked_sub(HEADER_CURSOR)?).ok()?;
    header.layer_ranges().find(|(_, it)| it.contains(&offset)).map(|(_, it)| offset..it.end)
}
