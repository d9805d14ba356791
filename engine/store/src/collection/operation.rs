//! Operations on the elements of a collection, as they are replicated and written to the WAL.

use super::element::{Element, PackedElements, write_varint};
use super::kind::Kind;

/// The first byte of an encoded `Operation::Set`, which puts one element; not the set type.
const TAG_SET: u8 = 1;
const TAG_REMOVE: u8 = 2;
const TAG_LIST_INSERT: u8 = 3;
const TAG_LIST_REPLACE: u8 = 4;
/// The first byte of an encoded `Operation::Cut`, which removes an index range of a list.
const TAG_REMOVE_RANGE: u8 = 5;

/// One operation. It is encoded as a tag, its numbers, and its packed element.
///
/// A replica that is receiving a snapshot has only the head of a list. So an operation that reaches
/// past the end of a list is applied as far as the list goes, which leaves the head of the leader's
/// resulting list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation<'a> {
    /// Inserts the element, replacing any element of the same name.
    Set(Element<'a>),
    /// Removes the element with this name, if any.
    Remove(&'a [u8]),
    /// Inserts a string into a list before this index.
    Insert(usize, &'a [u8]),
    /// Replaces the string at this index of a list, or appends it if the index is the length.
    Replace(usize, &'a [u8]),
    /// Removes `count` elements from `index` on. For a stream this is only used locally: its
    /// removals are replicated by name.
    Cut { index: usize, count: usize },
}

impl<'a> Operation<'a> {
    /// The operation that recreates the element at `index` on a replica.
    pub(super) fn to_recreate_element(kind: Kind, index: usize, element: Element<'a>) -> Self {
        if kind == Kind::List { Self::Replace(index, element.name) } else { Self::Set(element) }
    }

    /// Appends the encoded operation to `to`.
    pub(super) fn write(self, to: &mut Vec<u8>) {
        let (tag, numbers, element) = match self {
            Self::Set(element) => (TAG_SET, &[][..], Some(element)),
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
    pub(super) fn read(kind: Kind, from: &mut PackedElements<'a>) -> Option<Self> {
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
            _ => return None,
        })
    }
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
