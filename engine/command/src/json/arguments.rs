//! The arguments that several commands on documents share.

use piccolo_json::Text;
use piccolo_resp::{Args, number};

use crate::bad_argument::json::BadJson;

/// The default path.
pub(super) const LEGACY_ROOT: &[u8] = b".";

/// The optional path at `index`. It is parsed later, since an absent key is reported first.
pub(super) fn path_at<'a>(args: &Args<'a>, index: usize) -> &'a [u8] {
    if index < args.len() { args.get(index) } else { LEGACY_ROOT }
}

/// Parses a value to store.
pub(super) fn parse_value(word: &[u8]) -> Result<Text, BadJson> {
    Text::parse(word).map_err(|error| match str::from_utf8(word) {
        Ok(_) => BadJson::Text(error),
        Err(_) => BadJson::NotUtf8,
    })
}

/// Parses a value to compute with or to search for.
pub(super) fn parse_operand(word: &[u8]) -> Result<Text, BadJson> {
    Text::parse(word).map_err(BadJson::Operand)
}

pub(super) fn parse_index(word: &[u8]) -> Result<i64, BadJson> {
    number::parse_i64(word).ok_or(BadJson::NotAnInteger)
}

/// Counts a negative index from the end of `len` elements, but not beyond their start.
pub(super) fn resolve_index(index: i64, len: usize) -> usize {
    let distance = index.unsigned_abs() as usize;
    if index < 0 { len.saturating_sub(distance) } else { distance }
}

/// The index of the element that is nearest to `index`; 0 if there is none.
pub(super) fn nearest_index(index: i64, len: usize) -> usize {
    resolve_index(index, len).min(len.saturating_sub(1))
}
