//! The encoding of a small collection: its kind, its length, and its packed elements.
//!
//! The order is that of a small collection in Redis, on which applications rely: insertion order,
//! except that the integers in a set are sorted by value and a sorted set by score. A stream is
//! sorted by name.
//!
//! While any field of a hash has an expiry time, the elements are followed by one time for each.

use piccolo_schema::limits::PACKED_ELEMENTS_MAX;
use piccolo_schema::time::UnixMillis;

use super::element::{Element, PackedElements};
use super::kind::{CollectionType, Kind};
use super::operation::Operation;

/// The maximum size of a small collection other than a hash.
pub const PACKED_BYTES_MAX: usize = 4 << 10;

/// A hash stays small beyond both limits, up to this many fields, as long as no new field or value
/// exceeds `FIELD_BYTES_MAX` (source: redis).
pub const PACKED_FIELDS_MAX: usize = 4 * PACKED_ELEMENTS_MAX;
/// The longest field name or value that a hash beyond the usual limits takes and stays small.
const FIELD_BYTES_MAX: usize = 64;

/// The header is a little-endian `u16`: the kind in the low bits, and the length above it.
pub(super) const HEADER_BYTES: usize = 2;
/// The low bits of the header that hold the collection's type, and the flag.
const KIND_BITS: u32 = 4;
/// Set in the first value byte of a hash's entry, small or large, while a field has an expiry time.
pub(crate) const EXPIRING_FIELDS_FLAG: u8 = 1 << (KIND_BITS - 1);

/// A field's expiry time: little-endian Unix milliseconds, or zero for none.
pub(super) type PackedExpiry = [u8; 8];

const _: () = assert!(PACKED_FIELDS_MAX < 1 << (u16::BITS - KIND_BITS));
const _: () = assert!(CollectionType::ALL.len() < EXPIRING_FIELDS_FLAG as usize);

/// Decodes the kind from the first value byte of a collection's entry, small or large.
#[inline]
pub(crate) fn kind_from_first_byte(first: u8) -> Option<CollectionType> {
    CollectionType::of_number(first & (EXPIRING_FIELDS_FLAG - 1))
}

/// The encoding of an empty small collection: only its header.
pub(super) fn empty_packed(kind: CollectionType) -> Vec<u8> {
    vec![kind as u8, 0]
}

pub(super) fn encode_expiry(at: Option<UnixMillis>) -> PackedExpiry {
    at.map_or(0, |at| at.0).to_le_bytes()
}

#[inline]
pub(super) fn decode_expiry(packed: PackedExpiry) -> Option<UnixMillis> {
    Some(u64::from_le_bytes(packed)).filter(|at| *at != 0).map(UnixMillis)
}

/// Decodes the kind, the length, the elements and their expiry times, if any.
#[inline]
pub(super) fn decode_packed(
    packed: &[u8],
) -> (CollectionType, usize, PackedElements<'_>, &[PackedExpiry]) {
    let kind = kind_from_first_byte(packed[0]).expect("this module packed the collection");
    let len = u16::from_le_bytes([packed[0], packed[1]]) >> KIND_BITS;
    let (len, rest) = (usize::from(len), &packed[HEADER_BYTES..]);
    if packed[0] & EXPIRING_FIELDS_FLAG == 0 {
        return (kind, len, PackedElements(rest), &[]);
    }
    let (elements, expiries) =
        rest.split_at(rest.len().saturating_sub(len * size_of::<PackedExpiry>()));
    (kind, len, PackedElements(elements), expiries.as_chunks().0)
}

