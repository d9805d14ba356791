//! The writes of one attempt in one slot. The slot's tables never hold them before the commit.
//!
//! A command has to see the attempt's earlier writes to its keys, so it runs on copy-on-write
//! copies of these keys. Where no copy is possible or cheap, it runs in the slot's tables, after
//! the records that it depends on are applied again.

mod copies;
mod gaps;
mod listing;
mod patches;
mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use piccolo_command::cross_slot::keys_read_by_sort;
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records::{Record, Rename};
use piccolo_store::{KeyHasher, LONG_VALUE_BYTES_MIN, Tables, records};

use crate::shard::protocol::spans_in;
use crate::shard::protocol::step::Commands;
pub(super) use copies::Copies;
pub(super) use listing::MergedKeys;
use patches::Patches;
pub(super) use reads::Reads;

/// The records of deleted keys are dropped if they have this size, and this share of all records,
/// which have to be indexed again.
const SUPERSEDED_BYTES_MIN: usize = 64 << 10;
const SUPERSEDED_SHARE_DIVISOR: usize = 16;

/// A whole slot is copied once applying records again has cost more than the copy, and this much.
const SLOT_COPY_BYTES_MIN: usize = 16 << 10;
/// Bounds the memory of that copy, and how long it blocks the shard.
const SLOT_COPY_BYTES_MAX: usize = 16 << 20;

/// The uncommitted writes of one attempt of a transaction in one slot.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// The writes, encoded as the records of a change.
    pub(crate) records: Vec<u8>,
    /// Allocated once a step follows a write, which in most slots none does.
    index: Option<Box<Index>>,
    copies: Option<Box<Copies>>,
    /// The bytes of the records that were applied again for steps that may read any key.
    repeated_bytes: usize,
    /// How many steps have added records.
    pub(super) step_count: u32,
    /// The records may be truncated, so each keeps its offset.
    pub(super) has_savepoints: bool,
    /// The [hidden keys](super::hidden_keys) that the records rename, or are going to.
    pub(super) hidden_keys: Vec<Vec<u8>>,
}

/// Where the records are that a step depends on. Each part is updated only when it is needed.
#[derive(Debug, Default)]
struct Index {
    ranges_by_key: BTreeMap<Vec<u8>, Vec<Range<usize>>>,
    /// The length of the records that `ranges_by_key` covers.
    indexed_bytes: usize,
    /// A record renames a client's key or clears, and so concerns more than one key.
    has_record_of_several_keys: bool,
    patches_by_key: BTreeMap<Vec<u8>, Patches>,
    superseded: Superseded,
}

/// The records whose keys were deleted later.
#[derive(Debug, Default)]
struct Superseded {
    ranges: Vec<Range<usize>>,
    bytes: usize,
    /// Such a record is short, but keeps a large value.
    renames_hidden_key: bool,
}

/// Where a step runs.
pub(super) enum Place {
    /// In the slot's tables, after these records.
    Slot(Vec<u8>),
    /// On copies of its keys.
    CopiesOfItsKeys,
    /// On copies of its keys and of all written keys.
    CopiesOfAllWrites,
    /// On copies of all keys, of which these are not copied yet. The step is then undone, because
    /// its script may have to restart.
    CopyOfSlot(Vec<Vec<u8>>),
}

/// The slot's tables, from which keys are copied.
pub(super) struct Originals<'a> {
    pub(super) tables: &'a mut Tables,
    pub(super) hasher: KeyHasher,
    /// The version that records get in the copies.
    pub(super) version: Version,
    /// The bytes of the records that were applied to the copies.
    pub(super) applied_bytes: usize,
}

impl PendingWrites {
    /// Adds the records of a step.
    pub(crate) fn append(&mut self, records: Vec<u8>) {
        self.step_count += u32::from(!records.is_empty());
        if let Some(missing) =
            self.copies.as_mut().and_then(|copies| copies.missing_records.as_mut())
        {
            missing.extend_from_slice(&records);
        }
        if self.records.is_empty() {
            self.records = records;
            return;
        }
        let deletes =
            matches!(records::take_next(&mut &records[..]), Ok(Some((_, Record::Delete(_)))));
        self.records.extend(records);
        if deletes {
            self.drop_superseded();
        }
    }

    /// Adds the record that gives a key the value of a hidden key.
    pub(super) fn append_rename_of_hidden_key(&mut self, rename: Rename<'_>) {
        self.drop_copies();
        Record::Rename(rename).write_in(Database::SYSTEM, &mut self.records);
    }

    /// Says that no record is going to be rolled back. Returns the bytes that this has freed.
    pub(super) fn release_savepoints(&mut self) -> usize {
        if std::mem::take(&mut self.has_savepoints) { self.drop_superseded() } else { 0 }
    }

