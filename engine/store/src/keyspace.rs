//! One slot as a command sees it: lookups with lazy expiry, and writes that get a version and are
//! recorded for replication.

mod bulk;
mod changes;
mod collections;
mod difference;
mod events;
mod expiry;
mod overwrite;
mod rename;
pub mod settings;
mod tentative;
mod undo;
mod watch;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::lender::Lender;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::locator::Locator;
use piccolo_schema::long_value::LongValue;
use piccolo_schema::time::UnixMillis;

use crate::bloom_defaults::BloomDefaults;
use crate::hot_keys::HotKeys;
use crate::records::{Patch, Record};
use crate::seen_times::SeenTimesReader;
use crate::{Entry, KeyHasher, LONG_VALUE_BYTES_MIN, Policy, Tables};
use settings::CommandSettings;

pub use changes::Changes;
pub use difference::Difference;
pub use events::{EventClasses, Events, KeyEvent, Observed};
pub use piccolo_schema::key::Key;
pub use tentative::TentativeChange;
pub use undo::UndoLog;

/// Counts of key lookups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lookups {
    /// Lookups that found the key.
    pub hits: u64,
    /// Lookups that did not find the key.
    pub misses: u64,
}

/// One slot while its leader executes one command or one transaction. All writes of the execution
/// get the same version.
#[derive(Debug)]
pub struct Keyspace<'a> {
    /// The slot's hash tables, one per database, of which one is selected.
    tables: &'a mut Tables,
    hasher: KeyHasher,
    settings: &'a CommandSettings,
    now: UnixMillis,
    /// The version that every write of this execution gets.
    version: Version,
    /// Collects the records of the writes, if anything needs them.
    changes: Option<&'a mut Changes>,
    /// Whether this execution has changed anything.
    dirty: bool,
    /// How many expired keys (low half) and hash fields (high half) this execution has deleted. In
    /// one word, they cost a write one test.
    expired_counts: u64,
    /// The number of random seeds drawn so far.
    seeds_drawn: u32,
    /// Counts the lookups of the current command, if that is read-only.
    lookups: Option<&'a mut Lookups>,
    /// Holds `lookups` while a command runs that is not read-only.
    paused_lookups: Option<&'a mut Lookups>,
    hot_keys: Option<&'a HotKeys>,
    size_limits: SizeLimits,
    /// The eviction policy. While the undo log records, this is a use-counting policy;
    /// [`Self::policy`] has the real one.
    policy: Policy,
    /// Has the command's input buffer, so that long values are shared with it and not copied.
    lender: Option<&'a Lender>,
    /// The undo log. Nearly always `None`.
    undo: Option<Box<UndoLog>>,
}

/// The maximum value size and the free memory. In one word, they cost a command one copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeLimits(u64);

impl SizeLimits {
    /// Both sizes saturate at 4 GiB.
    #[inline]
    pub fn new(value_bytes_max: usize, free_bytes: usize) -> Self {
        let half = |bytes: usize| bytes.min(u32::MAX as usize) as u64;
        Self(half(free_bytes) << 32 | half(value_bytes_max))
    }
}

