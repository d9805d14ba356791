//! Checksums over every byte of a slot's entries, one bounded part at a time. Replicas with equal
//! entries get equal checksums and cursors, however their collections are represented.

use piccolo_schema::comparison::ChecksumCursor;
use piccolo_schema::database::Database;

use super::Tables;
use super::chunks::collection_of;
use super::listing::ENTRY_COST_BYTES;
use crate::records::Record;
use crate::{Entry, KeyHasher, SlotTable};

/// The bytes after which a checksum ends. It is part of the protocol between nodes. It exceeds any
/// packed collection, so a checksum ends only inside a collection that is large in all replicas.
const CHECKSUM_BYTES_TARGET: usize = 128 << 10;

/// The checksum of a part of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Checksum {
    /// The sum of the entries' fingerprints.
    pub value: u64,
    /// The bytes that it covers, with an overhead for each entry.
    pub bytes: usize,
    /// Where the next part starts; `None` at the end of the slot.
    pub next: Option<ChecksumCursor>,
}

impl Tables {
    /// The checksum of the part that starts at `from`.
    pub fn checksum(&self, hasher: &KeyHasher, from: ChecksumCursor) -> Checksum {
        let mut tables: Vec<_> = self.iter().collect();
        tables.retain(|(database, _)| database.number() >= from.database);
        tables.sort_by_key(|(database, _)| *database);
        let mut checksum = Checksum::default();
        for (database, table) in tables {
            let start = ChecksumCursor { database: database.number(), hash: 0, place: 0 };
            let from = if start.database == from.database { from } else { start };
            checksum.add_table(hasher, database, table, from);
            if checksum.next.is_some() {
                break;
            }
        }
        checksum
    }
}

impl Checksum {
    /// Adds the entries of one table, and sets `next` if the checksum ends inside that table.
    fn add_table(
        &mut self,
        hasher: &KeyHasher,
        database: Database,
        table: &SlotTable,
        from: ChecksumCursor,
    ) {
        let mut scratch = Vec::new();
        let next_hash = table.walk(hasher, from.hash, |hash, entry| {
            let place = if hash == from.hash { from.place } else { 0 };
            let (value, bytes, next_place) = match collection_of(table, hasher, entry) {
                Some(collection) => collection.checksum(hasher, place, CHECKSUM_BYTES_TARGET),
                None => (hasher.hash(entry.value), entry.value.len(), None),
            };
            let fingerprint = entry_fingerprint(hasher, database, entry, value, &mut scratch);
            self.value = self.value.wrapping_add(fingerprint);
            self.bytes += ENTRY_COST_BYTES + entry.key.len() + bytes;
            self.next =
                self.next.or(next_place.map(|place| ChecksumCursor { hash, place, ..from }));
            self.bytes < CHECKSUM_BYTES_TARGET
        });
        self.next = self.next.or(next_hash.map(|hash| ChecksumCursor { hash, place: 0, ..from }));
    }
}

/// A hash of an entry's database, key, type, version, expiry and metadata, and of `value_digest`.
pub(super) fn entry_fingerprint(
    hasher: &KeyHasher,
    database: Database,
    entry: Entry<'_>,
    value_digest: u64,
    scratch: &mut Vec<u8>,
) -> u64 {
    scratch.clear();
    scratch.push(entry.collection_type().map_or(0, |kind| kind as u8));
    let value = &value_digest.to_le_bytes();
    Record::Put(Entry { value, is_collection: false, ..entry }).write_in(database, scratch);
    hasher.hash(scratch)
}
