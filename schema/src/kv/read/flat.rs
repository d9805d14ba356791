//! Decoding of flat frames, into the same items as ordinary frames.

use super::{Malformed, check_length, count, read_database};
use crate::database::Database;
use crate::kv::{Answer, Entry, GetKind, Item, Op, Reply, Request, Value};
use crate::kv_capnp as wire;
use crate::limits::{FRAME_ITEMS_MAX, INLINE_BYTES_MAX, KEY_BYTES_MAX};

/// Passes each get from row `first` on to `take`, until it returns false. Returns the index of the
/// declined row, or `None` if all were taken.
pub(super) fn read_gets(
    gets: wire::gets::Reader<'_>,
    first: u32,
    mut take: impl FnMut(Database, Request<'_>) -> bool,
) -> Result<Option<u32>, Malformed> {
    let rows = gets.get_rows()?;
    count("requests", rows.len(), FRAME_ITEMS_MAX)?;
    let before = first.checked_sub(1).and_then(|at| rows.try_get(at));
    let next_offset = before.map_or(0, wire::get_row::Reader::get_key_end);
    let mut keys = Payloads { concatenated: gets.get_keys()?, next_offset };
    for at in first..rows.len() {
        let row = rows.get(at);
        let key = keys.take_up_to(row.get_key_end()).ok_or_else(out_of_bounds_error)?;
        check_length("a key", key.len(), KEY_BYTES_MAX)?;
        let op = Op::Get(match row.which()? {
            wire::get_row::Whole(()) => GetKind::Whole,
            wire::get_row::Head(()) => GetKind::Head,
            wire::get_row::UpTo(bytes) => GetKind::UpTo(bytes),
        });
        if !take(read_database(row.get_database())?, Request { id: row.get_id(), key, op }) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Passes each reply from row `first` on to `take`, until it returns false. Returns the index of
/// the declined row, or `None` if all were taken.
pub(super) fn read_entries(
    entries: wire::entries::Reader<'_>,
    first: u32,
    mut take: impl FnMut(Database, Item<'_>) -> bool,
) -> Result<Option<u32>, Malformed> {
    let rows = entries.get_rows()?;
    count("replies", rows.len(), FRAME_ITEMS_MAX)?;
    let before = first.checked_sub(1).and_then(|at| rows.try_get(at));
    let next_offset = before.map_or(0, wire::entry_row::Reader::get_texts_end);
    let mut payloads = Payloads { concatenated: entries.get_texts()?, next_offset };
    for at in first..rows.len() {
        let row = rows.get(at);
        let both = payloads.take_up_to(row.get_texts_end());
        let split = both.and_then(|both| both.split_at_checked(row.get_meta_bytes().into()));
        let (meta, value) = split.ok_or_else(out_of_bounds_error)?;
        check_length("a value in a frame", value.len(), INLINE_BYTES_MAX)?;
        let entry = Entry {
            version: row.get_version(),
            expires_at_ms: row.get_expires_at_ms(),
            meta,
            value_bytes: value.len() as u32,
            value: Some(Value::Here(value)),
        };
        let answer = if row.get_absent() { Answer::Absent } else { Answer::Entry(entry) };
        if !take(Database::FIRST, Item::Reply(Reply { id: row.get_id(), answer })) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// A cursor over the concatenated bytes of a flat frame, which yields each row's slice in turn.
/// Each slice begins where the previous one ends, so that a short frame cannot expand to much data.
struct Payloads<'a> {
    concatenated: &'a [u8],
    next_offset: u32,
}

impl<'a> Payloads<'a> {
    /// The bytes from the previous end to the offset `end`; `None` if that range is invalid.
    fn take_up_to(&mut self, end: u32) -> Option<&'a [u8]> {
        self.concatenated.get(std::mem::replace(&mut self.next_offset, end) as usize..end as usize)
    }
}

fn out_of_bounds_error() -> capnp::Error {
    capnp::Error::failed("a row's payload is out of bounds".to_owned())
}
