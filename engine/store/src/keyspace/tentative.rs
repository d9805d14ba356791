//! Writes that take effect later, or in another slot: they are kept as records, and then executed
//! again.

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;

use super::{Key, KeyEvent, Keyspace, UndoLog};
use crate::LONG_VALUE_BYTES_MIN;
use crate::collection::{
    Collection, Editor, Kind, Operation, PackedElements, edits_stream_but_no_entry,
};
use crate::entry::Entry;
use crate::records::{self, Alter, NotARecord, Patch, Record, Rename};

/// What an execution would have changed.
#[derive(Debug)]
pub struct TentativeChange {
    /// Its records; `None` if they were too long to keep.
    pub records: Option<Vec<u8>>,
    /// Its keyspace events.
    pub events: Vec<KeyEvent>,
}

impl Collection<'_> {
    /// About `bytes_target` of the operations that recreate the live elements from `cursor` on, and
    /// the next cursor. The first cursor is 0.
    pub fn dump_page(self, cursor: u64, bytes_target: usize) -> (Vec<u8>, Option<u64>) {
        let (mut all, mut live) = (Vec::new(), Vec::new());
        let next = self.encode_as_operations(cursor, bytes_target, &mut all);
        if !self.has_expiring_fields() {
            return (all, next);
        }
        let mut rest = PackedElements(&all);
        while let Some(operation) = Operation::read(self.layout(), &mut rest) {
            match operation {
                Operation::SetExpiring(field, _) if self.get(field.name).is_none() => {}
                Operation::SetWatermark(_) => {}
                _ => operation.write(&mut live),
            }
        }
        (live, next)
    }
}

