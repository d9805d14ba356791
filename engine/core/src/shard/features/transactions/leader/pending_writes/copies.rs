//! Copy-on-write copies of locked keys, which hold an attempt's writes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use piccolo_schema::database::Database;
use piccolo_store::keyspace::Key;
use piccolo_store::records::Record;
use piccolo_store::{KeyHasher, LONG_VALUE_BYTES_MIN, SlotTable, Tables};

use super::gaps::Gaps;
use super::records_from;

/// What copying an entry costs beyond its bytes.
const ENTRY_COST_BYTES: usize = 64;

/// Keys with the attempt's writes.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    pub(crate) tables: Tables,
    /// The keys whose state in all databases is that in `tables`.
    keys: BTreeSet<Vec<u8>>,
    /// All records are applied, and not only those of single keys. Every later write runs here.
    pub(super) has_all_records: bool,
    /// All keys of the slot are copied, and all records applied.
    pub(super) has_all_keys: bool,
    /// Set while the latest step has been undone here: its records, if they were kept.
    pub(super) missing_records: Option<Vec<u8>>,
    pub(super) gaps: RefCell<Gaps>,
    cleared_databases: BTreeSet<Database>,
    /// The slot's entries that were copied.
    originals: BTreeMap<Database, EntryCounts>,
}

/// How many entries a table has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryCounts {
    pub(crate) keys: usize,
    pub(crate) keys_with_ttl: usize,
    pub(crate) hashes_with_field_ttl: usize,
}

impl Copies {
    /// Copies of all keys that `records` name. The caller applies the records.
    pub(super) fn for_all(records: &[u8], tables: &mut Tables, hasher: KeyHasher) -> Self {
        let mut copies = Self { has_all_records: true, ..Self::default() };
        for (database, record, _) in records_from(records, 0) {
            match record.key() {
                Some(key) => copies.add(key, tables, hasher),
                None => copies.cleared_databases.insert(database),
            };
            if let Record::Rename(rename) = record {
                copies.add(rename.target, tables, hasher);
            }
        }
        copies
    }

    /// How many of these keys are copied.
    pub(super) fn count(&self, keys: &[&[u8]]) -> usize {
        keys.iter().filter(|key| self.keys.contains(**key)).count()
    }

    /// Copies a key in all databases, as its lock covers them. Returns false if that was done.
    pub(super) fn add(&mut self, key: &[u8], tables: &mut Tables, hasher: KeyHasher) -> bool {
        if !self.keys.insert(key.to_vec()) {
            return false;
        }
        let (key, selected) = (Key { bytes: key, hash: hasher.hash(key) }, tables.database());
        let databases = tables.iter().map(|(database, _)| database);
        let databases: Vec<_> = databases.filter(|database| !self.has_cleared(*database)).collect();
        for database in databases {
            let before = EntryCounts::of(self.tables.select(database));
            tables.share_entry(database, key, &mut self.tables);
            let after = EntryCounts::of(&self.tables.selected);
            let sum = self.originals.entry(database).or_default();
            sum.keys += after.keys - before.keys;
            sum.keys_with_ttl += after.keys_with_ttl - before.keys_with_ttl;
            sum.hashes_with_field_ttl += after.hashes_with_field_ttl - before.hashes_with_field_ttl;
        }
        tables.select(selected);
        true
    }

    pub(super) fn has_cleared(&self, database: Database) -> bool {
        self.cleared_databases.contains(&database)
    }

    /// The entries in one of the slot's tables that the copies replace.
    pub(crate) fn replaced(&self, database: Database, table: &SlotTable) -> EntryCounts {
        if self.has_cleared(database) {
            return EntryCounts::of(table);
        }
        self.originals.get(&database).copied().unwrap_or_default()
    }
}

/// The keys in the databases that `records` do not clear. `None` if they cost over `bytes_max`.
pub(super) fn keys_of_slot(
    records: &[u8],
    tables: &Tables,
    hasher: KeyHasher,
    bytes_max: usize,
) -> Option<Vec<Vec<u8>>> {
    let clears = records_from(records, 0).filter(|(_, record, _)| *record == Record::Clear);
    let cleared: BTreeSet<_> = clears.map(|(database, ..)| database).collect();
    let (mut keys, mut bytes) = (Vec::new(), 0);
    for (_, table) in tables.iter().filter(|(database, _)| !cleared.contains(database)) {
        table.walk(&hasher, 0, |_, entry| {
            // Long strings and large collections are shared.
            let value_bytes = Some(entry.value.len()).filter(|len| *len < LONG_VALUE_BYTES_MIN);
            bytes += ENTRY_COST_BYTES + entry.key.len() + value_bytes.unwrap_or(0);
            keys.push(entry.key.to_vec());
            bytes <= bytes_max
        });
    }
    (bytes <= bytes_max).then_some(keys)
}

impl EntryCounts {
    fn of(table: &SlotTable) -> Self {
        Self {
            keys: table.len(),
            keys_with_ttl: table.entries_with_ttl(),
            hashes_with_field_ttl: table.hashes_with_field_ttl(),
        }
    }
}
