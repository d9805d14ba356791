//! Parses the pages in which a server lists keys and elements.

use piccolo_resp::{number, value};
use piccolo_schema::collection::Kind;

use super::socket::{Request, encode_command};

/// Parses a page of a collection. A page of a list has no cursor.
pub(crate) fn parse_collection_page(kind: Kind, reply: &[u8]) -> Option<(Option<u64>, Vec<&[u8]>)> {
    match kind {
        Kind::List => Some((None, parse_bulk_string_array(reply)?)),
        _ => parse_scan_reply(reply).map(|(cursor, strings)| (Some(cursor), strings)),
    }
}

/// The next cursor and the strings in a reply to a scan.
pub(crate) fn parse_scan_reply(reply: &[u8]) -> Option<(u64, Vec<&[u8]>)> {
    let mut items = value::array_items(reply)?;
    Some((number::parse_u64(value::bulk(items.next()?)?)?, parse_bulk_string_array(items.next()?)?))
}

/// Asks for a Bloom filter's header if `cursor` is 0, and otherwise for a part of its bitmap.
pub(crate) fn filter_chunk_request(key: &[u8], cursor: i64) -> Request {
    encode_command(&[b"BF.SCANDUMP", key, cursor.to_string().as_bytes()])
}

/// The next cursor, which is 0 after the end, and the bytes.
pub(crate) fn parse_filter_chunk(reply: &[u8]) -> Option<(i64, &[u8])> {
    let mut items = value::array_items(reply)?;
    let (cursor, chunk) =
        (value::integer(items.next()?)?, value::bulk(items.next()?).unwrap_or_default());
    Some((if chunk.is_empty() { 0 } else { cursor }, chunk))
}

fn parse_bulk_string_array(array: &[u8]) -> Option<Vec<&[u8]>> {
    value::array_items(array)?.map(value::bulk).collect()
}
