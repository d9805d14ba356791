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

use std::collections::BTreeSet;

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::limits::CHANGE_BYTES_MAX;

use super::Tables;
use super::chunks::{collection_edit_record, collection_of};
use crate::KeyHasher;
use crate::records::{self, Record};

impl Tables {
    /// The part of `records`, the latest change of these tables, that a receiver at `cursor` needs.
    /// `None` if it exceeds [`CHANGE_BYTES_MAX`] or a record is malformed: the transfer must
    /// restart.
    pub fn records_behind_cursor(
        &self,
        hasher: &KeyHasher,
        mut records: &[u8],
        cursor: Cursor,
    ) -> Option<Vec<u8>> {
        let is_behind = |key| hasher.hash(key) < cursor.below;
        let is_whole = |key| hasher.hash(key) < cursor.below - u64::from(cursor.place > 0);
        // Keys behind the cursor whose values the receiver lacks. They are absent at the receiver.
        let (mut behind, mut lacking) = (Vec::new(), BTreeSet::new());
        while let Some((database, record)) = records::take_next(&mut records).ok()? {
            let has = |key| is_behind(key) && !lacking.contains(&(database, key));
            let Record::Rename(rename) = record else {
                if record.key().map_or(cursor.below > 0, has) {
                    record.write_in(database, &mut behind);
                }
                continue;
            };
            let (has_source, target) = (has(rename.key), (rename.database, rename.target));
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
            self.write_whole_entry(hasher, database, key, &mut behind);
            if behind.len() > CHANGE_BYTES_MAX {
                break;
            }
        }
        (behind.len() <= CHANGE_BYTES_MAX).then_some(behind)
    }

    /// Appends the record that creates a key, if the key exists. The record is truncated only if it
    /// exceeds [`CHANGE_BYTES_MAX`].
    fn write_whole_entry(
        &self,
        hasher: &KeyHasher,
        database: Database,
        key: &[u8],
        to: &mut Vec<u8>,
    ) {
        let Some((_, table)) = self.iter().find(|(table_database, _)| *table_database == database)
        else {
            return;
        };
        let Some(entry) = table.get(hasher.hash(key), key) else { return };
        let Some(collection) = collection_of(table, hasher, entry) else {
            return Record::Put(entry).write_in(database, to);
        };
        let mut operations = Vec::new();
        collection.encode_as_operations(0, CHANGE_BYTES_MAX + 1, &mut operations);
        collection_edit_record(entry, collection, &operations).write_in(database, to);
    }
}
