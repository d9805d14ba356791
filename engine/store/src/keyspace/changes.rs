//! Collects the writes of an execution as records, for followers, the WAL and listeners.

use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::{Key, Keyspace};
use crate::collection::CollectionType;
use crate::records::{Alter, Patch, Record};
use crate::{Entry, Tables};

/// For values of at least this size, only the modified bytes are replicated.
const PATCHABLE_VALUE_BYTES_MIN: usize = 256;

/// The limit for a tentative change, which is never sent as a whole. Record lengths have 32 bits.
const TENTATIVE_CHANGE_BYTES_MAX: usize = u32::MAX as usize - CHANGE_BYTES_MAX;

/// The capacity that the operations buffer keeps between commands.
const OPERATIONS_CAPACITY_KEPT_BYTES: usize = 64 << 10;

/// The records of one change, with the hash of each record's key: a snapshot in progress needs only
/// the records behind its cursor.
#[derive(Debug, Default)]
pub struct Changes {
    /// The encoded records, concatenated.
    pub records: Vec<u8>,
    /// The key hash and byte range of each record. A [`Record::Clear`] has the hash 0.
    pub spans: Vec<(u64, Range<usize>)>,
    /// The records exceeded their limit, usually [`CHANGE_BYTES_MAX`], and were discarded.
    pub too_long: bool,
    /// One of the records is a [`Record::Rename`], for which the spans do not suffice.
    pub has_rename: bool,
    /// The records are only kept for later, so they may have nearly 4 GiB. A setting: it outlasts
    /// [`Self::clear`].
    pub is_tentative: bool,
    /// The keyspace events, which outlast [`Self::clear`]: an execution has them without a change
    /// too.
    pub events: super::Events,
    /// The operations applied so far to the collection that is being edited.
    pub(super) collection_operations: Vec<u8>,
}

impl Changes {
    /// The limit for the records.
    #[inline]
    pub(super) fn bytes_max(&self) -> usize {
        if self.is_tentative { TENTATIVE_CHANGE_BYTES_MAX } else { CHANGE_BYTES_MAX }
    }

    /// Appends a record and its span. If the records then exceed their limit, discards them
    /// all and sets `too_long`, after which it does nothing.
    pub(super) fn push(&mut self, database: Database, hash: u64, record: &Record<'_>) {
        if self.too_long {
            return;
        }
        let start = self.records.len();
        record.write_in(database, &mut self.records);
        self.spans.push((hash, start..self.records.len()));
        if self.records.len() > CHANGE_BYTES_MAX && self.records.len() > self.bytes_max() {
            (self.records, self.spans) = Default::default();
            (self.too_long, self.has_rename) = (true, false);
            self.collection_operations = Vec::new();
        }
    }

    /// Empties the buffer of collection operations, and shrinks it if it has grown large.
    pub(super) fn clear_operations(&mut self) {
        self.collection_operations.clear();
        self.collection_operations.shrink_to(OPERATIONS_CAPACITY_KEPT_BYTES);
    }

    /// Empties the buffers for the next change.
    pub fn clear(&mut self) {
        self.records.clear();
        self.spans.clear();
        (self.too_long, self.has_rename) = (false, false);
    }
}

impl Keyspace<'_> {
    /// The size of the slot, plus that of the tables that this execution has cleared but not freed.
    pub fn slot_bytes(&self) -> usize {
        let cleared = self.undo.iter().flat_map(|log| &log.cleared_tables);
        self.tables.bytes() + cleared.map(Tables::bytes).sum::<usize>()
    }

    /// The length of this execution's records so far.
    pub fn recorded_bytes(&self) -> usize {
        self.changes.as_ref().map_or(0, |changes| changes.records.len())
    }

    /// Marks the execution as dirty, and adds the record to `changes`, if they are collected.
    #[inline]
    pub(super) fn record_change(&mut self, hash: u64, record: &Record<'_>) {
        self.dirty = true;
        if let Some(changes) = &mut self.changes {
            changes.push(self.tables.database(), hash, record);
        }
    }

    /// Marks the execution as dirty, and records that this range of an existing entry has changed:
    /// as a patch, as a put for a short string, or as an edit for a collection.
    pub(super) fn record_partial_change(&mut self, key: Key<'_>, part: Range<usize>) {
        self.dirty = true;
        let Some(changes) = &mut self.changes else { return };
        let Some(entry) = self.tables.selected.get(key.hash, key.bytes) else { return };
        if let Some(kind) = entry.collection_type() {
            return self.record_collection_edit(key, kind, entry.expires);
        }
        if entry.value.len() < PATCHABLE_VALUE_BYTES_MIN {
            return changes.push(self.tables.database(), key.hash, &Record::Put(entry));
        }
        let Entry { key: name, value, expires, version, .. } = entry;
        let (offset, bytes) = (part.start, &value[part]);
        changes.push(
            self.tables.database(),
            key.hash,
            &Record::Patch(Patch { key: name, offset, bytes, expires, version }),
        );
    }

    /// Marks the execution as dirty, and records the buffered operations as a change of the
    /// collection under `key`. The buffer is not cleared.
    pub(super) fn record_collection_edit(
        &mut self,
        key: Key<'_>,
        kind: CollectionType,
        expires: Option<UnixMillis>,
    ) {
        self.dirty = true;
        let Some(changes) = &mut self.changes else { return };
        let (operations, version) =
            (std::mem::take(&mut changes.collection_operations), self.version);
        let alter = Alter { key: key.bytes, kind, operations: &operations, expires, version };
        changes.push(self.tables.database(), key.hash, &Record::Alter(alter));
        changes.collection_operations = operations;
    }

    /// Marks the execution as dirty, and records the whole string now under `key` as a put.
    pub(super) fn record_stored_entry(&mut self, key: Key<'_>) {
        self.dirty = true;
        if let Some(changes) = &mut self.changes
            && let Some(entry) = self.tables.selected.get(key.hash, key.bytes)
        {
            changes.push(self.tables.database(), key.hash, &Record::Put(entry));
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Changes {
    /// The records that a leader with these tables sends to a snapshot at `cursor`.
    pub fn records_behind_cursor(
        &self,
        tables: &Tables,
        hasher: &crate::KeyHasher,
        cursor: piccolo_ring::group::Cursor,
    ) -> Vec<u8> {
        if self.has_rename {
            return tables
                .records_behind_cursor(hasher, &self.records, cursor)
                .expect("the records are valid");
        }
        let spans = self.spans.iter().filter(|(hash, _)| *hash < cursor.below);
        spans.flat_map(|(_, span)| self.records[span.clone()].iter().copied()).collect()
    }
}
