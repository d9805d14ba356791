//! A collection outside of any table, while it is built, edited or moved to another key.

use super::kind::{CollectionType, Kind};
use super::large::LargeCollection;
use super::operation::Operation;
use super::small_buffer::SmallBuffer;
use super::spare::End;
use super::view::Collection;
use crate::hash::KeyHasher;

/// A collection without a key.
#[derive(Clone, Debug)]
pub struct OwnedCollection(pub(crate) SmallOrLarge);

/// The representation of a collection. A large collection never becomes small again.
#[derive(Clone, Debug)]
pub(crate) enum SmallOrLarge {
    Small(SmallBuffer),
    Large(Box<LargeCollection>),
}

impl SmallOrLarge {
    /// The bytes requested from the allocator.
    #[inline]
    pub(crate) fn allocated_bytes(&self) -> usize {
        match self {
            Self::Small(small) => small.capacity(),
            Self::Large(large) => large.bytes(),
        }
    }

    /// The first byte of its entry's value, which has the kind.
    #[inline]
    pub(crate) fn first_value_byte(&self) -> u8 {
        match self {
            Self::Small(small) => small.packed()[0],
            Self::Large(large) => large.first_value_byte(),
        }
    }
}

impl OwnedCollection {
    /// An empty collection.
    pub fn new(kind: Kind) -> Self {
        Self::of_type(kind.into())
    }

    /// As [`Self::new`], for any type.
    pub fn of_type(kind: CollectionType) -> Self {
        Self(SmallOrLarge::Small(SmallBuffer::new(kind)))
    }

    /// A view of the elements.
    #[inline]
    pub fn read(&self) -> Collection<'_> {
        match &self.0 {
            SmallOrLarge::Small(small) => Collection::small(small.packed()),
            SmallOrLarge::Large(large) => Collection::large(large),
        }
    }

    /// Applies an operation whose indices are within bounds. Converts a small collection to a large
    /// one if the result does not fit.
    pub(super) fn apply(&mut self, hasher: &KeyHasher, operation: Operation<'_>) {
        match &mut self.0 {
            SmallOrLarge::Large(large) => large.apply(operation),
            SmallOrLarge::Small(small) => {
                if !small.apply_if_stays_small(operation) {
                    self.convert_to_large(hasher);
                    self.apply(hasher, operation);
                }
            }
        }
    }

    /// Moves the elements of a small collection into pages.
    #[cold]
    fn convert_to_large(&mut self, hasher: &KeyHasher) {
        let mut large = Box::new(LargeCollection::new(self.read().collection_type(), *hasher));
        self.read().walk(0, |operation| {
            large.apply(operation);
            true
        });
        large.elements.drop_spare_at(End::Back);
        self.0 = SmallOrLarge::Large(large);
    }
}
