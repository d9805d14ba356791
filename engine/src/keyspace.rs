//! One slot as a command sees it: entries that live, and changes that get numbered and kept for
//! those who follow.

mod bulk;
mod changes;
mod collections;
mod rename;
mod undo;
mod watch;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use crate::lender::Lender;
use crate::long::Long;
use crate::store::record::{Patch, Record};
use crate::store::{Entry, HELD_BYTES_MIN, KeyHasher, Policy, Tables};

pub use changes::Changes;
pub(crate) use undo::UndoLog;

/// A key with its hash, computed once per command.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// Up to 64 KiB.
    pub bytes: &'a [u8],
    /// Of the cluster's [`KeyHasher`].
    pub hash: u64,
}

/// Keys that were looked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lookups {
    /// And found.
    pub hits: u64,
    /// And not found.
    pub misses: u64,
}

/// One slot while its leader executes one command, or one unit of several: whatever it changes
/// gets one version.
#[derive(Debug)]
pub struct Keyspace<'a> {
    tables: &'a mut Tables,
    hasher: KeyHasher,
    now: UnixMillis,
    version: Version,
    changes: Option<&'a mut Changes>,
    dirty: bool,
    expired: u32,
    /// How often chance was needed.
    seeds: u32,
    /// Takes the lookups of what runs now.
    lookups: Option<&'a mut Lookups>,
    /// Where `lookups` is put aside while what runs does not only read.
    lookups_paused: Option<&'a mut Lookups>,
    value_bytes_max: usize,
    /// One that counts uses while the undo log records; [`Self::policy`] has the true one.
    policy: Policy,
    takes_collections: bool,
    lender: Option<&'a Lender>,
    /// Nearly always `None`, which costs nothing to drop.
    undo: Option<Box<UndoLog>>,
}

impl<'a> Keyspace<'a> {
    /// Opens a slot for one execution. `version` is what its change will get. `changes` takes the
    /// records if anybody follows or listens.
    pub fn new(
        tables: &'a mut Tables,
        hasher: KeyHasher,
        now: UnixMillis,
        version: Version,
        changes: Option<&'a mut Changes>,
    ) -> Self {
        Self {
            tables,
            hasher,
            now,
            version,
            changes,
            dirty: false,
            expired: 0,
            seeds: 0,
            lookups: None,
            lookups_paused: None,
            value_bytes_max: VALUE_BYTES_MAX,
            policy: Policy::Refuse,
            takes_collections: true,
            lender: None,
            undo: None,
        }
    }

    /// Limits values to so many bytes, [`VALUE_BYTES_MAX`] unless said. What comes in one argument
    /// is limited by the parser; this limits what grows in place.
    #[must_use]
    pub fn with_value_bytes_max(self, value_bytes_max: usize) -> Self {
        Self { value_bytes_max, ..self }
    }

    /// Has uses of entries counted, if `policy` evicts by them.
    #[must_use]
    #[inline]
    pub fn with_policy(self, policy: Policy) -> Self {
        Self { policy, ..self }
    }

    /// Says whether collections may be created; they may unless said.
    #[must_use]
    #[inline]
    pub fn with_collections(self, takes_collections: bool) -> Self {
        Self { takes_collections, ..self }
    }

    /// Has long values taken from where the command lies, not copied.
    #[must_use]
    #[inline]
    pub fn with_lender(self, lender: &'a Lender) -> Self {
        Self { lender: Some(lender), ..self }
    }

    /// Has lookups counted.
    #[must_use]
    #[inline]
    pub fn with_lookups(self, lookups: Option<&'a mut Lookups>) -> Self {
        Self { lookups, ..self }
    }

    /// Says whether what runs from now on only reads: its lookups count, others do not.
    pub fn set_reading(&mut self, reading: bool) {
        let lookups = self.lookups.take().or(self.lookups_paused.take());
        *(if reading { &mut self.lookups } else { &mut self.lookups_paused }) = lookups;
    }

    /// The database that keys are looked for in.
    pub fn database(&self) -> Database {
        self.tables.database()
    }

    /// Has keys looked for in this database from now on.
    #[inline]
    pub fn select(&mut self, database: Database) {
        self.tables.select(database);
    }

    /// Bytes of a value at most.
    pub fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    /// Wall time of this execution.
    pub fn now(&self) -> UnixMillis {
        self.now
    }

    /// The version that anything written now gets.
    pub fn version(&self) -> Version {
        self.version
    }

