//! Converts a change into edits for watchers. The records supply the keys, and the table supplies
//! their final values, so a watcher never sees a patch or the middle of a transaction.

use std::collections::BTreeSet;

use piccolo_schema::database::Database;
use piccolo_schema::watch::reply::{Edit, EditKind};
use piccolo_schema::watch::{Stored, TOLD_VALUE_BYTES_MAX};
use piccolo_store::records::Record;
use piccolo_store::{KeyHasher, Tables, records};

/// An edit without a value for each key in `records`; `None` if the edits exceed `capacity` bytes
/// or the records cannot be decoded.
pub(super) fn key_edits_from_records(mut records: &[u8], mut capacity: usize) -> Option<Vec<Edit>> {
    let (mut edits, mut seen) = (Vec::with_capacity(1), BTreeSet::new());
    while let Some((database, record)) = records::take_next(&mut records).ok()? {
        let is_only_record = edits.is_empty() && records.is_empty();
        for (database, key) in keys_changed_by_record(database, &record) {
            if is_only_record || seen.insert((database, key)) {
                let kind = if key.is_some() { EditKind::Untold } else { EditKind::Clear };
                let edit = Edit { database, key: key.unwrap_or_default().to_vec(), kind };
                capacity = capacity.checked_sub(edit.bytes())?;
                edits.push(edit);
            }
        }
    }
    edits.shrink_to_fit();
    Some(edits)
}

/// Fills in the values of the edits from [`key_edits_from_records`]. If the result exceeds
/// `capacity` bytes, only the databases are kept.
pub(super) fn fill_values(
    edits: &mut Vec<Edit>,
    tables: &Tables,
    hasher: KeyHasher,
    capacity: usize,
) {
    let left = edits.iter_mut().try_fold(capacity, |capacity, edit| {
        if edit.kind == EditKind::Untold {
            edit.kind = current_state_of(tables, hasher, edit.database, &edit.key);
        }
        capacity.checked_sub(edit.bytes())
    });
    if left.is_none() {
        *edits = database_edits(edits.iter().map(|edit| edit.database).collect());
    }
}

/// Edits that name only the databases of `records`, so that watchers of other databases need no
/// reset.
pub(super) fn database_edits_from_records(mut records: &[u8]) -> Option<Vec<Edit>> {
    let mut databases = BTreeSet::new();
    while let Some((database, record)) = records::take_next(&mut records).ok()? {
        databases.extend(keys_changed_by_record(database, &record).map(|(database, _)| database));
    }
    Some(database_edits(databases))
}

/// The keys that a record changes; `None` means every key of the database.
fn keys_changed_by_record<'a>(
    database: Database,
    record: &Record<'a>,
) -> impl Iterator<Item = (Database, Option<&'a [u8]>)> {
    let target = match record {
        Record::Rename(rename) => Some((rename.database, Some(rename.target))),
        _ => None,
    };
    std::iter::once((database, record.key())).chain(target)
}

/// One edit for each database, which says that any of its keys may have changed.
fn database_edits(databases: BTreeSet<Database>) -> Vec<Edit> {
    let edit = |database| Edit { database, key: Vec::new(), kind: EditKind::Untold };
    databases.into_iter().map(edit).collect()
}

/// The edit for a key as it is now: a delete if it is absent, else a put. A put omits a long value
/// and the elements of a collection.
fn current_state_of(
    tables: &Tables,
    hasher: KeyHasher,
    database: Database,
    key: &[u8],
) -> EditKind {
    let table = tables.iter().find(|(of, _)| *of == database);
    let entry = table.and_then(|(_, table)| table.get(hasher.hash(key), key));
    entry.map_or(EditKind::Delete, |entry| {
        let expires_at_ms = entry.expires.map(|at| at.0);
        if let Some(kind) = entry.collection_type() {
            return EditKind::of_collection(kind, expires_at_ms);
        }
        EditKind::Put(Stored {
            collection: None,
            value: (entry.value.len() <= TOLD_VALUE_BYTES_MAX).then(|| entry.value.to_vec()),
            value_bytes: entry.value.len(),
            meta: entry.meta.to_vec(),
            expires_at_ms,
        })
    })
}
