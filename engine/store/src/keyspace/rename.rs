//! Renames and copies a value to another key of the same slot.

use piccolo_schema::database::Database;

use super::{Key, Keyspace};
use crate::LONG_VALUE_BYTES_MIN;
use crate::collection::Collection;
use crate::records::{Record, Rename};

impl Keyspace<'_> {
    /// Moves the live entry under `from` to a different key, replacing any value there. The cost
    /// does not depend on the size of a large value.
    pub fn rename(&mut self, from: Key<'_>, database: Database, to: Key<'_>) {
        let Some(entry) = self.get_no_touch(from) else { return };
        let (expires, is_long) = (entry.expires, entry.value.len() >= LONG_VALUE_BYTES_MIN);
        let is_large = self.peek(from).is_ok_and(|found| found.is_some_and(Collection::is_large));
        if !(is_long || is_large) {
            return self.rewrite_under_new_key(from, database, to, false);
        }
        // One rename record replaces the records of the individual steps.
        let mut changes = self.changes.take();
        if is_long {
            self.move_string(from, database, to);
        } else {
            self.rewrite_under_new_key(from, database, to, false);
        }
        if let Some(changes) = &mut changes {
            let version = self.version;
            let rename = Rename { key: from.bytes, database, target: to.bytes, expires, version };
            changes.push(self.database(), from.hash, &Record::Rename(rename));
            changes.has_rename = !changes.too_long;
        }
        self.changes = changes;
    }

    /// Copies the live entry under `from` to a different key, replacing any value there.
    pub fn copy(&mut self, from: Key<'_>, database: Database, to: Key<'_>) {
        self.rewrite_under_new_key(from, database, to, true);
    }

    /// Writes the live entry under `from`, with its expiry and metadata, as a new value of `to`, so
    /// that its records do not depend on `from`. Deletes `from` unless it `stays`.
    fn rewrite_under_new_key(
        &mut self,
        from: Key<'_>,
        database: Database,
        to: Key<'_>,
        stays: bool,
    ) {
        let source_database = self.database();
        let Some(entry) = self.get_no_touch(from) else { return };
        // Copied, because writing one key may move the entry of the other.
        let (value, meta, expires) = (entry.value.to_vec(), entry.meta.to_vec(), entry.expires);
        let collection = self.take_collection(from, stays);
        if !stays {
            self.remove(from);
        }
        self.select(database);
        match collection {
            Some(collection) if stays && self.edit_to(to, &collection, expires) => {}
            Some(collection) => self.put_collection(to, collection, expires),
            None if stays => self.overwrite_string(to, &value, &meta, expires),
            None => self.put_meta(to, &value, &meta, expires),
        }
        self.select(source_database);
    }

    /// Moves a long string with its expiry, without copying it. Does not record the target's write:
    /// the caller records a rename.
    fn move_string(&mut self, from: Key<'_>, database: Database, to: Key<'_>) {
        let (source_database, table) = (self.database(), &self.tables.selected);
        let expires = table.get(from.hash, from.bytes).and_then(|entry| entry.expires);
        let Some(string) = table.share_string(from.hash, from.bytes) else { return };
        self.remove_stored(from);
        self.select(database);
        self.save_for_undo(to);
        self.tables.selected.put_string(to.hash, to.bytes, string, expires, self.version);
        // As for any long value that is written: the next eviction must not take it first.
        self.count_use(to);
        self.select(source_database);
    }
}

#[cfg(test)]
mod tests;
