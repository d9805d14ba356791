//! Serialization of a collection for transfer between slots: one byte for its type, then its
//! elements, encoded as in replication records.

use std::cell::OnceCell;

use piccolo_resp::Reply;
use piccolo_store::collection::{Collection, Element, Kind, OwnedCollection, PackedElements};
use piccolo_store::keyspace::Keyspace;

use crate::bad_argument::BadArgument;

/// The size of a transfer between slots, or the budget that is left for one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferSize {
    /// The number of elements.
    pub elements: usize,
    /// The total length of their names and values.
    pub bytes: usize,
}

impl TransferSize {
    /// The limit for the sources of one command, and separately for its result. They are processed
    /// in one turn, which blocks the shard's other clients.
    pub const MAX: Self = Self { elements: 250_000, bytes: 16 << 20 };

    /// A single number for comparing sizes, scaled so that both limits have about equal weight.
    pub fn normalized_size(self) -> usize {
        self.bytes.max(self.elements * (Self::MAX.bytes / Self::MAX.elements))
    }

    /// Subtracts `other`; `None` if it exceeds this budget.
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        let elements = self.elements.checked_sub(other.elements)?;
        Some(Self { elements, bytes: self.bytes.checked_sub(other.bytes)? })
    }

    /// The error reply for a command that exceeds the limit.
    pub fn too_large_reply() -> Vec<u8> {
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, false).error(&BadArgument::TransferTooLarge.to_string());
        bytes
    }
}

/// Serializes a collection and subtracts its size from `budget`; `None` if it does not fit.
pub(super) fn pack(collection: Collection<'_>, budget: &mut TransferSize) -> Option<Vec<u8>> {
    *budget = budget.checked_sub(TransferSize { elements: collection.len(), bytes: 0 })?;
    let mut packed = vec![collection.collection_type() as u8];
    for element in collection.iter() {
        budget.bytes = budget.bytes.checked_sub(element.name.len() + element.value.len())?;
        element.write(&mut packed);
    }
    Some(packed)
}

/// A serialized collection, read in place: building a real collection takes many times as long.
#[derive(Debug)]
pub(super) struct PackedCollection<'a> {
    pub(super) kind: Kind,
    pub(super) elements: Vec<Element<'a>>,
    /// The indices of the elements, sorted by name. Built at the first lookup.
    indices_by_name: OnceCell<Vec<usize>>,
}

impl<'a> PackedCollection<'a> {
    pub(super) fn parse(packed: &'a [u8]) -> Result<Self, BadArgument> {
        let (kind, rest) = packed.split_first().ok_or(BadArgument::Malformed)?;
        let kind = Kind::of_number(*kind).ok_or(BadArgument::Malformed)?;
        let (mut rest, mut elements) = (PackedElements(rest), Vec::new());
        while !rest.0.is_empty() {
            let element = rest.next().filter(|element| !element.score().is_nan());
            elements.push(element.ok_or(BadArgument::Malformed)?);
        }
        Ok(Self { kind, elements, indices_by_name: OnceCell::new() })
    }

    /// The member's encoded score, which is empty in a plain set; `None` if it is not a member.
    pub(super) fn get(&self, name: &[u8]) -> Option<&'a [u8]> {
        let name_at = |index: &usize| self.elements[*index].name;
        let indices_by_name = self.indices_by_name.get_or_init(|| {
            let mut indices: Vec<_> = (0..self.elements.len()).collect();
            indices.sort_unstable_by_key(name_at);
            indices
        });
        let found = indices_by_name.binary_search_by_key(&name, name_at).ok()?;
        Some(self.elements[indices_by_name[found]].value)
    }

    /// Builds a real collection of the elements, without storing it under any key.
    pub(super) fn to_collection(&self, keyspace: &Keyspace<'_>) -> OwnedCollection {
        let (collection, ()) = keyspace.build(self.kind, |editor| {
            for (index, element) in self.elements.iter().enumerate() {
                match self.kind {
                    Kind::List => editor.insert(index, element.name),
                    Kind::Set => _ = editor.add(element.name),
                    Kind::SortedSet => _ = editor.set_score(element.name, element.score()),
                    Kind::Hash | Kind::Stream => _ = editor.set(element.name, element.value),
                }
            }
        });
        collection
    }
}
