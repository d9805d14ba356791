//! Rollback: applies the steps of an undo log in reverse order.

use super::{OldValue, UndoLog, UndoStep};
use crate::collection::OwnedCollection;
use crate::keyspace::Keyspace;
use crate::records::Patch;
use crate::{Entry, KeyHasher, SlotTable, Tables};

impl Keyspace<'_> {
    /// Rolls back all writes since [`Self::begin_undo_log`], so that the execution changes nothing.
    pub fn undo(&mut self) {
        let Some(log) = self.undo.as_deref_mut() else { return };
        let (selected, mut moving) = (self.tables.database(), None);
        while let Some(step) = log.steps.pop() {
            restore_old_value(step, log, self.tables, self.hasher, &mut moving);
        }
        self.tables.select(selected);
        if let Some(changes) = &mut self.changes {
            changes.clear();
            changes.events.take();
        }
        (self.dirty, self.expired_counts) = (false, 0);
    }
}

/// Undoes one step, and leaves its database selected. `moving` carries a large collection back from
/// the target of a move to its source.
fn restore_old_value(
    step: UndoStep,
    log: &mut UndoLog,
    tables: &mut Tables,
    hasher: KeyHasher,
    moving: &mut Option<OwnedCollection>,
) {
    let UndoStep { database, hash, key, expires, version, old_value } = step;
    let (key, after_key) = log.arena[key.start..].split_at(key.len());
    let entry = Entry { expires, ..Entry::new(key, b"", version) };
    let table = tables.select(database);
    match old_value {
        OldValue::Absent => _ = table.remove(hash, key),
        OldValue::String { meta_bytes, value_bytes } => {
            let (meta, value) = after_key[..meta_bytes + value_bytes].split_at(meta_bytes);
            table.put(hash, &Entry { value, meta, ..entry });
        }
        OldValue::Long { meta_bytes, value } => {
            let entry = Entry { meta: &after_key[..meta_bytes], ..entry };
            table.put_shared(hash, &entry, (*value).into());
        }
        OldValue::Patched { len, parts } => restore_patched(table, hash, &entry, len, &parts),
        OldValue::Collection(collection) => {
            table.put_collection(hash, key, collection, expires, version);
        }
        OldValue::Edited(inverse) => {
            let collection = inverse.apply(table.take_collection(hash, key), hasher);
            table.put_collection(hash, key, collection, expires, version);
        }
        OldValue::MovedHere => {
            *moving = table.take_collection(hash, key);
            table.remove(hash, key);
        }
        OldValue::MovedAway => {
            let collection =
                moving.take().expect("the step undone just before took the moved collection");
            table.put_collection(hash, key, collection, expires, version);
        }
        OldValue::Cleared => {
            *table =
                log.cleared_tables.pop().expect("every `Cleared` step has saved tables").selected;
        }
    }
}

/// Restores a string's expiry and version, truncates it to `len`, and writes back the overwritten
/// `parts`, the latest first.
fn restore_patched(
    table: &mut SlotTable,
    hash: u64,
    &Entry { key, expires, version, .. }: &Entry<'_>,
    len: usize,
    parts: &[(usize, Box<[u8]>)],
) {
    table.set_expires(hash, key, expires, version);
    if !table.try_truncate_string(hash, key, len)
        && let Some(grown) = table.get(hash, key).filter(|entry| entry.value.len() > len)
    {
        let value = grown.value[..len].to_vec();
        table.put_value(hash, key, &value, expires, version);
    }
    for (offset, bytes) in parts.iter().rev() {
        table.patch(hash, &Patch { key, offset: *offset, bytes, expires, version });
    }
}
