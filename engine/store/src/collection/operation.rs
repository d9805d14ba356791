//! Operations on the elements of a collection, as they are replicated and written to the WAL.

use piccolo_schema::time::UnixMillis;

use super::element::{Element, PackedElements, write_varint};
use super::kind::{CollectionType, Kind};
use super::page::Order;
use super::patch::ElementPatch;
use super::small::{PackedExpiry, decode_expiry, encode_expiry};

/// The first byte of an encoded `Operation::Set`, which puts one element; not the set type.
const TAG_SET: u8 = 1;
const TAG_REMOVE: u8 = 2;
const TAG_LIST_INSERT: u8 = 3;
const TAG_LIST_REPLACE: u8 = 4;
/// The first byte of an encoded `Operation::Cut`, which removes an index range of a list.
const TAG_REMOVE_RANGE: u8 = 5;
const TAG_SET_EXPIRING: u8 = 6;
const TAG_SET_EXPIRY: u8 = 7;
const TAG_SET_WATERMARK: u8 = 8;
/// The first byte of an encoded [`RangeRemoval`].
const TAG_REMOVE_NAME_RANGE: u8 = 9;
/// The first byte of an encoded [`ElementPatch`].
pub(super) const TAG_PATCH: u8 = 10;

/// The first byte of the names of a stream's entries, as opposed to its metadata and groups.
pub const STREAM_ENTRY_TAG: u8 = 1;

/// The latest expiry time of a field: the greatest that a command can give.
pub(super) const FIELD_EXPIRY_MAX: UnixMillis = UnixMillis(i64::MAX as u64);

