//! Applies change records to a slot's tables, on a follower or during WAL replay.

mod staged;

use bytes::Bytes;
use piccolo_schema::database::Database;
use piccolo_schema::lender::Lender;

use super::collection::{Editor, OwnedCollection};
use super::records::{self, Alter, Patch, Record, Rename};
use super::{KeyHasher, LONG_VALUE_BYTES_MIN, SlotTable, Tables};
pub use staged::StagedChange;

/// Applies records to a slot. Cleared tables are added to `cleared`, to be freed lazily. A value
/// that makes up nearly all of the buffer is not copied. Returns whether any record is a rename.
///
/// # Errors
///
/// A record is malformed or does not match the table. The records before it remain applied.
pub fn apply(
    table: &mut Tables,
    hasher: KeyHasher,
    all: &Bytes,
    cleared: &mut Vec<Tables>,
) -> Result<bool, records::NotARecord> {
    let mut lender = Lender::default();
    if all.len() >= LONG_VALUE_BYTES_MIN {
        lender.open(all.clone());
    }
    let (mut records, mut has_rename) = (&all[..], false);
    while let Some((database, record)) = records::take_next(&mut records)? {
        has_rename |= matches!(record, Record::Rename(_));
        cleared.extend(apply_one(table, hasher, database, &record, &lender)?);
    }
    Ok(has_rename)
}

/// Applies one record. Its value is shared, not copied, if `lender` has its buffer. Returns the old
/// table if the record clears it. Leaves `database` selected, or the target's database after a
/// rename.
///
/// # Errors
///
/// The record does not fit the entry that it changes.
#[inline]
pub fn apply_one(
    tables: &mut Tables,
    hasher: KeyHasher,
    database: Database,
    record: &Record<'_>,
    lender: &Lender,
) -> Result<Option<Tables>, records::NotARecord> {
    let table = tables.select(database);
    match record {
        Record::Put(entry) => {
            let hash = hasher.hash(entry.key);
            match lender.lend(entry.value) {
                Some(value) => table.put_shared(hash, entry, value),
                None => table.put(hash, entry),
            };
        }
        Record::Patch(patch) => apply_partial_write(table, hasher, patch)?,
        Record::Alter(alter) => apply_collection_edit(tables, hasher, alter)?,
        Record::Rename(rename) => apply_rename(tables, hasher, rename)?,
        Record::Delete(key) => {
            table.remove(hasher.hash(key), key);
        }
        Record::Clear => return Ok(Some(tables.take_selected())),
    }
    Ok(None)
}

/// Replays the operations on the key's collection, or on a new one if the key is absent. Fails if
/// the key holds another type, or at a malformed operation; those before it remain applied.
fn apply_collection_edit(
    tables: &mut Tables,
    hasher: KeyHasher,
    alter: &Alter<'_>,
) -> Result<(), records::NotARecord> {
    let Alter { key, kind, operations, expires, version } = *alter;
    let hash = hasher.hash(key);
    if tables.selected.get(hash, key).is_some_and(|entry| entry.collection_type() != Some(kind)) {
        return Err(records::NotARecord);
    }
    let mut collection = tables
        .selected
        .take_collection_to_edit(hash, key)
        .unwrap_or_else(|| OwnedCollection::of_type(kind));
    let read = Editor::new(&mut collection, &hasher, None).replay(operations);
    tables.put_collection(hash, key, collection, expires, version);
    read.ok_or(records::NotARecord)
}

/// Moves the value, replacing the target's, and leaves the target's database selected. Fails if the
/// source is absent.
#[cold]
fn apply_rename(
    tables: &mut Tables,
    hasher: KeyHasher,
    rename: &Rename<'_>,
) -> Result<(), records::NotARecord> {
    let Rename { key, database, target, expires, version } = *rename;
    let (hash, target_hash) = (hasher.hash(key), hasher.hash(target));
    if let Some(collection) = tables.selected.take_collection(hash, key) {
        tables.selected.remove(hash, key);
        tables.select(database).remove(target_hash, target);
        tables.put_collection(target_hash, target, collection, expires, version);
    } else {
        let string = tables.selected.share_string(hash, key).ok_or(records::NotARecord)?;
        tables.selected.remove(hash, key);
        tables.select(database).put_string(target_hash, target, string, expires, version);
    }
    Ok(())
}

