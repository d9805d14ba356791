//! WATCH at the leader of a slot: a token for the state of a key, which EXEC presents.
//!
//! The token of an existing key is its version, which holds across a failover. Absent keys and
//! streams also need a [record](crate::watches), which every modification drops. A simple
//! SET drops none: the key then has a version that differs from all earlier tokens, until its
//! deletion drops the record.

use super::{Key, Keyspace};
use crate::collection::{CollectionError, CollectionType, Editor, Kind};

/// Set in the token of an absent key, whose other bits are the slot's next version. Without this
/// bit the token could equal the version that the key gets next.
const ABSENT_KEY_FLAG: u64 = 1 << 63;

impl Keyspace<'_> {
    /// Returns a token that [`Self::is_unmodified`] accepts until `key` is modified. Until then
    /// further calls return the same token. Registers a watch record if the key is absent or a
    /// stream.
    pub fn watch(&mut self, key: Key<'_>) -> u64 {
        let (token, needs_record) = self.watch_token_and_needs_record(key);
        if !needs_record {
            return token;
        }
        let key = (self.database(), key.hash);
        self.tables.watches.get_or_insert_default().register(self.version.term, key, token)
    }

    /// Whether `key` is known to be unmodified since [`Self::watch`] returned `token`.
    pub fn is_unmodified(&mut self, key: Key<'_>, token: u64) -> bool {
        let (current, needs_record) = self.watch_token_and_needs_record(key);
        // A stream that expires in a tentative execution keeps its record.
        let is_same_state = (current ^ token) & ABSENT_KEY_FLAG == 0;
        let watches = self.tables.watches.as_ref().filter(|_| needs_record && is_same_state);
        let recorded = |key| watches?.token(self.version.term, key);
        current == token || recorded((self.database(), key.hash)) == Some(token)
    }

    /// As [`Self::alter`], for an edit that WATCH does not count, unless it creates the key.
    ///
    /// # Errors
    ///
    /// As [`Self::alter`].
    pub fn edit_unwatched<R>(
        &mut self,
        key: Key<'_>,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, CollectionError> {
        if self.tables.watches.is_none() {
            return self.alter(key, kind, edit);
        }
        self.expire(key);
        if self.tables.selected.get(key.hash, key.bytes).is_none() {
            return self.alter(key, kind, edit);
        }
        let watches = self.tables.watches.take();
        let result = self.alter(key, kind, edit);
        self.tables.watches = watches;
        result
    }

    /// Drops the watch record of the key with this hash, if any. Call when the key was deleted, or
    /// its expiry or collection was modified.
    #[inline]
    pub(super) fn invalidate_watch(&mut self, hash: u64) {
        let database = self.database();
        if let Some(watches) = self.tables.watches.as_mut().filter(|it| !it.ignores_writes) {
            watches.invalidate((database, hash));
        }
    }

    /// Drops the watch records of the selected database's existing keys. Call before all its keys
    /// are deleted, which does not modify the absent ones.
    pub(super) fn invalidate_watches_of_existing_keys(&mut self) {
        let (database, table, hasher) = (self.database(), &self.tables.selected, &self.hasher);
        let Some(watches) = self.tables.watches.as_mut().filter(|it| !it.ignores_writes) else {
            return;
        };
        watches.invalidate_if(database, |hash| {
            let mut exists = false;
            table.walk(hasher, hash, |found, _| {
                exists |= found == hash;
                false
            });
            exists
        });
    }

    /// The token that `key` gets without a record, and whether it needs a record: if it is absent
    /// or a stream. Looks the key up as `get` does.
    fn watch_token_and_needs_record(&mut self, key: Key<'_>) -> (u64, bool) {
        let absent = (ABSENT_KEY_FLAG | self.version.packed(), true);
        let entry = self.get(key);
        entry.map_or(absent, |entry| {
            (entry.version.packed(), entry.collection_type() == Some(CollectionType::Stream))
        })
    }
}