    /// Drops the records of keys that were deleted later, so that a large value is not kept once
    /// for each time that it was replaced. Returns their length.
    fn drop_superseded(&mut self) -> usize {
        let is_small = self.records.len() < SUPERSEDED_BYTES_MIN && self.hidden_keys.is_empty();
        if is_small || self.has_savepoints {
            return 0;
        }
        let index = self.index.get_or_insert_default().update(&self.records);
        let Superseded { ranges, bytes, renames_hidden_key } = &mut index.superseded;
        let bytes_min = SUPERSEDED_BYTES_MIN.max(self.records.len() / SUPERSEDED_SHARE_DIVISOR);
        if *bytes < bytes_min && !*renames_hidden_key {
            return 0;
        }
        ranges.sort_unstable_by_key(|range| range.start);
        let (mut kept, mut start, bytes) = (Vec::new(), 0, *bytes);
        for range in ranges {
            if let Some(key) = hidden_key_in(&self.records[range.clone()]) {
                self.hidden_keys.retain(|hidden| hidden != key);
            }
            kept.extend_from_slice(&self.records[start..range.start]);
            start = range.end;
        }
        kept.extend_from_slice(&self.records[start..]);
        (self.records, self.index) = (kept, None);
        bytes
    }

    /// Rolls back the later records, and returns their length.
    pub(super) fn truncate(&mut self, bytes: usize) -> usize {
        let dropped_bytes = self.records.len() - bytes;
        if dropped_bytes > 0 {
            self.records.truncate(bytes);
            (self.index, self.copies) = (None, None);
        }
        dropped_bytes
    }

    /// Whether a record may change this key, in any database.
    pub(super) fn may_change(&mut self, key: &[u8]) -> bool {
        let index = self.index.get_or_insert_default().update(&self.records);
        index.has_record_of_several_keys || index.ranges_by_key.contains_key(key)
    }

    /// Call before the slot's tables get the writes, or if a step's writes are not kept.
    pub(crate) fn drop_copies(&mut self) {
        self.copies = None;
    }

    /// Chooses where a step runs. Drops the copies if their originals are going to change.
    pub(super) fn place(&mut self, reads: &Reads<'_>, tables: &Tables, hasher: KeyHasher) -> Place {
        match reads {
            _ if self.records.is_empty() => Place::Slot(Vec::new()),
            Reads::Keys(keys, commands) => self.place_for_locked(keys, commands, tables, hasher),
            Reads::UnlockedKeys(keys, commands) => match self.records_unless_locked(keys) {
                Some(records) => self.place_in_slot(records),
                None => self.place_for_locked(keys, commands, tables, hasher),
            },
            Reads::Listing(_) | Reads::Sort { .. } => Place::CopiesOfAllWrites,
            Reads::AnyKeys => self.place_for_any_keys(tables, hasher),
            Reads::WholeSlot => self.place_in_slot(self.records.clone()),
        }
    }

    /// Applying all records again for each of many steps would take quadratic time.
    fn place_for_any_keys(&mut self, tables: &Tables, hasher: KeyHasher) -> Place {
        if self.copies.as_ref().is_some_and(|copies| copies.has_all_keys) {
            return Place::CopyOfSlot(Vec::new());
        }
        let before = self.repeated_bytes.max(SLOT_COPY_BYTES_MIN - 1);
        self.repeated_bytes += self.records.len();
        // Finding the cost of a copy takes a walk, so it is done only when the bytes have doubled.
        if self.repeated_bytes.ilog2() > before.ilog2()
            && let bytes_max = self.repeated_bytes.min(SLOT_COPY_BYTES_MAX)
            && let Some(keys) = copies::keys_of_slot(&self.records, tables, hasher, bytes_max)
        {
            self.repeated_bytes = 0;
            return Place::CopyOfSlot(keys);
        }
        self.place_in_slot(self.records.clone())
    }

    fn place_in_slot(&mut self, records: Vec<u8>) -> Place {
        self.copies.take_if(|_| !records.is_empty());
        Place::Slot(records)
    }

    /// The records on which keys depend, unless their copies or records show that all are locked.
    fn records_unless_locked(&mut self, keys: &[&[u8]]) -> Option<Vec<u8>> {
        if self.copies.as_ref().is_some_and(|copies| copies.count(keys) == keys.len()) {
            return None;
        }
        let index = self.index.get_or_insert_default().update(&self.records);
        if index.has_record_of_several_keys {
            return Some(self.records.clone());
        }
        let keys: BTreeSet<_> = keys.iter().collect();
        let ranges = keys.iter().filter_map(|key| index.ranges_by_key.get(**key));
        (ranges.clone().count() < keys.len())
            .then(|| concatenate(&self.records, ranges.flatten().cloned()))
    }

