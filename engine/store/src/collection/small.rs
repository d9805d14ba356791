//! A small collection, stored inside its entry: its kind, its length, and its packed elements.
//!
//! The order is that of a small collection in Redis, on which applications rely: insertion order,
//! except that the integers in a set are sorted by value and a sorted set by score. A stream is
//! sorted by name.

use piccolo_schema::limits::PACKED_ELEMENTS_MAX;

use super::element::{Element, PackedElements};
use super::kind::Kind;
use super::operation::Operation;

/// The maximum size of a small collection other than a hash. Each change copies all of it.
pub const PACKED_BYTES_MAX: usize = 4 << 10;

/// A hash stays small beyond both limits, up to this many fields, as long as no new field or value
/// exceeds `FIELD_BYTES_MAX` (source: redis).
pub const PACKED_FIELDS_MAX: usize = 4 * PACKED_ELEMENTS_MAX;
/// The longest field name or value that a hash beyond the usual limits takes and stays small.
const FIELD_BYTES_MAX: usize = 64;

/// The header is a little-endian `u16`: the kind in the low bits, and the length above it.
const HEADER_BYTES: usize = 2;
/// The low bits of the header that hold the collection's type.
const KIND_BITS: u32 = 4;

const _: () = assert!(PACKED_FIELDS_MAX < 1 << (u16::BITS - KIND_BITS));

/// Decodes the kind from the first value byte of a collection's entry, small or large.
#[inline]
pub(crate) fn kind_from_first_byte(first: u8) -> Option<Kind> {
    Kind::of_number(first & ((1 << KIND_BITS) - 1))
}

/// The encoding of an empty small collection: only its header.
pub(super) fn empty_packed(kind: Kind) -> Vec<u8> {
    vec![kind as u8, 0]
}

/// Decodes the kind, the length and the elements.
#[inline]
pub(super) fn decode_packed(packed: &[u8]) -> (Kind, usize, PackedElements<'_>) {
    let kind = kind_from_first_byte(packed[0]).expect("this module packed the collection");
    let len = u16::from_le_bytes([packed[0], packed[1]]) >> KIND_BITS;
    (kind, usize::from(len), PackedElements(&packed[HEADER_BYTES..]))
}

/// Applies an operation whose indices are within bounds. Returns false, and changes nothing, if the
/// collection would no longer be small.
pub(super) fn apply_if_stays_small(packed: &mut Vec<u8>, operation: Operation<'_>) -> bool {
    let (kind, len, elements) = decode_packed(packed);
    let named = |name| {
        let (offset, found) = elements.clone().find_with_offset(|element| element.has_name(name));
        (offset, usize::from(found.is_some()))
    };
    let at = |index| elements.clone().bytes_of_first(index);
    let ((offset, count), new) = match operation {
        Operation::Set(element) => (named(element.name), Some(element)),
        Operation::Remove(name) => (named(name), None),
        Operation::Insert(index, name) => ((at(index), 0), Some(Element::without_value(name))),
        Operation::Replace(index, name) => {
            ((at(index), usize::from(index < len)), Some(Element::without_value(name)))
        }
        Operation::Cut { index, count } => ((at(index), count), None),
    };
    if kind == Kind::Set && count > 0 && new.is_some() {
        // An existing member must keep its position.
        return true;
    }
    let start = HEADER_BYTES + offset;
    let removed = start..start + PackedElements(&packed[start..]).bytes_of_first(count);
    let len = len - count + usize::from(new.is_some());
    let bytes = packed.len() - removed.len() + new.map_or(0, Element::packed_bytes);
    let is_short = |new: Element<'_>| new.name.len().max(new.value.len()) <= FIELD_BYTES_MAX;
    let is_small = len <= PACKED_ELEMENTS_MAX && bytes <= PACKED_BYTES_MAX
        || kind == Kind::Hash && len <= PACKED_FIELDS_MAX && new.is_none_or(is_short);
    if !is_small {
        return false;
    }
    let header = (len as u16) << KIND_BITS | kind as u16;
    packed[..HEADER_BYTES].copy_from_slice(&header.to_le_bytes());
    packed.drain(removed);
    if let Some(new) = new {
        let start = HEADER_BYTES
            + sorted_insertion_offset(kind, PackedElements(&packed[HEADER_BYTES..]), new)
                .unwrap_or(offset);
        new.splice_into(start..start, packed);
    }
    true
}

/// The offset at which an element belongs; `None` if it is kept in insertion order.
fn sorted_insertion_offset(
    kind: Kind,
    elements: PackedElements<'_>,
    new: Element<'_>,
) -> Option<usize> {
    let integer = |element: Element<'_>| str::from_utf8(element.name).ok()?.parse::<i64>().ok();
    match kind {
        Kind::Hash | Kind::List => None,
        Kind::Stream => Some(elements.find_with_offset(|other| other.name > new.name).0),
        Kind::Set => {
            integer(new).map(|new| elements.find_with_offset(|other| integer(other) > Some(new)).0)
        }
        Kind::SortedSet => {
            let new = (new.score(), new.name);
            Some(elements.find_with_offset(|other| (other.score(), other.name) > new).0)
        }
    }
}
