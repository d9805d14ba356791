//! The undo log, which rolls back an execution whose script was aborted.
//!
//! Replicas, the WAL and watchers see a change only when its execution is over, so an undo is
//! local: the tables are restored, and the records are dropped.
//!
//! A key is in one of three states. It is *untouched* while its entry has an older version than the
//! execution. The first write either saves the whole entry, after which the key is *saved* and
//! further writes need no step; or, for a long string or a large collection, it *opens* a step that
//! collects what each partial write overwrites.

mod restore;

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::long_value::LongValue;
use piccolo_schema::time::UnixMillis;

use super::{Key, Keyspace};
use crate::collection::{Collection, InverseOperations, OwnedCollection};
use crate::{Entry, LONG_VALUE_BYTES_MIN, Policy, Tables};

/// A partial write to a string of up to this size saves the whole string.
const WHOLE_COPY_BYTES_MAX: usize = 256;
/// The capacity that each buffer keeps between executions.
const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The old values that an execution has overwritten or removed, and not yet freed.
#[derive(Debug, Default)]
pub struct UndoLog {
    /// The cleared tables. They are kept even when not recording, to be freed lazily.
    pub(super) cleared_tables: Vec<Tables>,
    /// The real eviction policy while writes are recorded; otherwise `None`.
    real_policy: Option<Policy>,
    /// What each write has replaced, oldest first; a rollback applies them in reverse.
    steps: Vec<UndoStep>,
    /// Keys, metadata and short strings of the steps.
    arena: Vec<u8>,
    /// Bytes that the steps own outside of the arena.
    bytes_outside_arena: usize,
    /// For each open step, by database, hash and index: the original size of its entry.
    original_bytes_by_open_step: BTreeMap<(Database, u64, usize), usize>,
    /// A large collection was taken from its key, and must be the next collection that is stored.
    awaits_move_target: bool,
}

/// The state of one key before a write.
#[derive(Debug)]
struct UndoStep {
    database: Database,
    hash: u64,
    /// Where the key's bytes are in the arena of the undo log.
    key: Range<usize>,
    expires: Option<UnixMillis>,
    version: Version,
    old_value: OldValue,
}

/// What a key held before a write, in the form needed to undo the write.
#[derive(Debug)]
enum OldValue {
    /// The key did not exist.
    Absent,
    /// A short string, copied whole: its metadata and its value follow the key in the arena.
    String { meta_bytes: usize, value_bytes: usize },
    /// A long string, shared instead of copied. Its metadata follows the key in the arena.
    Long { meta_bytes: usize, value: Box<LongValue> },
    /// The whole old collection: a copy if it is small, else moved out of its entry.
    Collection(OwnedCollection),
    /// A string of this length, with the bytes that were overwritten at each offset.
    Patched { len: usize, parts: Vec<(usize, Box<[u8]>)> },
    /// A large collection that was edited in place, with the operations that undo the edits.
    Edited(Box<InverseOperations>),
    /// The large collection that was moved to the key of the next [`Self::MovedHere`].
    MovedAway,
    /// The key has received the large collection of the last [`Self::MovedAway`].
    MovedHere,
    /// All keys of the database: the last of the cleared tables.
    Cleared,
}

impl UndoLog {
    /// Appends a step with the expiry and version of `entry`, and copies the key into the arena.
    fn push(
        &mut self,
        database: Database,
        key: Key<'_>,
        entry: Option<Entry<'_>>,
        old_value: OldValue,
    ) {
        let start = self.arena.len();
        self.arena.extend_from_slice(key.bytes);
        let (expires, version) = entry.map_or((None, Version::ZERO), |it| (it.expires, it.version));
        let (hash, key) = (key.hash, start..self.arena.len());
        self.steps.push(UndoStep { database, hash, key, expires, version, old_value });
    }

    /// The index of the key's open step.
    #[inline]
    fn find_open_step(&self, database: Database, key: Key<'_>) -> Option<usize> {
        if self.original_bytes_by_open_step.is_empty() {
            return None;
        }
        let same_hash = self
            .original_bytes_by_open_step
            .range((database, key.hash, 0)..(database, key.hash, usize::MAX));
        let mut indices = same_hash.map(|(&(.., index), _)| index);
        indices.find(|index| self.arena[self.steps[*index].key.clone()] == *key.bytes)
    }

    /// Closes an open step. The undo log keeps its value, now of size `bytes`, and counts its
    /// growth.
    fn close_step(&mut self, index: usize, bytes: usize) {
        let UndoStep { database, hash, .. } = self.steps[index];
        let before =
            self.original_bytes_by_open_step.remove(&(database, hash, index)).unwrap_or(bytes);
        self.bytes_outside_arena += bytes.saturating_sub(before);
    }

    /// The inverse operations that the editor records for the step at `index`.
    pub(super) fn inverse_operations_mut(
        &mut self,
        index: usize,
    ) -> Option<&mut InverseOperations> {
        let OldValue::Edited(inverse) = &mut self.steps[index].old_value else { return None };
        Some(inverse)
    }

