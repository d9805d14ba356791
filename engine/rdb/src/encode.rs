//! Encodes values. Each gets the oldest RDB type that can hold it, so that the most servers can
//! load it. Nothing is compressed.
//!
//! Each function appends only the value and returns its type, because a file has the key between
//! the two.

use super::footer::PORTABLE_VERSION;
use super::header::VALKEY_VERSION;

pub use super::stream::write::{stream, stream_for};

/// The RDB type of an encoded value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueType {
    /// The type byte.
    pub code: u8,
    /// The RDB version that the payload or file must state.
    pub version: u16,
}

impl ValueType {
    pub(super) fn portable(code: u8) -> Self {
        Self { code, version: PORTABLE_VERSION }
    }
}

/// Appends a string.
pub fn string(bytes: &[u8], to: &mut Vec<u8>) -> ValueType {
    write_length(bytes.len() as u64, to);
    to.extend_from_slice(bytes);
    ValueType::portable(0)
}

/// Appends a list of `count` elements.
pub fn list<'a>(
    count: usize,
    elements: impl Iterator<Item = &'a [u8]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, elements, to);
    ValueType::portable(1)
}

/// Appends a set of `count` members.
pub fn set<'a>(
    count: usize,
    members: impl Iterator<Item = &'a [u8]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, members, to);
    ValueType::portable(2)
}

/// Appends a hash of `count` fields, each with its value.
pub fn hash<'a>(
    count: usize,
    fields: impl Iterator<Item = [&'a [u8]; 2]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, fields.flatten(), to);
    ValueType::portable(4)
}

/// As [`hash`], with expiry times in milliseconds since 1970. Redis and Valkey have no common type
/// for this; the result has Valkey's.
pub fn hash_with_expiry<'a>(
    count: usize,
    fields: impl Iterator<Item = ([&'a [u8]; 2], Option<i64>)>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_length(count as u64, to);
    for ([name, value], expiry) in fields {
        string(name, to);
        string(value, to);
        to.extend_from_slice(&expiry.unwrap_or(-1).to_le_bytes());
    }
    ValueType { code: 22, version: VALKEY_VERSION }
}

/// Appends a sorted set of `count` members, each with its score.
pub fn sorted_set<'a>(
    count: usize,
    members: impl Iterator<Item = (&'a [u8], f64)>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_length(count as u64, to);
    for (member, score) in members {
        string(member, to);
        to.extend_from_slice(&score.to_le_bytes());
    }
    ValueType::portable(5)
}

/// Appends a number in RDB's length encoding.
pub(super) fn write_length(number: u64, to: &mut Vec<u8>) {
    match number {
        ..0x40 => to.push(number as u8),
        0x40..0x4000 => to.extend((0x4000 | number as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => to.extend([0x80].into_iter().chain((number as u32).to_be_bytes())),
        _ => to.extend([0x81].into_iter().chain(number.to_be_bytes())),
    }
}

fn write_counted_strings<'a>(
    count: usize,
    strings: impl Iterator<Item = &'a [u8]>,
    to: &mut Vec<u8>,
) {
    write_length(count as u64, to);
    strings.for_each(|bytes| _ = string(bytes, to));
}
