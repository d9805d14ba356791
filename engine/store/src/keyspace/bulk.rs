//! Bulk operations on a slot: active expiry, eviction, clearing and scanning.

use piccolo_schema::database::Database;

use super::{Key, Keyspace};
use crate::records::Record;
use crate::table::SWEEP_FIELDS_MAX;
use crate::{Entry, Policy, Tables};

impl Keyspace<'_> {
    /// Active expiry: deletes expired entries, as changes, in the database with the earliest
    /// expiry. Examines about `entries_max` entries, from where the last sweep stopped. Returns the
    /// numbers of entries and fields examined and deleted. Leaves that database selected.
    pub fn sweep(&mut self, entries_max: usize) -> (usize, usize) {
        let expiries =
            self.tables.iter().filter_map(|(of, table)| Some((table.first_expiry()?, of)));
        let Some((_, database)) = expiries.min() else { return (0, 0) };
        self.select(database);
        let mut expired: Vec<(u64, Vec<u8>)> = Vec::new();
        let examined =
            self.tables.selected.sweep_expired(&self.hasher, self.now, entries_max, |hash, key| {
                expired.push((hash, key.to_vec()));
            });
        let keys = expired.iter().map(|(hash, key)| Key { bytes: key, hash: *hash });
        (examined, keys.map(|key| self.remove_expired(key, SWEEP_FIELDS_MAX)).sum())
    }

    /// Evicts the entries given by hash and key, as changes. Returns how many were live. A volatile
    /// `policy` spares an entry whose TTL was removed after it was selected. Turns off the counting
    /// of hits and misses.
    pub fn evict<'k>(
        &mut self,
        policy: Policy,
        victims: impl Iterator<Item = (u64, &'k [u8])>,
    ) -> usize {
        self.set_reading(false);
        let mut evicted = 0;
        for (hash, bytes) in victims {
            let key = Key { bytes, hash };
            let is_spared = |entry: Entry<'_>| policy.is_volatile() && entry.expires.is_none();
            if !self.get_no_touch(key).is_some_and(is_spared) && self.remove(key) {
                evicted += 1;
                self.notify(b'e', "evicted", self.database(), bytes);
            }
        }
        evicted
    }

    /// Deletes every entry of the selected database, as a change unless it is empty, and
    /// invalidates their watches. Returns the old table, to be freed lazily; the undo log does not
    /// get it.
    pub fn clear(&mut self) -> Tables {
        self.invalidate_watches_of_existing_keys();
        let old = self.tables.take_selected();
        if !old.is_empty() {
            self.record_change(0, &Record::Clear);
        }
        old
    }

    /// Like [`Self::clear`], but keeps the old table for an undo and for [`Self::take_cleared`].
    pub fn clear_and_keep(&mut self) {
        let old = self.clear();
        if !old.is_empty() {
            self.save_cleared_tables(old);
        }
    }

    /// Like [`Self::clear_and_keep`], for every database except the system database. Leaves the
    /// last cleared database selected.
    pub fn clear_all(&mut self) {
        while let Some(database) =
            self.tables.first_database_from(0).filter(|next| *next != Database::SYSTEM)
        {
            self.select(database);
            self.clear_and_keep();
        }
    }

    /// Takes the tables cleared in this execution, one per clear, to be freed lazily. Also discards
    /// the undo log that holds them.
    pub fn take_cleared(&mut self) -> Vec<Tables> {
        self.undo.take().map(|log| log.cleared_tables).unwrap_or_default()
    }

    /// Visits live entries in hash order, starting at hash `from`, until `visit` returns false or
    /// about `entries_max` entries, including expired ones, were examined. Entries with equal
    /// hashes are always visited together. Returns the hash to resume from; `None` at the end.
    pub fn walk(
        &self,
        from: u64,
        entries_max: usize,
        mut visit: impl FnMut(Entry<'_>) -> bool,
    ) -> Option<u64> {
        let (mut examined, mut keep_going) = (0, true);
        self.tables.selected.walk_in_steps(&self.hasher, from, |hash, entry| {
            examined += 1;
            if !self.tables.selected.has_expired(hash, &entry, self.now) {
                keep_going &= visit(entry);
            }
            keep_going && examined < entries_max
        })
    }
}