    /// Drops all steps and stops recording. Keeps `cleared_tables`.
    fn reset(&mut self) {
        self.steps.clear();
        self.steps.shrink_to(BUFFER_BYTES_KEPT / size_of::<UndoStep>());
        self.arena.clear();
        self.arena.shrink_to(BUFFER_BYTES_KEPT);
        if !self.original_bytes_by_open_step.is_empty() {
            self.original_bytes_by_open_step.clear();
        }
        (self.real_policy, self.bytes_outside_arena, self.awaits_move_target) = (None, 0, false);
    }
}

/// The undo log, if it is recording.
#[inline]
#[expect(clippy::ref_option, reason = "it borrows one field of the keyspace")]
fn log_if_recording(log: &Option<Box<UndoLog>>) -> Option<&UndoLog> {
    log.as_deref().filter(|log| log.real_policy.is_some())
}

#[inline]
fn log_if_recording_mut(log: &mut Option<Box<UndoLog>>) -> Option<&mut UndoLog> {
    log.as_deref_mut().filter(|log| log.real_policy.is_some())
}

impl Keyspace<'_> {
    /// Records all writes from now on. The execution must not have changed anything yet. `spare` is
    /// an allocation returned by an earlier [`Self::end_undo_log`].
    pub fn begin_undo_log(&mut self, spare: Option<Box<UndoLog>>) {
        debug_assert!(!self.dirty && self.undo.is_none());
        // Every write tests the policy anyway. A use-counting policy sends it down the slow path to
        // the undo log, so the fast path of SET needs no extra branch.
        let policy = std::mem::replace(&mut self.policy, Policy::AllLru);
        self.undo.insert(spare.unwrap_or_default()).real_policy = Some(policy);
    }

    /// Stops recording, which commits the writes, and restores the real eviction policy. Returns
    /// the emptied undo log for reuse, unless it still holds cleared tables.
    pub fn end_undo_log(&mut self) -> Option<Box<UndoLog>> {
        self.policy = self.policy();
        self.undo.as_mut()?.reset();
        self.undo.take_if(|log| log.cleared_tables.is_empty())
    }

    /// Drops the keyspace. The implicit drop is a call of 17 instructions even without an undo log.
    #[inline]
    pub fn drop_inline(self) {
        if let Some(log) = self.undo {
            drop(log);
        }
    }

    /// Whether writes are recorded.
    pub fn has_undo_log(&self) -> bool {
        log_if_recording(&self.undo).is_some()
    }

    /// Bytes that the undo log has copied. Values that were only moved into it do not count.
    pub fn undo_bytes(&self) -> usize {
        log_if_recording(&self.undo).map_or(0, |log| {
            log.steps.len() * size_of::<UndoStep>() + log.arena.len() + log.bytes_outside_arena
        })
    }

    /// The real eviction policy, even while the undo log has replaced the field `policy`.
    pub fn policy(&self) -> Policy {
        self.undo.as_ref().and_then(|log| log.real_policy).unwrap_or(self.policy)
    }

    /// Saves the entry under `key`, or its absence, if the undo log records. Call before it is
    /// replaced or removed: a large collection is moved into the log, after which its entry must
    /// not be read.
    #[inline]
    pub(super) fn save_for_undo(&mut self, key: Key<'_>) {
        if self.undo.is_some() {
            self.save_entry(key);
        }
    }

    /// Pushes a step that restores the whole entry, or its absence, and closes the key's open step.
    /// Does nothing if the log does not record, or the entry is already saved.
    fn save_entry(&mut self, key: Key<'_>) {
        let Some(log) = log_if_recording_mut(&mut self.undo) else { return };
        let (database, table) = (self.tables.database(), &mut self.tables.selected);
        let Some(entry) = table.get(key.hash, key.bytes) else {
            return log.push(database, key, None, OldValue::Absent);
        };
        match log.find_open_step(database, key) {
            Some(index) => {
                log.close_step(index, table.entry_bytes_of(key.hash, key.bytes).unwrap_or(0));
            }
            None if entry.version == self.version => return,
            None => {}
        }
        let (meta_bytes, value_bytes) = (entry.meta.len(), entry.value.len());
        if entry.is_collection {
            let stamp = Entry { expires: entry.expires, ..Entry::new(b"", b"", entry.version) };
            let Some(collection) = table.take_collection(key.hash, key.bytes) else { return };
            log.bytes_outside_arena += if collection.read().is_large() { 0 } else { value_bytes };
            log.push(database, key, Some(stamp), OldValue::Collection(collection));
        } else if value_bytes >= LONG_VALUE_BYTES_MIN
            && let Some(long) = table.long_value(key.hash, key.bytes)
        {
            let value = Box::new(long.clone());
            log.push(database, key, Some(entry), OldValue::Long { meta_bytes, value });
            log.arena.extend_from_slice(entry.meta);
        } else {
            log.push(database, key, Some(entry), OldValue::String { meta_bytes, value_bytes });
            log.arena.extend_from_slice(entry.meta);
            log.arena.extend_from_slice(entry.value);
        }
    }

    /// Saves this range of a string for undo, before it is overwritten; a short string is saved
    /// whole. Call with an empty range before the expiry of any entry changes.
    pub(super) fn save_range(&mut self, key: Key<'_>, range: Range<usize>) {
        let Some(index) = self.find_or_open_undo_step(key) else { return self.save_for_undo(key) };
        if let Some(log) = &mut self.undo
            && let OldValue::Patched { len, parts } = &mut log.steps[index].old_value
            && range.start < range.end.min(*len)
            && let Some(entry) = self.tables.selected.get(key.hash, key.bytes)
        {
            let old = &entry.value[range.start..range.end.min(*len)];
            log.bytes_outside_arena += size_of::<(usize, Box<[u8]>)>() + old.len();
            parts.push((range.start, old.into()));
        }
    }

    /// The index of the step that collects the partial writes to `key`, which is opened if the key
    /// is untouched. `None` if the key is saved, or is to be saved whole.
    #[inline]
    pub(super) fn find_or_open_undo_step(&mut self, key: Key<'_>) -> Option<usize> {
        let index = log_if_recording(&self.undo)?.find_open_step(self.database(), key);
        index.or_else(|| self.open_new_step(key, false))
    }

    /// Opens a step for partial writes to `key`, and returns its index. `None` if the log does not
    /// record, or the entry is absent, small enough to save whole, or already written by this
    /// execution, which `was_moved` overrides.
    fn open_new_step(&mut self, key: Key<'_>, was_moved: bool) -> Option<usize> {
        let (log, table) = (log_if_recording_mut(&mut self.undo)?, &self.tables.selected);
        let entry = table.get(key.hash, key.bytes)?;
        if entry.version == self.version && !was_moved {
            return None;
        }
        let old = match table.collection(key.hash, key.bytes) {
            Ok(collection) => OldValue::Edited(Box::new(InverseOperations::begin(collection?)?)),
            Err(_) if entry.value.len() <= WHOLE_COPY_BYTES_MAX => return None,
            Err(_) => OldValue::Patched { len: entry.value.len(), parts: Vec::new() },
        };
        let (database, index) = (self.tables.database(), log.steps.len());
        log.original_bytes_by_open_step
            .insert((database, key.hash, index), table.entry_bytes_of(key.hash, key.bytes)?);
        log.push(database, key, Some(entry), old);
        Some(index)
    }

    /// Counts the bytes that an editor has added to the step at `index`, whose size was
    /// `bytes_before`. Closes the step if the collection was emptied.
    pub(super) fn account_for_recorded_edit(
        &mut self,
        index: usize,
        bytes_before: usize,
        edited: Collection<'_>,
    ) {
        let Some(log) = &mut self.undo else { return };
        let Some(inverse) = log.inverse_operations_mut(index) else { return };
        let (bytes, emptied_bytes) = (inverse.bytes(), inverse.cleared_collection_bytes());
        log.bytes_outside_arena += bytes - bytes_before;
        if emptied_bytes.is_some() || edited.is_empty() {
            log.close_step(index, emptied_bytes.unwrap_or(0));
        }
    }

    /// Call before the collection under `key` is taken out, to be stored under another key. Logs
    /// the move of a large collection, and saves a small one whole.
    pub(super) fn save_move_source(&mut self, key: Key<'_>) {
        let Some(index) = self.find_or_open_undo_step(key) else { return self.save_for_undo(key) };
        let Some(log) = &mut self.undo else { return };
        log.close_step(index, 0);
        log.awaits_move_target = true;
        let entry = self.tables.selected.get(key.hash, key.bytes);
        log.push(self.tables.database(), key, entry, OldValue::MovedAway);
    }

    /// Completes a logged move, if one is pending, and opens a step for further edits. Call after a
    /// collection was stored under `key`, which was [saved](Self::save_for_undo) before.
    pub(super) fn save_move_target(&mut self, key: Key<'_>) {
        if let Some(log) = log_if_recording_mut(&mut self.undo)
            && std::mem::take(&mut log.awaits_move_target)
        {
            log.push(self.tables.database(), key, None, OldValue::MovedHere);
            self.open_new_step(key, true);
        }
    }

    /// Keeps the table that the selected database had before it was cleared, even if the log does
    /// not record. If it does, also closes the database's open steps and pushes a `Cleared` step.
    pub(super) fn save_cleared_tables(&mut self, table: Tables) {
        let (database, log) = (self.tables.database(), self.undo.get_or_insert_default());
        log.cleared_tables.push(table);
        if log.real_policy.is_some() {
            log.original_bytes_by_open_step
                .retain(|(step_database, ..), _| *step_database != database);
            log.push(database, Key { bytes: b"", hash: 0 }, None, OldValue::Cleared);
        }
    }
}
