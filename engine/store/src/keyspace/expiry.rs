//! Deletes expired keys and hash fields, and counts them.

use piccolo_schema::database::Database;

use super::{Key, Keyspace};
use crate::Entry;
use crate::collection::PACKED_FIELDS_MAX;

impl Keyspace<'_> {
    /// Whether this execution has deleted an expired key or hash field.
    #[inline]
    pub fn has_deleted_expired(&self) -> bool {
        self.expired_counts != 0
    }

    /// The number of expired entries that this execution has deleted.
    pub fn expired_key_count(&self) -> u32 {
        self.expired_counts as u32
    }

    /// The number of expired hash fields that this execution has deleted.
    pub fn expired_field_count(&self) -> u32 {
        (self.expired_counts >> u32::BITS) as u32
    }

    /// Adds to [`Self::expired_field_count`], as for fields that got an expiry time in the past.
    pub fn count_expired_fields(&mut self, count: usize) {
        self.expired_counts = self.expired_counts.wrapping_add((count as u64) << u32::BITS);
    }

    /// Lazy expiry: [`Self::remove_expired`] for a lookup, which leaves a backlog to the sweeps.
    #[inline(never)]
    pub(super) fn remove_if_expired(&mut self, key: Key<'_>) {
        self.remove_expired(key, 0);
    }

    /// Deletes the entry, as a change, if it has expired or all its fields have. Otherwise deletes
    /// its expired fields, or `backlog_fields` of them if they are many, and marks the rest as
    /// expired. Returns the number of deleted fields, or 1 for an expired key.
    pub(super) fn remove_expired(&mut self, key: Key<'_>, backlog_fields: usize) -> usize {
        let (table, database) = (&self.tables.selected, self.database());
        let Some(entry @ Entry { expires, version, .. }) = table.get(key.hash, key.bytes) else {
            return 0;
        };
        if expires.is_some_and(|at| at <= self.now) {
            self.remove_stored(key);
            self.expired_counts += u64::from(database != Database::SYSTEM);
            self.notify(b'x', "expired", database, key.bytes);
            return 1;
        }
        let Some(hash) = table.expiring_hash(|| key.hash, &entry) else { return 0 };
        let (mut count, len) = (hash.overdue_field_count(self.now), hash.len());
        // Callers rely on a second lookup changing nothing: a rename does not record it.
        let only_marks = backlog_fields == 0 && count > PACKED_FIELDS_MAX && count < len;
        if count == 0 || only_marks && count == hash.field_count_below_watermark() {
            return 0;
        }
        // The event has the class `x` in Valkey, and `h` in Redis.
        let classes = self.changes.as_ref().and_then(|changes| changes.events.classes);
        let class = if classes.is_some_and(|it| it.contains(b'h')) { b'h' } else { b'x' };
        self.notify(class, "hexpired", database, key.bytes);
        if count == len {
            self.remove_stored(key);
            self.notify(b'g', "del", database, key.bytes);
        } else {
            if count > PACKED_FIELDS_MAX {
                count = count.min(backlog_fields);
            }
            self.edit_stored(key, expires, version, |hash| hash.remove_expired(count));
        }
        self.count_expired_fields(count);
        count
    }
}

#[cfg(test)]
mod tests;
