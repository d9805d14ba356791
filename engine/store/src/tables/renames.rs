//! Filters a change with renames for a snapshot or checkpoint in progress.
//!
//! The receiver has only the keys behind the cursor. Other records concern one key, and are passed
//! on or left out. A rename can cross the cursor:
//!
//! | source | target | the receiver gets |
//! |---|---|---|
//! | ahead | ahead | nothing |
//! | behind, or partly sent | ahead | a deletion of the source |
//! | behind | behind | the rename |
//! | ahead, or partly sent | behind | the whole target, as the change leaves it |
//!
//! A backup omits the system database, so a source there always counts as ahead.

use std::collections::BTreeSet;

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::limits::CHANGE_BYTES_MAX;

use super::Tables;
use super::chunks::{collection_edit_record, collection_of};
use crate::KeyHasher;
use crate::records::{self, Record};

/// Who gets the records.
#[derive(Clone, Copy)]
enum Receiver {
    Replica,
    Backup { value_bytes_max: usize },
}

impl Receiver {
    fn has_database(self, database: Database) -> bool {
        matches!(self, Self::Replica) || database != Database::SYSTEM
    }

    fn takes(self, value_bytes: usize) -> bool {
        !matches!(self, Self::Backup { value_bytes_max } if value_bytes > value_bytes_max)
    }
}

impl Tables {
    /// The part of `records`, the latest change of these tables, that a receiver at `cursor` needs.
    /// `None` if it exceeds [`CHANGE_BYTES_MAX`] or a record is malformed: the transfer must
    /// restart.
    pub fn records_behind_cursor(
        &self,
        hasher: &KeyHasher,
        records: &[u8],
        cursor: Cursor,
    ) -> Option<Vec<u8>> {
        self.records_for(Receiver::Replica, hasher, records, Some(cursor))
    }

    /// The same for a backup, whose scan has ended if it has no cursor. Also `None` if the backup
    /// lacks a renamed value of over `value_bytes_max`.
    pub fn records_for_backup(
        &self,
        hasher: &KeyHasher,
        records: &[u8],
        cursor: Option<Cursor>,
        value_bytes_max: usize,
    ) -> Option<Vec<u8>> {
        self.records_for(Receiver::Backup { value_bytes_max }, hasher, records, cursor)
    }

    fn records_for(
        &self,
        receiver: Receiver,
        hasher: &KeyHasher,
        mut records: &[u8],
        cursor: Option<Cursor>,
    ) -> Option<Vec<u8>> {
        let is_behind = |key| cursor.is_none_or(|it| hasher.hash(key) < it.below);
        let is_whole =
            |key| cursor.is_none_or(|it| hasher.hash(key) < it.below - u64::from(it.place > 0));
        // Keys behind the cursor whose values the receiver lacks. They are absent at the receiver.
        let (mut behind, mut lacking) = (Vec::new(), BTreeSet::new());
        while let Some((database, record)) = records::take_next(&mut records).ok()? {
            let has = |key| is_behind(key) && !lacking.contains(&(database, key));
            let Record::Rename(rename) = record else {
                if record.key().map_or(cursor.is_none_or(|it| it.below > 0), has) {
                    record.write_in(database, &mut behind);
                }
                continue;
            };
            let has_source = has(rename.key) && receiver.has_database(database);
            let target = (rename.database, rename.target);
            lacking.remove(&(database, rename.key));
            if has_source && is_whole(rename.key) && is_behind(rename.target) {
                lacking.remove(&target);
                record.write_in(database, &mut behind);
                continue;
            }
            if has_source {
                Record::Delete(rename.key).write_in(database, &mut behind);
            }
            if is_behind(rename.target) {
                Record::Delete(rename.target).write_in(rename.database, &mut behind);
                lacking.insert(target);
            }
        }
        for (database, key) in lacking {
            self.write_whole_entry(receiver, hasher, (database, key), &mut behind)?;
            if behind.len() > CHANGE_BYTES_MAX {
                break;
            }
        }
        (behind.len() <= CHANGE_BYTES_MAX).then_some(behind)
    }

    /// Appends the record that creates a key, if the key exists. The record is truncated only if it
    /// exceeds [`CHANGE_BYTES_MAX`]. `None` if the value is too large for the receiver.
    fn write_whole_entry(
        &self,
        receiver: Receiver,
        hasher: &KeyHasher,
        (database, key): (Database, &[u8]),
        to: &mut Vec<u8>,
    ) -> Option<()> {
        let Some((_, table)) = self.iter().find(|(table_database, _)| *table_database == database)
        else {
            return Some(());
        };
        let Some(entry) = table.get(hasher.hash(key), key) else { return Some(()) };
        let Some(collection) = collection_of(table, hasher, entry) else {
            let takes_value = receiver.takes(entry.value.len());
            return takes_value.then(|| Record::Put(entry).write_in(database, to));
        };
        receiver.takes(collection.uncompressed_bytes()).then_some(())?;
        let mut operations = Vec::new();
        collection.encode_as_operations(0, CHANGE_BYTES_MAX + 1, &mut operations);
        collection_edit_record(entry, collection, &operations).write_in(database, to);
        Some(())
    }
}