    /// A key with its hash.
    #[inline]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, hash: self.hasher.hash(bytes) }
    }

    /// Whether anything was changed.
    pub fn dirty(&self) -> bool {
        self.dirty
    }

    /// Number of entries, those included that have ended but were not met since.
    pub fn len(&self) -> usize {
        self.tables.open.len()
    }

    /// Bytes that the live entry under `key` takes from the allocator, as asked for, its place in
    /// the table left out.
    pub fn entry_bytes(&mut self, key: Key<'_>) -> Option<usize> {
        self.expire(key);
        self.tables.open.entry_bytes_of(key.hash, key.bytes)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.tables.open.is_empty()
    }

    /// Entries found expired and deleted.
    pub fn expired(&self) -> u32 {
        self.expired
    }

    /// How often the live entry under `key` was used of late, 3 at most; asking is no use.
    pub fn uses(&mut self, key: Key<'_>) -> Option<u8> {
        self.expire(key);
        self.tables.open.uses(key.hash, key.bytes)
    }

    /// The live entry under `key`, of which a use is counted. One found expired is deleted first,
    /// as a change.
    #[inline]
    pub fn get(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        if self.policy.counts_uses() {
            self.count_use(key);
        }
        self.look(key)
    }

    /// The entry that [`Self::get`] finds, for who asks about it and does not use it.
    #[inline]
    pub fn look(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        self.expire(key);
        let entry = self.tables.open.get(key.hash, key.bytes);
        if let Some(lookups) = &mut self.lookups {
            match entry {
                Some(_) => lookups.hits += 1,
                None => lookups.misses += 1,
            }
        }
        entry
    }

    /// The value of the entry under `key`, which [`Self::get`] has found, if it is long: held, not
    /// copied.
    #[cold]
    pub fn held(&self, key: Key<'_>) -> Option<&Long> {
        self.tables.open.held(key.hash, key.bytes)
    }

    /// Deletes the entry under `key` if it has ended, as a change.
    #[inline]
    pub fn expire(&mut self, key: Key<'_>) {
        if self.tables.open.first_expiry().is_some_and(|at| at <= self.now) {
            self.remove_if_ended(key);
        }
    }

    /// Writes an entry without metadata.
    #[inline]
    pub fn put(&mut self, key: Key<'_>, value: &[u8], expires: Option<UnixMillis>) {
        self.put_meta(key, value, b"", expires);
    }

    /// Writes an entry with metadata of at most 255 bytes.
    ///
    /// # Panics
    ///
    /// If there are more, which is checked where they come in.
    #[inline]
    pub fn put_meta(
        &mut self,
        key: Key<'_>,
        value: &[u8],
        meta: &[u8],
        expires: Option<UnixMillis>,
    ) {
        if self.policy.counts_uses() {
            self.prepare_put(key);
        }
        let entry = Entry {
            key: key.bytes,
            value,
            is_collection: false,
            meta,
            expires,
            version: self.version,
        };
        if value.len() < HELD_BYTES_MIN {
            self.tables.open.put(key.hash, &entry);
        } else {
            self.put_long(key, &entry);
        }
        self.changed(key.hash, &Record::Put(entry));
    }

    /// Not in line with what every node does.
    #[inline(never)]
    fn count_use(&mut self, key: Key<'_>) {
        if self.policy().counts_uses() {
            self.tables.open.count_use(key.hash, key.bytes);
        }
    }

    #[inline(never)]
    fn prepare_put(&mut self, key: Key<'_>) {
        self.count_use(key);
        self.save(key);
    }

    #[cold]
    fn put_long(&mut self, key: Key<'_>, entry: &Entry<'_>) {
        match self.lender.and_then(|lender| lender.lend(entry.value)) {
            Some(value) => self.tables.open.put_shared(key.hash, entry, value),
            None => self.tables.open.put(key.hash, entry),
        };
        // The hand goes far to make room for it, and must not take it for that.
        if self.policy.counts_uses() {
            self.count_use(key);
        }
    }

    /// Writes an entry, with the metadata of the live one under `key` if there is one.
    pub fn put_value(&mut self, key: Key<'_>, value: &[u8], expires: Option<UnixMillis>) {
        self.expire(key);
        self.save(key);
        self.tables.open.put_value(key.hash, key.bytes, value, expires, self.version);
        self.changed_as_stored(key);
    }

    /// Writes `bytes` at `offset` into the live string under `key`, or into an empty one if the key
    /// holds nothing, with zeros in any gap.
    pub fn patch(&mut self, key: Key<'_>, offset: usize, bytes: &[u8]) {
        let old = self.look(key).map(|entry| entry.expires);
        let (expires, version) = (old.flatten(), self.version);
        self.save_range(key, offset..offset + bytes.len());
        self.tables
            .open
            .patch(key.hash, &Patch { key: key.bytes, offset, bytes, expires, version });
        if old.is_some() {
            self.changed_in_part(key, offset..offset + bytes.len());
        } else {
            self.changed_as_stored(key);
        }
    }

    /// Changes only when the live entry under `key` ends. Returns whether there is one.
    pub fn set_expires(&mut self, key: Key<'_>, expires: Option<UnixMillis>) -> bool {
        let there = self.look(key).is_some();
        if there {
            self.save_range(key, 0..0);
            self.tables.open.set_expires(key.hash, key.bytes, expires, self.version);
            self.invalidate_watch(key.hash);
            self.changed_in_part(key, 0..0);
        }
        there
    }

    /// Deletes the live entry under `key`. Returns whether there was one.
    pub fn remove(&mut self, key: Key<'_>) -> bool {
        let there = self.look(key).is_some();
        if there {
            self.remove_stored(key);
        }
        there
    }

    /// Deletes the entry under `key`, as a change even if there is none: the version told for it
    /// is nobody else's then.
    pub fn forget(&mut self, key: Key<'_>) {
        self.remove_stored(key);
    }

    #[inline(never)]
    fn remove_if_ended(&mut self, key: Key<'_>) {
        let entry = self.tables.open.get(key.hash, key.bytes);
        if entry.and_then(|entry| entry.expires).is_some_and(|at| at <= self.now) {
            self.remove_stored(key);
            self.expired += 1;
        }
    }

    fn remove_stored(&mut self, key: Key<'_>) {
        self.save(key);
        self.remove_saved(key);
    }

    /// Removes an entry that the undo log knows already.
    fn remove_saved(&mut self, key: Key<'_>) {
        if self.tables.open.remove(key.hash, key.bytes) {
            self.invalidate_watch(key.hash);
        }
        self.changed(key.hash, &Record::Delete(key.bytes));
    }
}
