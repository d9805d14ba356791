//! Encodes values. Each gets the oldest RDB type that can hold it, so that the most servers can
//! load it. Nothing is compressed.
//!
//! Each function appends only the value and returns its type, because a file has the key between
//! the two.

use std::ops::RangeInclusive;

use piccolo_schema::collection::Kind;

use super::footer::PORTABLE_VERSION;
use super::format::Format;

pub use super::listpack::is_portable_in_stream;
pub use super::stream::write::stream_end;
pub use super::stream::write::{NODE_ENTRIES_MAX, stream, stream_for, stream_node};

/// Redis keeps the expiry time of a field in 48 bits.
const REDIS_FIELD_EXPIRY_MAX: u64 = (1 << 48) - 1;

/// The RDB type of an encoded value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueType {
    /// The type byte.
    pub code: u8,
    /// The RDB version that the payload or file must state.
    pub version: u16,
}

impl ValueType {
    fn portable(kind: Option<Kind>) -> Self {
        Self { code: Format::Redis7.type_code(kind), version: PORTABLE_VERSION }
    }
}

/// Appends a string.
pub fn string(bytes: &[u8], to: &mut Vec<u8>) -> ValueType {
    write_length(bytes.len() as u64, to);
    to.extend_from_slice(bytes);
    ValueType::portable(None)
}

/// Appends a list of `count` elements.
pub fn list<'a>(
    count: usize,
    elements: impl Iterator<Item = &'a [u8]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, elements, to);
    ValueType::portable(Some(Kind::List))
}

/// Appends a set of `count` members.
pub fn set<'a>(
    count: usize,
    members: impl Iterator<Item = &'a [u8]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, members, to);
    ValueType::portable(Some(Kind::Set))
}

/// Appends a hash of `count` fields, each with its value.
pub fn hash<'a>(
    count: usize,
    fields: impl Iterator<Item = [&'a [u8]; 2]>,
    to: &mut Vec<u8>,
) -> ValueType {
    write_counted_strings(count, fields.flatten(), to);
    ValueType::portable(Some(Kind::Hash))
}

/// Encodes a hash whose fields expire, for which Redis and Valkey have no common type. Times are in
/// milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct ExpiringHash {
    format: Format,
    first_expiry: u64,
}

impl ExpiringHash {
    /// `None` if the format cannot hold expiry times in this range.
    pub fn new(format: Format, times: RangeInclusive<u64>) -> Option<Self> {
        let fits = format.has_field_ttls()
            && (format.is_valkey() || *times.end() <= REDIS_FIELD_EXPIRY_MAX);
        fits.then_some(Self { format, first_expiry: *times.start() })
    }

    /// Appends what precedes the `count` fields.
    pub fn start(self, count: usize, to: &mut Vec<u8>) -> ValueType {
        let is_redis = !self.format.is_valkey();
        if is_redis {
            to.extend(self.first_expiry.to_le_bytes());
        }
        write_length(count as u64, to);
        ValueType { code: if is_redis { 24 } else { 22 }, version: self.format.version() }
    }

    /// Appends a field with its value.
    pub fn field(self, [name, value]: [&[u8]; 2], expiry: Option<u64>, to: &mut Vec<u8>) {
        if !self.format.is_valkey() {
            write_length(expiry.map_or(0, |at| at - self.first_expiry + 1), to);
        }
        string(name, to);
        string(value, to);
        if self.format.is_valkey() {
            to.extend(expiry.map_or(-1, u64::cast_signed).to_le_bytes());
        }
    }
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
    ValueType::portable(Some(Kind::SortedSet))
}

/// Appends a number in RDB's length encoding.
pub fn write_length(number: u64, to: &mut Vec<u8>) {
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