/// Applies a patch to a string, which must be the same as the leader's was. A patch without bytes
/// sets only expiry and version, of any type. Fails if there is no such entry.
fn apply_partial_write(
    table: &mut SlotTable,
    hasher: KeyHasher,
    patch: &Patch<'_>,
) -> Result<(), records::NotARecord> {
    let Patch { key, bytes, expires, version, .. } = *patch;
    let hash = hasher.hash(key);
    if bytes.is_empty() {
        return table
            .set_expires(hash, key, expires, version)
            .then_some(())
            .ok_or(records::NotARecord);
    }
    table.get(hash, key).filter(|entry| !entry.is_collection).ok_or(records::NotARecord)?;
    table.patch(hash, patch);
    Ok(())
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{ClusterId, Term, Version};
    use piccolo_schema::time::UnixMillis;
    use proptest::prelude::*;

    use super::*;
    use crate::Entry;
    use crate::keyspace::{Changes, Key, Keyspace};

    fn change(keyspace: &mut Keyspace<'_>, key: Key<'_>, action: u8, size: usize, expires: bool) {
        let expires = expires.then_some(UnixMillis(size as u64 + 9_000_000));
        let old_bytes = keyspace.get(key).map_or(0, |entry| entry.value.len());
        match action {
            0 => keyspace.put_meta(key, &vec![action; size], b"meta", expires),
            1 => drop(keyspace.remove(key)),
            2 => drop(keyspace.set_expires(key, expires)),
            3 if size == 7 => keyspace.clear_and_keep(),
            _ => keyspace.patch(key, size.min(old_bytes + 40), &[action; 5]),
        }
    }

    #[test]
    fn a_long_string_is_patched_in_place_unless_a_reply_holds_it() {
        let (mut tables, hasher) = (Tables::new(), KeyHasher::new(ClusterId(7)));
        let mut keyspace = Keyspace::new(&mut tables, hasher, UnixMillis(0), Version::ZERO, None);
        let key = keyspace.key(b"k");
        keyspace.patch(key, LONG_VALUE_BYTES_MIN, b"end");
        let address = keyspace.long_value(key).unwrap().as_ptr();
        keyspace.patch(key, 0, b"a");
        let reply_value = keyspace.long_value(key).unwrap().clone();
        keyspace.patch(key, 1, b"b");
        assert_eq!((reply_value.as_ptr(), &reply_value[..2]), (address, &b"a\0"[..]));
        assert_eq!(&keyspace.long_value(key).unwrap()[..2], b"ab");
    }

    proptest! {
        #[test]
        fn a_follower_equals_its_leader(
            steps in prop::collection::vec((0..4_u8, 0..6_u8, 0..600_usize, any::<bool>()), 1..60),
        ) {
            let hasher = KeyHasher::new(ClusterId(7));
            let (mut leader, mut follower) = (Tables::new(), Tables::new());
            let mut cleared = Vec::new();
            for (seq, (name, action, size, expires)) in steps.into_iter().enumerate() {
                let mut changes = Changes::default();
                let version = Version { term: Term(1), seq: seq as u64 + 1 };
                let now = UnixMillis(1_000_000);
                leader.select(Database::of_node(size as u8 % 3).unwrap());
                let mut keyspace =
                    Keyspace::new(&mut leader, hasher, now, version, Some(&mut changes));
                let name = [b'k', name];
                let key = keyspace.key(&name);
                change(&mut keyspace, key, action, size, expires);
                prop_assert!(changes.records.len() < 700);
                let taken = apply(&mut follower, hasher, &changes.records.into(), &mut cleared);
                prop_assert_eq!(taken, Ok(false));
                prop_assert_eq!(leader.digest(&hasher), follower.digest(&hasher));
            }
        }
    }

    /// Copying the value would cost as much as receiving it.
    #[test]
    fn a_long_value_is_not_copied_out_of_its_records() {
        let hasher = KeyHasher::new(ClusterId(7));
        let (mut table, mut records) = (Tables::new(), Vec::new());
        let value = &vec![b'x'; LONG_VALUE_BYTES_MIN][..];
        let entry = Entry::new(b"k", value, Version::ZERO);
        Record::Put(entry).write(&mut records);
        let records = Bytes::from(records);
        apply(&mut table, hasher, &records, &mut Vec::new()).unwrap();
        let held = table.selected.long_value(hasher.hash(b"k"), b"k").unwrap();
        assert!(held[..] == *value && records.as_ptr_range().contains(&held.as_ptr()));
    }

    /// There may be millions of entries.
    #[test]
    fn an_emptied_table_is_kept_to_be_dropped_in_steps() {
        let hasher = KeyHasher::new(ClusterId(7));
        let (mut table, mut cleared, mut records) = (Tables::new(), Vec::new(), Vec::new());
        table.selected.put_value(hasher.hash(b"k"), b"k", b"v", None, Version::ZERO);
        Record::Clear.write(&mut records);
        apply(&mut table, hasher, &records.into(), &mut cleared).unwrap();
        assert_eq!((table.len(), cleared.len(), cleared[0].len()), (0, 1, 1));
    }
}
