//! An input of a set operation: a set or sorted set in this slot, or fetched from another slot.

use piccolo_store::collection::{Collection, Element, Kind};

use super::packed::PackedCollection;

#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    Local(Collection<'a>),
    Fetched(&'a PackedCollection<'a>),
}

impl<'a> Source<'a> {
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Local(collection) => collection.kind(),
            Self::Fetched(packed) => packed.kind,
        }
    }

    pub(super) fn len(self) -> usize {
        match self {
            Self::Local(collection) => collection.len(),
            Self::Fetched(packed) => packed.elements.len(),
        }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Element<'a>> {
        let (local, fetched) = match self {
            Self::Local(collection) => (collection, &[][..]),
            Self::Fetched(packed) => (Collection::empty(packed.kind), &packed.elements[..]),
        };
        local.iter().chain(fetched.iter().copied())
    }

    /// The value of a member.
    pub(super) fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        match self {
            Self::Local(collection) => collection.get(name),
            Self::Fetched(packed) => packed.get(name),
        }
    }
}