/// One operation. It is encoded as a tag, its numbers, and its packed element.
///
/// A replica that is receiving a snapshot has only the head of a list. So an operation that reaches
/// past the end of a list is applied as far as the list goes, which leaves the head of the leader's
/// resulting list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation<'a> {
    /// Inserts the element, replacing any element of the same name and its expiry time.
    Set(Element<'a>),
    /// As `Set`, for a hash field with an expiry time.
    SetExpiring(Element<'a>, UnixMillis),
    /// Sets or removes the expiry time of the hash field with this name, if any.
    SetExpiry(&'a [u8], Option<UnixMillis>),
    /// Sets or removes the time up to which the fields of a hash have expired by any clock.
    SetWatermark(Option<UnixMillis>),
    /// Removes the element with this name, if any.
    Remove(&'a [u8]),
    /// Inserts a string into a list before this index.
    Insert(usize, &'a [u8]),
    /// Replaces the string at this index of a list, or appends it if the index is the length.
    Replace(usize, &'a [u8]),
    /// Removes `count` elements from `index` on. For a stream or a sorted set this is only used
    /// locally: their removals are replicated by name.
    Cut {
        /// The first element.
        index: usize,
        /// The number of elements.
        count: usize,
    },
}

impl<'a> Operation<'a> {
    /// The operation that recreates the element at `index` on a replica.
    pub(super) fn to_recreate_element(kind: Kind, index: usize, element: Element<'a>) -> Self {
        if kind == Kind::List { Self::Replace(index, element.name) } else { Self::Set(element) }
    }

    /// The operation that sets an element, with or without an expiry time.
    #[inline]
    pub(super) fn to_set(element: Element<'a>, expires: Option<UnixMillis>) -> Self {
        expires.map_or(Self::Set(element), |at| Self::SetExpiring(element, at))
    }

    /// Appends the encoded operation to `to`.
    pub fn write(self, to: &mut Vec<u8>) {
        let (tag, numbers, element) = match self {
            Self::Set(element) => (TAG_SET, &[][..], Some(element)),
            Self::SetExpiring(element, at) => {
                return write_timed(TAG_SET_EXPIRING, Some(at), element, to);
            }
            Self::SetExpiry(name, at) => {
                return write_timed(TAG_SET_EXPIRY, at, Element::without_value(name), to);
            }
            Self::SetWatermark(at) => {
                to.push(TAG_SET_WATERMARK);
                return to.extend(encode_expiry(at));
            }
            Self::Remove(name) => (TAG_REMOVE, &[][..], Some(Element::without_value(name))),
            Self::Insert(index, name) => {
                (TAG_LIST_INSERT, &[index][..], Some(Element::without_value(name)))
            }
            Self::Replace(index, name) => {
                (TAG_LIST_REPLACE, &[index][..], Some(Element::without_value(name)))
            }
            Self::Cut { index, count } => (TAG_REMOVE_RANGE, &[index, count][..], None),
        };
        to.push(tag);
        for number in numbers {
            write_varint(*number, to);
        }
        if let Some(element) = element {
            element.write(to);
        }
    }

    /// Decodes the next operation; `None` if it is malformed or invalid for this kind.
    pub fn read(kind: Kind, from: &mut PackedElements<'a>) -> Option<Self> {
        Some(match (*from.0.split_off_first()?, kind == Kind::List) {
            (TAG_SET, false) => {
                Self::Set(from.next().filter(|element| is_valid_for(kind, *element))?)
            }
            (TAG_REMOVE, false) => Self::Remove(from.next()?.name),
            (TAG_LIST_INSERT, true) => Self::Insert(from.read_varint()?, from.next()?.name),
            (TAG_LIST_REPLACE, true) => Self::Replace(from.read_varint()?, from.next()?.name),
            (TAG_REMOVE_RANGE, true) => {
                Self::Cut { index: from.read_varint()?, count: from.read_varint()? }
            }
            (tag @ (TAG_SET_EXPIRING | TAG_SET_EXPIRY), _) if kind == Kind::Hash => {
                let at = decode_expiry(read_time(from)?);
                let element = from.next().filter(|_| at <= Some(FIELD_EXPIRY_MAX))?;
                if tag == TAG_SET_EXPIRY {
                    Self::SetExpiry(element.name, at)
                } else {
                    Self::SetExpiring(element, at?)
                }
            }
            (TAG_SET_WATERMARK, _) if kind == Kind::Hash => {
                Self::SetWatermark(decode_expiry(read_time(from)?))
            }
            _ => return None,
        })
    }
}

/// The operation that removes a stream's elements from one name to another, both included.
/// [`Operation::read`] refuses it.
///
/// In a sorted set, the range is one of [positions](Self::position_of) instead of names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeRemoval<'a> {
    /// The least name.
    pub first: &'a [u8],
    /// The greatest name.
    pub last: &'a [u8],
}

impl<'a> RangeRemoval<'a> {
    /// The removal of `first..=last`.
    pub fn new(first: &'a [u8], last: &'a [u8]) -> Self {
        Self { first, last }
    }

    /// The length of the score at the start of a position.
    pub const SCORE_BYTES: usize = size_of::<u64>();

    /// A member's score and name, as bytes that sort in the order of a sorted set.
    pub fn position_of(member: Element<'_>) -> Vec<u8> {
        [&Order::Score.sort_key(member).to_be_bytes(), member.name].concat()
    }

    /// The inverse of [`Self::position_of`].
    pub fn score_and_name(position: &[u8]) -> Option<(f64, &[u8])> {
        let (key, name) = position.split_first_chunk()?;
        let key = u64::from_be_bytes(*key);
        Some((f64::from_bits(if key >> 63 == 1 { key & !(1 << 63) } else { !key }), name))
    }

    /// Appends the encoded operation to `to`.
    pub fn write(self, to: &mut Vec<u8>) {
        to.push(TAG_REMOVE_NAME_RANGE);
        Element { name: self.first, value: self.last }.write(to);
    }

    /// Consumes the next operation if it is a valid range removal.
    #[inline]
    pub fn read(kind: Kind, from: &mut PackedElements<'a>) -> Option<Self> {
        let (Kind::Stream | Kind::SortedSet, [TAG_REMOVE_NAME_RANGE, rest @ ..]) = (kind, from.0)
        else {
            return None;
        };
        let mut rest = PackedElements(rest);
        let Element { name: first, value: last } = rest.next().filter(|it| it.name <= it.value)?;
        *from = rest;
        Some(Self { first, last })
    }
}

/// Whether any of the encoded operations is an [`ElementPatch`] or a [`RangeRemoval`].
pub(crate) fn has_patch_or_range(kind: CollectionType, operations: &[u8]) -> bool {
    let mut rest = PackedElements(operations);
    while RangeRemoval::read(kind.layout(), &mut rest).is_none()
        && ElementPatch::read(kind, &mut rest).is_none()
    {
        if Operation::read(kind.layout(), &mut rest).is_none() {
            return false;
        }
    }
    true
}

/// Whether there are encoded operations on a stream, and none of them adds or removes an entry.
pub(crate) fn edits_stream_but_no_entry(operations: &[u8]) -> bool {
    let mut rest = PackedElements(operations);
    let mut edited_tags = std::iter::from_fn(|| {
        if let Some(RangeRemoval { first, last }) = RangeRemoval::read(Kind::Stream, &mut rest) {
            return Some(first.first()..=last.first());
        }
        match Operation::read(Kind::Stream, &mut rest)? {
            Operation::Set(Element { name, .. }) | Operation::Remove(name) => {
                Some(name.first()..=name.first())
            }
            _ => None,
        }
    });
    !operations.is_empty() && !edited_tags.any(|tags| tags.contains(&Some(&STREAM_ENTRY_TAG)))
}

fn read_time(from: &mut PackedElements<'_>) -> Option<PackedExpiry> {
    from.0.split_off(..size_of::<PackedExpiry>())?.try_into().ok()
}

fn write_timed(tag: u8, at: Option<UnixMillis>, element: Element<'_>, to: &mut Vec<u8>) {
    to.push(tag);
    to.extend(encode_expiry(at));
    element.write(to);
}

/// Whether the element's value suits `kind`: empty in a list or set, a non-NaN score in a sorted
/// set.
fn is_valid_for(kind: Kind, element: Element<'_>) -> bool {
    match kind {
        Kind::Hash | Kind::Stream => true,
        Kind::List | Kind::Set => element.value.is_empty(),
        Kind::SortedSet => element.value.len() <= size_of::<f64>() && !element.score().is_nan(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watermark_of_format_5_is_read() {
        let operation =
            Operation::read(Kind::Hash, &mut PackedElements(b"\x08\x02\x01\0\0\0\0\0\0"));
        assert!(matches!(operation, Some(Operation::SetWatermark(Some(UnixMillis(258))))));
    }
}
