//! Undo operations for a large collection. Their cost is proportional to the edits, not to its
//! size.

use piccolo_schema::time::UnixMillis;

use super::element::{Element, PackedElements};
use super::kind::{CollectionType, Kind};
use super::large::{LargeCollection, ScanCursorCounters};
use super::operation::Operation;
use super::owned::{OwnedCollection, SmallOrLarge};
use super::stream::StreamView;
use super::stream::run::Run;
use super::view::Collection;
use crate::hash::KeyHasher;

/// Precedes a packed [`Run`] whose items are set again. No operation starts with it.
const RUN_TAG: u8 = u8::MAX;
/// A shorter cut of a stream saves single items, because their run has many others.
const SAVED_AS_RUNS_ITEMS_MIN: usize = 32;

/// The inverse of all operations on one large collection since [`Self::begin`].
#[derive(Debug)]
pub(crate) struct InverseOperations {
    kind: CollectionType,
    /// The scan cursor counters from before the edits, which an undo restores: a snapshot's cursor
    /// depends on them, and the snapshot never learns of undone edits.
    saved_cursor_counters: ScanCursorCounters,
    /// A hash's watermark, which the removal of its last expiring field also drops.
    saved_watermark: Option<UnixMillis>,
    /// The encoded undo operations, each followed by its 4-byte length, since they are applied in
    /// reverse order.
    operations: Vec<u8>,
    /// The collection as it was when all its elements were dropped at once.
    pub(super) collection_before_clear: Option<OwnedCollection>,
}

impl InverseOperations {
    /// Starts recording; `None` if the collection is small.
    pub(crate) fn begin(collection: Collection<'_>) -> Option<Self> {
        let saved_cursor_counters = collection.large?.cursor_counters();
        Some(Self {
            kind: collection.collection_type(),
            saved_cursor_counters,
            saved_watermark: collection.watermark(),
            operations: Vec::new(),
            collection_before_clear: None,
        })
    }

    /// The size of the recorded operations.
    pub(crate) fn bytes(&self) -> usize {
        self.operations.len()
    }

    /// The size of the collection, if it was emptied at once. Later edits then need no inverse.
    pub(crate) fn cleared_collection_bytes(&self) -> Option<usize> {
        self.collection_before_clear.as_ref().map(|collection| collection.read().bytes())
    }

    /// Records the inverse of an operation that is about to be applied to `collection`.
    pub(super) fn record(&mut self, collection: Collection<'_>, operation: Operation<'_>) {
        match operation {
            _ if self.kind == Kind::Stream => {
                self.record_for_stream(collection.as_stream(), operation);
            }
            Operation::SetExpiry(name, _) => {
                if let Some((_, at)) = collection.get_with_expiry(name) {
                    self.push(Operation::SetExpiry(name, at));
                }
            }
            Operation::Set(Element { name, .. })
            | Operation::SetExpiring(Element { name, .. }, _)
            | Operation::Remove(name) => match collection.get_with_expiry(name) {
                Some((value, at)) => self.push(Operation::to_set(Element { name, value }, at)),
                None if matches!(operation, Operation::Remove(_)) => {}
                None => self.push(Operation::Remove(name)),
            },
            Operation::SetWatermark(_) => {}
            Operation::Insert(index, _) => self.push(Operation::Cut { index, count: 1 }),
            Operation::Replace(index, _) => self.push(match collection.at(index) {
                Some(old) => Operation::Replace(index, old.name),
                None => Operation::Cut { index, count: 1 },
            }),
            Operation::Cut { index, count } => {
                for old in collection.range(index..index + count) {
                    self.push(match self.kind.layout() {
                        Kind::List => Operation::Insert(index, old.name),
                        _ => Operation::Set(old),
                    });
                }
            }
        }
    }

    fn record_for_stream(&mut self, stream: StreamView<'_>, operation: Operation<'_>) {
        let buffer = &mut Vec::new();
        match operation {
            Operation::Set(Element { name, .. }) | Operation::Remove(name) => {
                match stream.get(name) {
                    Some(old) => self.push(Operation::Set(old.to_element(buffer))),
                    None if matches!(operation, Operation::Remove(_)) => {}
                    None => self.push(Operation::Remove(name)),
                }
            }
            // Uncompressed, the items could take many times the memory of the whole stream.
            Operation::Cut { index, count: count @ SAVED_AS_RUNS_ITEMS_MIN.. }
                if stream.large.is_some() =>
            {
                for stored in stream.large.iter().flat_map(|it| it.stored_in_range(index, count)) {
                    if Run::of(stored).is_some() {
                        self.push_with(|to| {
                            to.push(RUN_TAG);
                            stored.write(to);
                        });
                    } else {
                        self.push(Operation::Set(stored));
                    }
                }
            }
            Operation::Cut { index, count } => {
                for old in stream.range(index..index + count) {
                    self.push(Operation::Set(old.to_element(buffer)));
                }
            }
            _ => {}
        }
    }

    /// Undoes the edits, and returns the collection as it was at `begin`. `edited` is the result of
    /// the edits; `None` if it was empty.
    pub(crate) fn apply(
        self,
        edited: Option<OwnedCollection>,
        hasher: KeyHasher,
    ) -> OwnedCollection {
        let mut large = match self.collection_before_clear.or(edited) {
            Some(OwnedCollection(SmallOrLarge::Large(large))) => large,
            _ => Box::new(LargeCollection::new(self.kind, hasher)),
        };
        let (mut rest, mut buffer) = (&self.operations[..], Vec::new());
        while let Some((front, bytes)) = rest.split_last_chunk() {
            let (front, last) = front.split_at(front.len() - u32::from_le_bytes(*bytes) as usize);
            if let Some(run) = last.strip_prefix(&[RUN_TAG]).and_then(Run::of_packed) {
                for item in run.items_reversed(run.end().index) {
                    large.apply(Operation::Set(item.to_element(&mut buffer)));
                }
            } else {
                large.apply(
                    Operation::read(self.kind.layout(), &mut PackedElements(last))
                        .expect("this module encoded the operation"),
                );
            }
            rest = front;
        }
        large.apply(Operation::SetWatermark(self.saved_watermark));
        large.set_cursor_counters(self.saved_cursor_counters);
        OwnedCollection(SmallOrLarge::Large(large))
    }

    fn push(&mut self, operation: Operation<'_>) {
        self.push_with(|to| operation.write(to));
    }

    /// Appends what `write` encodes, followed by its length.
    fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.operations.len();
        write(&mut self.operations);
        let bytes = (self.operations.len() - start) as u32;
        self.operations.extend(bytes.to_le_bytes());
    }
}