/// Applies an operation whose indices are within bounds. Returns false, and changes nothing, if the
/// collection would no longer be small.
pub(super) fn apply_if_stays_small(packed: &mut Vec<u8>, operation: Operation<'_>) -> bool {
    let (kind, len, elements, expiries) = decode_packed(packed);
    let named = |name| {
        let (offset, found) = elements.clone().find_with_offset(|element| element.has_name(name));
        (offset, usize::from(found.is_some()))
    };
    let at = |index| elements.clone().bytes_of_first(index);
    let ((offset, count), new) = match operation {
        Operation::SetExpiry(name, at) => {
            set_expiry(packed, name, at);
            return true;
        }
        Operation::SetWatermark(at) => return at.is_none(),
        Operation::SetExpiring(element, at) => {
            return edit_field(packed, element.name, Some((element, Some(at))));
        }
        Operation::Set(element) if !expiries.is_empty() => {
            return edit_field(packed, element.name, Some((element, None)));
        }
        Operation::Remove(name) if !expiries.is_empty() => return edit_field(packed, name, None),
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
    if !is_small(kind, len, bytes, new) {
        return false;
    }
    write_header(packed, kind, len);
    if let (Kind::Hash | Kind::List, Some(new)) = (kind.layout(), new) {
        new.splice_into(removed, packed);
        return true;
    }
    packed.drain(removed);
    if let Some(new) = new {
        let start = HEADER_BYTES
            + sorted_insertion_offset(kind, PackedElements(&packed[HEADER_BYTES..]), new)
                .unwrap_or(offset);
        new.splice_into(start..start, packed);
    }
    true
}

/// Whether a collection stays small with this length and size, which include the element `new` but
/// no expiry times.
#[inline]
pub(super) fn is_small(
    kind: CollectionType,
    len: usize,
    bytes: usize,
    new: Option<Element<'_>>,
) -> bool {
    let is_short = |new: Element<'_>| new.name.len().max(new.value.len()) <= FIELD_BYTES_MAX;
    len <= PACKED_ELEMENTS_MAX && bytes <= PACKED_BYTES_MAX
        || kind.layout() == Kind::Hash && len <= PACKED_FIELDS_MAX && new.is_none_or(is_short)
}

/// Clears [`EXPIRING_FIELDS_FLAG`].
#[inline]
pub(super) fn write_header(packed: &mut [u8], kind: CollectionType, len: usize) {
    let header = (len as u16) << KIND_BITS | kind as u16;
    packed[..HEADER_BYTES].copy_from_slice(&header.to_le_bytes());
}

/// Sets or removes the expiry time of a field, if it exists.
#[inline(never)]
fn set_expiry(packed: &mut Vec<u8>, name: &[u8], at: Option<UnixMillis>) {
    let (_, len, mut elements, _) = decode_packed(packed);
    let start = HEADER_BYTES + elements.0.len();
    let Some(index) = elements.position(|element| element.has_name(name)) else { return };
    packed.resize(start + len * size_of::<PackedExpiry>(), 0);
    packed[start..].as_chunks_mut().0[index] = encode_expiry(at);
    flag_or_drop_expiries(packed, start);
}

/// As [`apply_if_stays_small`]: sets the field `name` with its expiry time, or removes it.
#[inline(never)]
fn edit_field(
    packed: &mut Vec<u8>,
    name: &[u8],
    new: Option<(Element<'_>, Option<UnixMillis>)>,
) -> bool {
    let (kind, old_len, elements, _) = decode_packed(packed);
    let (old_end, (new, at), mut index) = (HEADER_BYTES + elements.0.len(), new.unzip(), 0);
    let (offset, old) = elements.find_with_offset(|element| {
        let is_match = element.has_name(name);
        index += usize::from(!is_match);
        is_match
    });
    let (start, count) = (HEADER_BYTES + offset, usize::from(old.is_some()));
    let removed = start..start + old.map_or(0, Element::packed_bytes);
    let len = old_len - count + usize::from(new.is_some());
    let end = old_end - removed.len() + new.map_or(0, Element::packed_bytes);
    if !is_small(kind, len, end, new) {
        return false;
    }
    let expiry_offset = |index| old_end + index * size_of::<PackedExpiry>();
    packed.resize(expiry_offset(old_len.max(len)), 0);
    if let Some(new) = new {
        packed[old_end..].as_chunks_mut().0[index] = encode_expiry(at.flatten());
        new.splice_into(removed, packed);
    } else {
        packed.drain(expiry_offset(index)..expiry_offset(index + count));
        packed.drain(removed);
    }
    write_header(packed, kind, len);
    flag_or_drop_expiries(packed, end);
    true
}

/// Keeps the expiry times from offset `start` on only if a field has one.
fn flag_or_drop_expiries(packed: &mut Vec<u8>, start: usize) {
    if packed[start..].as_chunks().0.iter().any(|at| decode_expiry(*at).is_some()) {
        packed[0] |= EXPIRING_FIELDS_FLAG;
    } else {
        packed[0] &= !EXPIRING_FIELDS_FLAG;
        packed.truncate(start);
    }
}

/// The offset at which an element belongs; `None` if it is kept in insertion order.
fn sorted_insertion_offset(
    kind: CollectionType,
    elements: PackedElements<'_>,
    new: Element<'_>,
) -> Option<usize> {
    let integer = |element: Element<'_>| str::from_utf8(element.name).ok()?.parse::<i64>().ok();
    match kind.layout() {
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
