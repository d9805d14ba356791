//! Serializes a slot as records, chunk by chunk while it changes, for snapshots and checkpoints.
//!
//! Entries are written in hash order. The receiver also gets every change to keys below the cursor.
//! A large collection counts as below the cursor from its first chunk on. So the receiver always
//! has a subset of its current elements, including all those before the cursor's place.

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;

use super::Tables;
use crate::collection::Collection;
use crate::records::{Alter, Record};
use crate::{Entry, KeyHasher, SlotTable};

impl Tables {
    /// Appends about `bytes_target` bytes of records, from all databases. Returns the cursor of the
    /// next chunk; `None` at the end.
    pub fn write_chunk(
        &self,
        hasher: &KeyHasher,
        from: Cursor,
        bytes_target: usize,
        output: &mut Vec<u8>,
    ) -> Option<Cursor> {
        let mut chunk = ChunkWriter::new(hasher, bytes_target, output);
        let end = if from.place > 0 {
            self.iter().for_each(|source| chunk.resume_collections(source, from));
            Some(from.below)
        } else if from.below == 0 && self.uncompressed_bytes() <= bytes_target {
            self.iter().for_each(|source| {
                source.1.visit_all(|entry| chunk.write_entry(source, entry, None));
            });
            None
        } else if self.unselected_databases.is_none() {
            self.selected.walk(hasher, from.below, |hash, entry| {
                chunk.write_entry(
                    (self.database, &self.selected),
                    entry,
                    hash.checked_add(1).map(Cursor::from),
                );
                chunk.output.len() < bytes_target
            })
        } else {
            self.write_all_tables(&mut chunk, from.below)
        };
        chunk.resume_cursor.or(end.map(Cursor::from))
    }

    /// As [`Self::write_chunk`], for only the keys with this hash.
    pub(super) fn write_entries_with_hash(
        &self,
        hasher: &KeyHasher,
        hash: u64,
        bytes_target: usize,
        output: &mut Vec<u8>,
    ) -> Option<Cursor> {
        let mut chunk = ChunkWriter::new(hasher, bytes_target, output);
        let after = hash.checked_add(1).map(Cursor::from);
        for source in self.iter() {
            source.1.walk(hasher, hash, |entry_hash, entry| {
                if entry_hash == hash {
                    chunk.write_entry(source, entry, after);
                }
                false
            });
        }
        chunk.resume_cursor.or(after)
    }

    /// Writes every table's entries up to one common hash, and returns it; `None` at the end.
    fn write_all_tables(&self, chunk: &mut ChunkWriter<'_>, from: u64) -> Option<u64> {
        let (hasher, share) = (chunk.hasher, chunk.bytes_target / self.iter().count());
        let end = self
            .iter()
            .filter_map(|(_, table)| hash_after_entry_bytes(table, hasher, from, share))
            .min();
        for source in self.iter() {
            source.1.walk(hasher, from, |hash, entry| {
                let is_inside = end.is_none_or(|end| hash < end);
                if is_inside {
                    chunk.write_entry(
                        source,
                        entry,
                        end.filter(|end| hash + 1 == *end).map(Cursor::from),
                    );
                }
                is_inside
            });
        }
        end
    }

    /// A digest of all entries that does not depend on the order in which they were written.
    pub fn digest(&self, hasher: &KeyHasher) -> u64 {
        let (mut sum, mut bytes) = (0_u64, Vec::new());
        for (database, table) in self.iter() {
            table.walk(hasher, 0, |_, entry| {
                bytes.clear();
                match collection_of(table, hasher, entry) {
                    Some(collection) => {
                        let digest = collection.digest(hasher).to_le_bytes();
                        collection_edit_record(entry, collection, &digest)
                            .write_in(database, &mut bytes);
                    }
                    None => Record::Put(entry).write_in(database, &mut bytes),
                }
                sum = sum.wrapping_add(hasher.hash(&bytes));
                true
            });
        }
        sum
    }
}

/// A database, and the table that holds its keys in one slot.
type DatabaseAndTable<'a> = (Database, &'a SlotTable);

/// A chunk that is being written.
struct ChunkWriter<'a> {
    hasher: &'a KeyHasher,
    bytes_target: usize,
    /// The buffer to which the chunk's encoded records are appended.
    output: &'a mut Vec<u8>,
    /// Scratch buffer for the encoded elements of one collection.
    operations: Vec<u8>,
    /// Where to resume the collections that did not fit. Their keys share one hash, as the same key
    /// does in several databases. The lowest place wins, since sending an element twice is
    /// harmless.
    resume_cursor: Option<Cursor>,
}

impl<'a> ChunkWriter<'a> {
    fn new(hasher: &'a KeyHasher, bytes_target: usize, output: &'a mut Vec<u8>) -> Self {
        Self { hasher, bytes_target, output, operations: Vec::new(), resume_cursor: None }
    }

    /// Writes an entry: whole, or from the place of `inside`, a cursor directly after its key.
    #[inline]
    fn write_entry(
        &mut self,
        (database, table): DatabaseAndTable<'_>,
        entry: Entry<'_>,
        inside: Option<Cursor>,
    ) {
        let Some(collection) = collection_of(table, self.hasher, entry) else {
            return Record::Put(entry).write_in(database, self.output);
        };
        let (from, bytes_target) =
            inside.map_or((0, usize::MAX), |cursor| (cursor.place, self.bytes_target));
        self.operations.clear();
        let next = collection.encode_as_operations(from, bytes_target, &mut self.operations);
        collection_edit_record(entry, collection, &self.operations).write_in(database, self.output);
        let next = inside.zip(next).map(|(cursor, place)| Cursor { place, ..cursor });
        self.resume_cursor = self.resume_cursor.into_iter().chain(next).min();
    }

    /// Continues, from `from.place`, the large collections whose key hash is just below the cursor.
    fn resume_collections(&mut self, source: DatabaseAndTable<'_>, from: Cursor) {
        let hasher = self.hasher;
        source.1.walk(hasher, from.below - 1, |hash, entry| {
            if hash < from.below
                && collection_of(source.1, hasher, entry).is_some_and(Collection::is_large)
            {
                self.write_entry(source, entry, Some(from));
            }
            false
        });
    }
}

/// An `Alter` record that applies `operations` to the entry's key, with its expiry and version.
pub(super) fn collection_edit_record<'a>(
    entry: Entry<'a>,
    collection: Collection<'_>,
    operations: &'a [u8],
) -> Record<'a> {
    let Entry { key, expires, version, .. } = entry;
    Record::Alter(Alter { key, kind: collection.collection_type(), operations, expires, version })
}

/// The collection that `entry` holds, looked up in `table`; `None` for a string.
#[inline]
pub(crate) fn collection_of<'a>(
    table: &'a SlotTable,
    hasher: &KeyHasher,
    entry: Entry<'_>,
) -> Option<Collection<'a>> {
    entry.is_collection.then(|| table.collection(hasher.hash(entry.key), entry.key).ok()?)?
}

/// The hash just after the next `bytes` bytes of entries; `None` if fewer remain.
fn hash_after_entry_bytes(
    table: &SlotTable,
    hasher: &KeyHasher,
    from: u64,
    mut bytes: usize,
) -> Option<u64> {
    let mut last = None;
    table.walk(hasher, from, |hash, entry| {
        let value_bytes = collection_of(table, hasher, entry)
            .map_or(entry.value.len(), Collection::uncompressed_bytes);
        bytes = bytes.saturating_sub(entry.key.len() + value_bytes);
        last = (bytes == 0).then_some(hash);
        last.is_none()
    });
    last?.checked_add(1)
}
