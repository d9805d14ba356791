//! A change as watchers hear it. Its records name the keys, and the entries say what is left of
//! each: so nobody sees a patch, or the middle of a transaction.

use std::collections::BTreeSet;

use piccolo_schema::database::Database;
use piccolo_schema::watch::{Edit, EditKind, Stored, TOLD_VALUE_BYTES_MAX};

use crate::store::{KeyHasher, Tables, record};

/// What `records` have left in `tables`, unless that takes more than `room` bytes.
pub(super) fn of(
    mut records: &[u8],
    tables: &Tables,
    hasher: KeyHasher,
    mut room: usize,
) -> Option<Vec<Edit>> {
    let (mut edits, mut seen) = (Vec::with_capacity(1), BTreeSet::new());
    while let Some((database, record)) = record::take_next(&mut records).ok()? {
        let (key, is_alone) = (record.key(), edits.is_empty() && records.is_empty());
        if is_alone || seen.insert((database, key)) {
            let kind = key.map_or(EditKind::Clear, |key| left_of(tables, hasher, database, key));
            let edit = Edit { database, key: key.unwrap_or_default().to_vec(), kind };
            room = room.checked_sub(edit.bytes())?;
            edits.push(edit);
        }
    }
    edits.shrink_to_fit();
    Some(edits)
}

fn left_of(tables: &Tables, hasher: KeyHasher, database: Database, key: &[u8]) -> EditKind {
    let table = tables.iter().find(|(of, _)| *of == database);
    let entry = table.and_then(|(_, table)| table.get(hasher.hash(key), key));
    entry.map_or(EditKind::Delete, |entry| {
        EditKind::Put(Stored {
            value: (entry.value.len() <= TOLD_VALUE_BYTES_MAX).then(|| entry.value.to_vec()),
            value_bytes: entry.value.len(),
            meta: entry.meta.to_vec(),
            expires_at_ms: entry.expires.map(|at| at.0),
        })
    })
}