impl<'a> Keyspace<'a> {
    /// Opens a slot for one execution, whose change will get `version`. `changes` receives the
    /// records, if a follower, the WAL or a listener needs them.
    #[inline]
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
            settings: &settings::DEFAULTS,
            now,
            version,
            changes,
            dirty: false,
            expired_counts: 0,
            seeds_drawn: 0,
            lookups: None,
            paused_lookups: None,
            hot_keys: None,
            size_limits: SizeLimits::new(VALUE_BYTES_MAX, 0),
            policy: Policy::Refuse,
            lender: None,
            undo: None,
        }
    }

    /// Sets the maximum value size, by default [`VALUE_BYTES_MAX`]. The parser limits single
    /// arguments; this limits values that grow in place.
    #[must_use]
    #[inline]
    pub fn with_value_bytes_max(self, value_bytes_max: usize) -> Self {
        Self { size_limits: SizeLimits::new(value_bytes_max, 0), ..self }
    }

    /// The settings for new Bloom filters.
    pub fn bloom_defaults(&self) -> BloomDefaults {
        self.settings.bloom_defaults
    }

    /// The settings with which it was opened.
    #[inline]
    pub fn settings(&self) -> &'a CommandSettings {
        self.settings
    }

    /// The cluster's locator, by which a command checks that a key is in this slot.
    #[inline]
    pub fn locator(&self) -> &'a Locator {
        &self.settings.locator
    }

    /// Sets the eviction policy. Uses of entries are counted if it is LRU or LFU.
    #[must_use]
    #[inline]
    pub fn with_policy(self, policy: Policy) -> Self {
        Self { policy, ..self }
    }

    /// Shares long values with the command's buffer instead of copying them.
    #[must_use]
    #[inline]
    pub fn with_lender(self, lender: &'a Lender) -> Self {
        Self { lender: Some(lender), ..self }
    }

    /// Counts hits and misses in `lookups`.
    #[must_use]
    #[inline]
    pub fn with_lookups(self, lookups: Option<&'a mut Lookups>) -> Self {
        Self { lookups, ..self }
    }

    /// Lets [`Self::recent_accesses`] read the shard's hot keys.
    #[must_use]
    #[inline]
    pub fn with_hot_keys(self, hot_keys: &'a HotKeys) -> Self {
        Self { hot_keys: Some(hot_keys), ..self }
    }

    /// The estimated recent accesses of `key`; 0 unless it is hot.
    pub fn recent_accesses(&self, key: Key<'_>) -> u64 {
        self.hot_keys.map_or(0, |hot_keys| hot_keys.accesses(self.database(), key))
    }

    /// The times at which consumers were seen, but that their streams do not store.
    pub fn seen_times(&self) -> SeenTimesReader<'a> {
        let times = self.hot_keys.map(|it| &it.seen_times);
        SeenTimesReader { times, hasher: self.hasher, database: self.database() }
    }

    /// Sets whether the next commands are read-only. Only their lookups are counted.
    pub fn set_reading(&mut self, reading: bool) {
        let lookups = self.lookups.take().or(self.paused_lookups.take());
        *(if reading { &mut self.lookups } else { &mut self.paused_lookups }) = lookups;
    }

    /// The selected database.
    pub fn database(&self) -> Database {
        self.tables.database()
    }

    /// The counts of hits and misses, if it has any.
    #[inline]
    pub fn lookups_mut(&mut self) -> Option<&mut Lookups> {
        self.lookups.as_deref_mut().or(self.paused_lookups.as_deref_mut())
    }

    /// Selects the database for further lookups and writes.
    #[inline]
    pub fn select(&mut self, database: Database) {
        self.tables.select(database);
    }

    /// The maximum size of a value.
    pub fn value_bytes_max(&self) -> usize {
        self.size_limits.0 as u32 as usize
    }

    /// The memory that was recently free below the node's limit; 0 if unknown.
    pub fn free_bytes(&self) -> usize {
        (self.size_limits.0 >> 32) as usize
    }

    /// Wall time of this execution.
    pub fn now(&self) -> UnixMillis {
        self.now
    }

    /// The version that anything written now gets.
    pub fn version(&self) -> Version {
        self.version
    }

    /// The slot's tables of all databases.
    pub fn tables(&self) -> &Tables {
        self.tables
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

    /// The number of entries, including expired entries that are not yet deleted.
    pub fn len(&self) -> usize {
        self.tables.selected.len()
    }

    /// The bytes requested from the allocator for the live entry under `key`, without its bucket.
    /// Deletes the entry if it has expired.
    pub fn entry_bytes(&mut self, key: Key<'_>) -> Option<usize> {
        self.expire(key);
        self.tables.selected.entry_bytes_of(key.hash, key.bytes)
    }

    /// Whether the selected database has no entries in this slot.
    pub fn is_empty(&self) -> bool {
        self.tables.selected.is_empty()
    }

    /// The recent use count of the live entry under `key`, at most 3. This call is not a use.
    /// Deletes the entry if it has expired.
    pub fn use_count(&mut self, key: Key<'_>) -> Option<u8> {
        self.expire(key);
        self.tables.selected.use_count(key.hash, key.bytes)
    }

    /// Sets the use count of `key` on this replica, to at most 3, if the policy counts uses.
    pub fn set_use_count(&mut self, key: Key<'_>, count: u8) {
        if self.policy.counts_uses() {
            self.tables.selected.set_use_count(key.hash, key.bytes, count);
        }
    }

    /// The live entry under `key`. Counts a use of it. An expired entry is deleted, as a change.
    #[inline]
    pub fn get(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        if self.policy.counts_uses() {
            self.count_use(key);
        }
        self.get_no_touch(key)
    }

    /// Like [`Self::get`], without counting a use for eviction. It still deletes an expired entry,
    /// and counts a hit or miss.
    #[inline]
    pub fn get_no_touch(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        self.expire(key);
        let entry = self.tables.selected.get(key.hash, key.bytes);
        if let Some(lookups) = &mut self.lookups {
            match entry {
                Some(_) => lookups.hits += 1,
                None => lookups.misses += 1,
            }
        }
        entry
    }

    /// The value under `key`, if it is long enough to be shared by reference. Call [`Self::get`]
    /// first.
    #[cold]
    pub fn long_value(&self, key: Key<'_>) -> Option<&LongValue> {
        self.tables.selected.long_value(key.hash, key.bytes)
    }

    /// Deletes the entry under `key` if it has expired, or else expired fields of it, as a change.
    #[inline]
    pub fn expire(&mut self, key: Key<'_>) {
        if self.tables.selected.first_expiry().is_some_and(|at| at <= self.now) {
            self.remove_if_expired(key);
        }
    }

    /// Writes a string, as a change, replacing any value, metadata and expiry of `key`.
    #[inline]
    pub fn put(&mut self, key: Key<'_>, value: &[u8], expires: Option<UnixMillis>) {
        self.put_meta(key, value, b"", expires);
    }

    /// Writes an entry with metadata of at most 255 bytes.
    ///
    /// # Panics
    ///
    /// If the metadata is longer. Its length is validated on input.
    #[inline]
    pub fn put_meta(
        &mut self,
        key: Key<'_>,
        value: &[u8],
        meta: &[u8],
        expires: Option<UnixMillis>,
    ) {
        if self.policy.counts_uses() {
            self.count_use_and_save_for_undo(key);
        }
        let entry = Entry {
            key: key.bytes,
            value,
            is_collection: false,
            meta,
            expires,
            version: self.version,
        };
        if value.len() < LONG_VALUE_BYTES_MIN {
            self.tables.selected.put(key.hash, &entry);
        } else {
            self.put_long_value(key, &entry);
        }
        self.record_change(key.hash, &Record::Put(entry));
    }

    /// Counts a use of the entry, if the real policy needs it. Not inlined, to keep it out of
    /// the fast path of nodes that do not evict.
    #[inline(never)]
    fn count_use(&mut self, key: Key<'_>) {
        let (policy, is_read) = (self.policy(), self.lookups.is_some());
        if policy.counts_uses() && (!is_read || policy.counts_reads()) {
            self.tables.selected.count_use(key.hash, key.bytes);
        }
    }

    #[inline(never)]
    fn count_use_and_save_for_undo(&mut self, key: Key<'_>) {
        self.count_use(key);
        self.save_for_undo(key);
    }

    /// Stores a long string, shared with the lender's buffer if possible, and counts a use of it.
    /// The caller records the change.
    #[cold]
    fn put_long_value(&mut self, key: Key<'_>, entry: &Entry<'_>) {
        match self.lender.and_then(|lender| lender.lend(entry.value)) {
            Some(value) => self.tables.selected.put_shared(key.hash, entry, value),
            None => self.tables.selected.put(key.hash, entry),
        };
        // Making room for a long value moves the clock hand far, which must not evict that value.
        if self.policy.counts_uses() {
            self.count_use(key);
        }
    }

    /// Writes an entry, keeping the metadata of the live entry under `key` if there is one.
    pub fn put_value(&mut self, key: Key<'_>, value: &[u8], expires: Option<UnixMillis>) {
        self.expire(key);
        self.save_for_undo(key);
        self.tables.selected.put_value(key.hash, key.bytes, value, expires, self.version);
        self.record_stored_entry(key);
    }

    /// Writes `bytes` at `offset` of the live string under `key`, or of an empty string if the key
    /// is absent. Any gap is filled with zeros. Keeps the expiry.
    pub fn patch(&mut self, key: Key<'_>, offset: usize, bytes: &[u8]) {
        let old = self.get_no_touch(key).map(|entry| entry.expires);
        let (expires, version) = (old.flatten(), self.version);
        self.save_range(key, offset..offset + bytes.len());
        self.tables
            .selected
            .patch(key.hash, &Patch { key: key.bytes, offset, bytes, expires, version });
        if old.is_some() {
            self.record_partial_change(key, offset..offset + bytes.len());
        } else {
            self.record_stored_entry(key);
        }
    }

    /// Sets the expiry of the live entry under `key`, as a change that gives it a new version and
    /// invalidates watches. Returns whether the entry exists.
    pub fn set_expires(&mut self, key: Key<'_>, expires: Option<UnixMillis>) -> bool {
        let exists = self.get_no_touch(key).is_some();
        if exists {
            self.save_range(key, 0..0);
            self.tables.selected.set_expires(key.hash, key.bytes, expires, self.version);
            self.invalidate_watch(key.hash);
            self.record_partial_change(key, 0..0);
        }
        exists
    }

    /// Deletes the live entry under `key`. Returns whether there was one.
    pub fn remove(&mut self, key: Key<'_>) -> bool {
        let exists = self.get_no_touch(key).is_some();
        if exists {
            self.remove_stored(key);
        }
        exists
    }

    /// Deletes the entry under `key`, as a change even if it is absent, so that the version in the
    /// reply is not given to another change.
    pub fn force_remove(&mut self, key: Key<'_>) {
        self.remove_stored(key);
    }

    /// Saves the entry for undo and deletes it, without checking its expiry. Records a deletion
    /// even if the key is absent.
    fn remove_stored(&mut self, key: Key<'_>) {
        self.save_for_undo(key);
        self.remove_without_undo(key);
    }

    /// Removes an entry that is already saved in the undo log, and invalidates its watches. Records
    /// a deletion even if the key is absent.
    fn remove_without_undo(&mut self, key: Key<'_>) {
        if self.tables.selected.remove(key.hash, key.bytes) {
            self.invalidate_watch(key.hash);
        }
        self.record_change(key.hash, &Record::Delete(key.bytes));
    }
}