    fn place_for_locked(
        &mut self,
        keys: &[&[u8]],
        commands: &Commands<'_>,
        tables: &Tables,
        hasher: KeyHasher,
    ) -> Place {
        let Self { records, index, copies, .. } = self;
        if copies.as_ref().is_some_and(|copies| copies.has_all_records) {
            return Place::CopiesOfAllWrites;
        }
        let copied_count = copies.as_ref().map_or(0, |copies| copies.count(keys));
        if copied_count == keys.len() {
            return Place::CopiesOfItsKeys;
        }
        let index = index.get_or_insert_default().update(records);
        if index.has_record_of_several_keys {
            Place::CopiesOfAllWrites
        } else if copied_count > 0 {
            Place::CopiesOfItsKeys
        } else if !keys.iter().any(|key| index.ranges_by_key.contains_key(*key)) {
            Place::Slot(Vec::new())
        } else if let [key] = keys[..]
            && let Some(entry) = tables.selected.get(hasher.hash(key), key)
            && entry.value.len() >= LONG_VALUE_BYTES_MIN
            && let patches = index.patches_by_key.entry(key.to_vec()).or_default()
            && patches.update(records, &index.ranges_by_key[key], tables.database())
            && let Some(ranges) = patches.select(reads::string_range(commands), entry.value.len())
        {
            Place::Slot(concatenate(records, ranges))
        } else {
            Place::CopiesOfItsKeys
        }
    }

    /// Copies all written keys, and applies their records. `None` if a record does not fit.
    pub(super) fn copy_all_writes(&mut self, from: &mut Originals<'_>) -> Option<&Copies> {
        if !self.copies.as_ref().is_some_and(|copies| copies.has_all_records) {
            self.copies = None;
            let mut copies = Copies::for_all(&self.records, from.tables, from.hasher);
            from.apply(&self.records, &mut copies)?;
            self.copies = Some(Box::new(copies));
        }
        let copies = self.copies.as_deref_mut()?;
        copies.gaps.get_mut().forget_unless_at(from.version);
        if let Some(records) = copies.missing_records.take() {
            from.apply(&records, copies)?;
        }
        Some(copies)
    }

    /// Likewise for [`Place::CopyOfSlot`].
    pub(super) fn copy_slot(&mut self, keys: &[Vec<u8>], from: &mut Originals<'_>) -> Option<()> {
        self.copy_all_writes(from)?;
        let copies = self.copies.as_mut()?;
        for key in keys {
            copies.add(key, from.tables, from.hasher);
        }
        (copies.has_all_keys, copies.missing_records) = (true, Some(Vec::new()));
        Some(())
    }

    /// Likewise for the keys of a step. Selects its database in the copies.
    pub(super) fn copy_keys(
        &mut self,
        reads: &Reads<'_>,
        from: &mut Originals<'_>,
    ) -> Option<&mut Copies> {
        let Self { records, index, copies, .. } = self;
        let (copies, hasher) = (copies.get_or_insert_default(), from.hasher);
        for key in reads.named_keys() {
            if copies.add(key, from.tables, hasher)
                && !copies.has_all_records
                && let index = index.get_or_insert_default().update(records)
                && let Some(ranges) = index.ranges_by_key.get(*key)
            {
                for hidden_key in
                    ranges.iter().filter_map(|range| hidden_key_in(&records[range.clone()]))
                {
                    copies.add(hidden_key, from.tables, hasher);
                }
                from.apply(&concatenate(records, ranges.iter().cloned()), copies)?;
            }
        }
        let database = from.tables.database();
        if let Reads::Sort { body, words } = reads
            && let Some(key) = words.get(1)
            && let Ok(Some(source)) =
                copies.tables.select(database).collection(hasher.hash(key), key)
        {
            for key in keys_read_by_sort(&Args::new(body, &spans_in(body, words)), source) {
                copies.add(&key, from.tables, hasher);
            }
        }
        copies.tables.select(database);
        Some(copies)
    }
}

impl Originals<'_> {
    fn apply(&mut self, records: &[u8], copies: &mut Copies) -> Option<()> {
        self.applied_bytes += records.len();
        Keyspace::new(&mut copies.tables, self.hasher, UnixMillis(0), self.version, None)
            .apply_records(records)
            .ok()
    }
}