impl Keyspace<'_> {
    /// Calls `run` as if the records `earlier` had been applied, and then rolls everything back.
    /// The keyspace must collect changes, and have none yet. `spare` keeps the undo log's buffers
    /// between calls.
    ///
    /// # Errors
    ///
    /// `earlier` does not fit the entries.
    pub fn run_tentatively(
        &mut self,
        earlier: &[u8],
        spare: &mut Option<Box<UndoLog>>,
        run: impl FnOnce(&mut Self),
    ) -> Result<TentativeChange, NotARecord> {
        self.tables.watches.iter_mut().for_each(|watches| watches.ignores_writes = true);
        self.begin_undo_log(spare.take());
        let change = self.apply_records(earlier).map(|()| {
            self.changes.iter_mut().for_each(|changes| changes.clear());
            run(self);
            self.take_change()
        });
        self.undo();
        *spare = self.end_undo_log();
        self.tables.watches.iter_mut().for_each(|watches| watches.ignores_writes = false);
        change
    }

    /// Removes the records and events of this execution, so that nothing else gets them.
    pub fn take_change(&mut self) -> TentativeChange {
        let Some(changes) = &mut self.changes else {
            return TentativeChange { records: None, events: Vec::new() };
        };
        // A short change leaves its buffer for the next one.
        let is_long = changes.records.capacity() >= LONG_VALUE_BYTES_MIN;
        let mut records =
            if is_long { std::mem::take(&mut changes.records) } else { changes.records.clone() };
        records.shrink_to_fit();
        let records = Some(records).filter(|_| !changes.too_long);
        changes.clear();
        TentativeChange { records, events: changes.events.take().0 }
    }

    /// Repeats the writes of an earlier execution, with the version of this one. No key expires
    /// meanwhile. Causes no events, and counts no lookups.
    ///
    /// # Errors
    ///
    /// A record is malformed or does not fit its entry. The records before it remain applied.
    pub fn apply_records(&mut self, mut records: &[u8]) -> Result<(), NotARecord> {
        self.without_expiry(|keyspace| {
            while let Some((database, record)) = records::take_next(&mut records)? {
                #[cfg(any(test, feature = "testing"))]
                crate::collection::testing::count_steps(1);
                keyspace.select(database);
                keyspace.apply_record(keyspace.key(record.key().unwrap_or_default()), &record)?;
            }
            Ok(())
        })
    }

    /// The live entry under `key` as one record without a key, and its number of elements. The
    /// record is empty if the key is absent. `None` if it would exceed `bytes_max`.
    pub fn dump(&mut self, key: Key<'_>, bytes_max: usize) -> Option<(Vec<u8>, usize)> {
        let (mut dump, mut operations) = (Vec::new(), Vec::new());
        self.get(key);
        let Some(entry) = self.tables.selected.get(key.hash, key.bytes) else {
            return Some((dump, 0));
        };
        let Ok(Some(collection)) = self.peek(key) else {
            (entry.value.len() <= bytes_max).then_some(())?;
            Record::Put(Entry { key: b"", ..entry }).write(&mut dump);
            return Some((dump, 1));
        };
        if !collection.encode_live_elements(bytes_max, &mut operations) {
            return None;
        }
        let (Entry { expires, version, .. }, kind) = (entry, collection.collection_type());
        Record::Alter(Alter { key: b"", kind, operations: &operations, expires, version })
            .write(&mut dump);
        Some((dump, collection.len()))
    }

    /// Replaces the entry under `key` with a [dump](Self::dump). An empty dump deletes the key.
    ///
    /// # Errors
    ///
    /// The dump is malformed.
    pub fn restore(&mut self, key: Key<'_>, dump: &[u8]) -> Result<(), NotARecord> {
        match records::read(dump)?.map(|(record, _)| record) {
            None => _ = self.remove(key),
            Some(Record::Put(new))
                if let Some(ranges) = self.short_patches_to(key, new.value, new.meta) =>
            {
                self.without_expiry(|it| it.patch_ranges(key, 0, new.value, ranges, new.expires));
            }
            Some(Record::Alter(Alter { kind, operations, expires, .. }))
                if !operations.is_empty() && self.can_edit_to(key, kind) =>
            {
                let (new, replayed) = self.build_of_type(kind, |editor| editor.replay(operations));
                replayed.ok_or(NotARecord)?;
                if !self.edit_to(key, &new, expires) {
                    self.put_collection(key, new, expires);
                }
            }
            Some(record @ (Record::Put(_) | Record::Alter(_))) => {
                self.remove(key);
                self.without_expiry(|keyspace| keyspace.apply_record(key, &record))?;
            }
            Some(_) => return Err(NotARecord),
        }
        Ok(())
    }

    /// Applies records without keys to `key`. Of a patch, only the bytes that differ are written.
    ///
    /// # Errors
    ///
    /// A record is malformed or does not fit the entry. The records before it remain applied.
    pub fn restore_part(&mut self, key: Key<'_>, mut records: &[u8]) -> Result<(), NotARecord> {
        self.without_expiry(|keyspace| {
            while let Some((record, rest)) = records::read(records)? {
                match record {
                    Record::Patch(Patch { offset, bytes, expires, .. }) => {
                        keyspace.peek_string(key).ok_or(NotARecord)?;
                        keyspace.overwrite_range(key, offset, bytes, expires);
                    }
                    Record::Rename(_) | Record::Clear => return Err(NotARecord),
                    record => keyspace.apply_record(key, &record)?,
                }
                records = rest;
            }
            Ok(())
        })
    }

    /// Calls `run` while no key expires and no lookup is counted, then reselects the database.
    fn without_expiry<R>(&mut self, run: impl FnOnce(&mut Self) -> R) -> R {
        let (now, database) = (std::mem::replace(&mut self.now, UnixMillis(0)), self.database());
        let lookups = self.lookups.take();
        let result = run(self);
        (self.now, self.lookups) = (now, lookups);
        self.select(database);
        result
    }

    /// Applies a record to `key`, whichever key the record names.
    fn apply_record(&mut self, key: Key<'_>, record: &Record<'_>) -> Result<(), NotARecord> {
        match *record {
            Record::Put(Entry { value, meta, expires, .. }) => {
                self.put_meta(key, value, meta, expires);
            }
            Record::Patch(Patch { offset, bytes, expires, .. }) => {
                self.string(key).ok().flatten().ok_or(NotARecord)?;
                if offset == 0 && bytes.is_empty() {
                    // Even an empty patch would copy a string that is shared.
                    self.set_expires(key, expires);
                } else {
                    self.patch(key, offset, bytes);
                    self.set_expires_if_different(key, expires);
                }
            }
            Record::Alter(Alter { kind, operations, expires, .. }) => {
                let replay = |editor: &mut Editor<'_>| editor.replay_and_record(operations);
                // A record without operations sets the expiry, which WATCH does count.
                let replayed = if kind == Kind::Stream && edits_stream_but_no_entry(operations) {
                    self.edit_unwatched(key, Kind::Stream, replay)
                } else {
                    self.alter_of_type(key, kind, replay)
                };
                replayed.ok().flatten().ok_or(NotARecord)?;
                self.set_expires_if_different(key, expires);
            }
            Record::Rename(Rename { database, target, .. }) => {
                if self.database() == Database::SYSTEM {
                    self.inspect(key).ok_or(NotARecord)?;
                }
                self.rename(key, database, self.key(target));
            }
            Record::Delete(_) => {
                self.force_remove(key);
                // If the key is absent, the execution has created it and deleted it again.
                self.invalidate_watch(key.hash);
            }
            Record::Clear => self.clear_and_keep(),
        }
        Ok(())
    }

    pub(super) fn set_expires_if_different(&mut self, key: Key<'_>, expires: Option<UnixMillis>) {
        if self.get_no_touch(key).is_some_and(|entry| entry.expires != expires) {
            self.set_expires(key, expires);
        }
    }
}
