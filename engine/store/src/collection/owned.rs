//! A collection outside of any table, while it is built, edited or moved to another key.

use super::kind::Kind;
use super::large::LargeCollection;
use super::operation::Operation;
use super::small;
use super::view::Collection;
use crate::hash::KeyHasher;

/// A collection without a key.
#[derive(Clone, Debug)]
pub struct OwnedCollection(pub(crate) SmallOrLarge);

/// The representation of a collection. A large collection never becomes small again.
#[derive(Clone, Debug)]
pub(crate) enum SmallOrLarge {
    /// A header and all elements, packed into one buffer.
    Small(Vec<u8>),
    Large(Box<LargeCollection>),
}

impl OwnedCollection {
    /// An empty collection.
    pub fn new(kind: Kind) -> Self {
        Self(SmallOrLarge::Small(small::empty_packed(kind)))
    }

    /// A view of the elements.
    #[inline]
    pub fn read(&self) -> Collection<'_> {
        match &self.0 {
            SmallOrLarge::Small(packed) => Collection::small(packed),
            SmallOrLarge::Large(large) => Collection::large(large),
        }
    }

    /// Applies an operation whose indices are within bounds. Converts a small collection to a large
    /// one if the result does not fit.
    pub(super) fn apply(&mut self, hasher: &KeyHasher, operation: Operation<'_>) {
        match &mut self.0 {
            SmallOrLarge::Large(large) => large.apply(operation),
            SmallOrLarge::Small(packed) => {
                if !small::apply_if_stays_small(packed, operation) {
                    self.convert_to_large(hasher);
                    self.apply(hasher, operation);
                }
            }
        }
    }

    /// Moves the elements of a small collection into pages.
    #[cold]
    fn convert_to_large(&mut self, hasher: &KeyHasher) {
        let mut large = Box::new(LargeCollection::new(self.read().kind(), *hasher));
        self.read().walk(0, |operation| {
            large.apply(operation);
            true
        });
        self.0 = SmallOrLarge::Large(large);
    }
}