impl Index {
    /// Indexes new records by key.
    fn update(&mut self, records: &[u8]) -> &mut Self {
        for (database, record, range) in records_from(records, self.indexed_bytes) {
            let key = match record {
                Record::Rename(_) => {
                    rename_of_hidden_key(database, record).map(|hidden| hidden.target)
                }
                _ => record.key(),
            };
            let Some(key) = key else {
                self.has_record_of_several_keys = true;
                continue;
            };
            let ranges = self.ranges_by_key.entry(key.to_vec()).or_default();
            if matches!(record, Record::Delete(_)) && !self.has_record_of_several_keys {
                self.superseded.add(records, ranges, database);
            }
            ranges.push(range);
        }
        self.indexed_bytes = records.len();
        self
    }
}

impl Superseded {
    /// Takes a deleted key's `ranges` since its last deletion.
    fn add(&mut self, records: &[u8], ranges: &[Range<usize>], database: Database) {
        let is_superseded = |range: &&Range<usize>| {
            matches!(records::take_next(&mut &records[range.start..]),
                Ok(Some((of, record))) if !matches!(record, Record::Delete(_))
                    && rename_of_hidden_key(of, record).map_or(of, |hidden| hidden.database)
                        == database)
        };
        for range in ranges.iter().rev().take_while(is_superseded) {
            self.renames_hidden_key |= hidden_key_in(&records[range.clone()]).is_some();
            self.bytes += range.len();
            self.ranges.push(range.clone());
        }
    }
}

/// The records from the offset `start` on, each with its database and its place.
fn records_from(
    records: &[u8],
    start: usize,
) -> impl Iterator<Item = (Database, Record<'_>, Range<usize>)> {
    let mut rest = &records[start..];
    std::iter::from_fn(move || {
        let start = records.len() - rest.len();
        let (database, record) = records::take_next(&mut rest).ok()??;
        Some((database, record, start..records.len() - rest.len()))
    })
}

/// Such a record concerns only its target, since no other record names the hidden key.
fn rename_of_hidden_key(database: Database, record: Record<'_>) -> Option<Rename<'_>> {
    let (Database::SYSTEM, Record::Rename(rename)) = (database, record) else { return None };
    Some(rename)
}

/// The hidden key that an encoded record renames.
fn hidden_key_in(mut record: &[u8]) -> Option<&[u8]> {
    let (database, record) = records::take_next(&mut record).ok()??;
    rename_of_hidden_key(database, record).map(|hidden| hidden.key)
}

fn concatenate(records: &[u8], ranges: impl IntoIterator<Item = Range<usize>>) -> Vec<u8> {
    let mut selected = Vec::new();
    for range in ranges {
        selected.extend_from_slice(&records[range]);
    }
    selected
}

#[cfg(test)]
mod tests {
    use piccolo_store::records::Patch;

    use super::*;

    #[test]
    fn a_deletion_drops_the_large_writes_of_its_key_and_database() {
        let (bytes, version) = (&vec![0; SUPERSEDED_BYTES_MIN], Version::ZERO);
        let write = |key| Record::Patch(Patch { key, offset: 0, bytes, expires: None, version });
        let (mut writes, mut expected) = (PendingWrites::default(), Vec::<u8>::new());
        for (database, record, stays) in [
            (1, write(b"k"), true),
            (0, write(b"k"), false),
            (0, write(b"other"), true),
            (0, write(b"k"), false),
            (0, Record::Delete(b"k"), true),
            (0, write(b"k"), false),
            (0, Record::Delete(b"k"), true),
        ] {
            let mut encoded = Vec::new();
            record.write_in(Database::of_node(database).unwrap(), &mut encoded);
            expected.extend(encoded.iter().filter(|_| stays));
            writes.append(encoded);
        }
        assert!(writes.records == expected);
    }

    #[test]
    fn deleted_values_are_dropped_after_savepoints_and_beside_much_larger_ones() {
        let (large, small) = (vec![0; 100 * SUPERSEDED_BYTES_MIN], vec![0; SUPERSEDED_BYTES_MIN]);
        let append = |writes: &mut PendingWrites, record: Record<'_>| {
            let mut encoded = Vec::new();
            record.write_in(Database::FIRST, &mut encoded);
            writes.append(encoded);
        };
        let version = Version::ZERO;
        let write =
            |key, bytes| Record::Patch(Patch { key, offset: 0, bytes, expires: None, version });
        let mut writes = PendingWrites { has_savepoints: true, ..PendingWrites::default() };
        append(&mut writes, write(b"kept", &large));
        for _ in 0..2 {
            for _ in 0..50 {
                append(&mut writes, write(b"temporary", &small));
                append(&mut writes, Record::Delete(b"temporary"));
            }
            writes.release_savepoints();
            assert!(writes.records.len() < large.len() * 11 / 10);
        }
    }
}
