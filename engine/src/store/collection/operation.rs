//! What is done to the elements of a collection, as copies and the log are told it.

use super::element::{Element, Run, write_number};
use super::kind::Kind;

const SET: u8 = 1;
const REMOVE: u8 = 2;
const INSERT: u8 = 3;
const REPLACE: u8 = 4;
const CUT: u8 = 5;

/// One of them: a tag, then its numbers and its element, packed.
///
/// A copy that is still being sent has only the head of a list. So what reaches beyond the end of a
/// list is done as far as the list goes, which leaves the head of what the whole has become.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation<'a> {
    /// There is this element, in place of any of its name.
    Set(Element<'a>),
    /// There is none of this name.
    Remove(&'a [u8]),
    /// A list has this string in front of the one that had this index.
    Insert(usize, &'a [u8]),
    /// A list has this string at this index, which may be that behind its last.
    Replace(usize, &'a [u8]),
    /// A list has lost so many strings from an index on. So has a stream elements, but replicas
    /// are told each of those by its name.
    Cut { index: usize, count: usize },
}

impl<'a> Operation<'a> {
    /// The one that gives a copy the element of this index.
    pub(super) fn giving(kind: Kind, index: usize, element: Element<'a>) -> Self {
        if kind == Kind::List { Self::Replace(index, element.name) } else { Self::Set(element) }
    }

    pub(super) fn write(self, to: &mut Vec<u8>) {
        let (tag, numbers, element) = match self {
            Self::Set(element) => (SET, &[][..], Some(element)),
            Self::Remove(name) => (REMOVE, &[][..], Some(Element::named(name))),
            Self::Insert(index, name) => (INSERT, &[index][..], Some(Element::named(name))),
            Self::Replace(index, name) => (REPLACE, &[index][..], Some(Element::named(name))),
            Self::Cut { index, count } => (CUT, &[index, count][..], None),
        };
        to.push(tag);
        for number in numbers {
            write_number(*number, to);
        }
        if let Some(element) = element {
            element.write(to);
        }
    }

    /// Takes the next one; `None` if that is none for a collection of this kind.
    pub(super) fn read(kind: Kind, from: &mut Run<'a>) -> Option<Self> {
        Some(match (*from.0.split_off_first()?, kind == Kind::List) {
            (SET, false) => Self::Set(from.next().filter(|element| suits(kind, *element))?),
            (REMOVE, false) => Self::Remove(from.next()?.name),
            (INSERT, true) => Self::Insert(from.number()?, from.next()?.name),
            (REPLACE, true) => Self::Replace(from.number()?, from.next()?.name),
            (CUT, true) => Self::Cut { index: from.number()?, count: from.number()? },
            _ => return None,
        })
    }
}

fn suits(kind: Kind, element: Element<'_>) -> bool {
    match kind {
        Kind::Hash | Kind::Stream => true,
        Kind::List | Kind::Set => element.value.is_empty(),
        Kind::SortedSet => element.value.len() <= size_of::<f64>() && !element.score().is_nan(),
    }
}
