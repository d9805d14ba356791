//! The entries of one slot: a table for each database that has entries in it.

mod checksum;
mod chunks;
mod diff;
mod listing;
mod renames;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use super::collection::{Collection, CollectionError, OwnedCollection};
use super::keyspace::Key;
use super::watches::Watches;
use super::{Entry, SlotTable};
pub use checksum::Checksum;
pub(crate) use chunks::collection_of;
pub use listing::Listing;

/// The tables of one slot. The table of the *selected* database is stored inline, not behind a
/// pointer, so that a workload on one database pays nothing for the others.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Tables {
    /// The other tables. None of them is empty, and neither is the list.
    #[expect(clippy::box_collection, reason = "one word instead of three in every slot")]
    unselected_databases: Option<Box<Vec<(Database, SlotTable)>>>,
    /// The selected database, whose table is `selected`.
    database: Database,
    /// The table of the selected database.
    pub selected: SlotTable,
    /// The WATCH records of this slot's absent keys and streams.
    /// Not replicated, and not counted as memory of entries.
    pub watches: Option<Box<Watches>>,
}

impl Tables {
    /// No entries; allocates nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// The selected database.
    #[inline]
    pub fn database(&self) -> Database {
        self.database
    }

    /// Selects a database and returns its table.
    #[inline]
    pub fn select(&mut self, database: Database) -> &mut SlotTable {
        if self.database != database {
            self.switch_database(database);
        }
        &mut self.selected
    }

    /// Moves the table of `to` inline, and the previous one into the list unless it is empty.
    #[cold]
    #[inline(never)]
    fn switch_database(&mut self, to: Database) {
        let wanted = self.unselected_databases.as_mut().and_then(|unselected| {
            let at = unselected.iter().position(|(database, _)| *database == to)?;
            Some(unselected.swap_remove(at).1)
        });
        let before = std::mem::replace(&mut self.selected, wanted.unwrap_or_default());
        if before.is_empty() {
            self.unselected_databases.take_if(|unselected| unselected.is_empty());
        } else {
            let unselected = self.unselected_databases.get_or_insert_default();
            unselected.reserve_exact(1);
            unselected.push((self.database, before));
        }
        self.database = to;
    }

    /// Whether the first database is selected, and no other has entries.
    #[inline]
    pub(super) fn has_only_first_database(&self) -> bool {
        self.unselected_databases.is_none() && self.database == Database::FIRST
    }

    /// Every non-empty table, in arbitrary order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (Database, &SlotTable)> {
        let unselected = self.unselected_databases.as_deref().map_or(&[][..], Vec::as_slice);
        let selected = (!self.selected.is_empty()).then_some((self.database, &self.selected));
        selected.into_iter().chain(unselected.iter().map(|(database, table)| (*database, table)))
    }

    /// The collection under `key` in any database, unless it has expired by `now`. A hash may
    /// include expired fields.
    ///
    /// # Errors
    ///
    /// The key holds a string.
    pub fn live_collection(
        &self,
        database: Database,
        key: Key<'_>,
        now: UnixMillis,
    ) -> Result<Option<Collection<'_>>, CollectionError> {
        let Some((_, table)) = self.iter().find(|(of, _)| *of == database) else { return Ok(None) };
        let is_over = |at: Option<UnixMillis>| at.is_some_and(|at| at <= now);
        let has_expired = is_over(table.first_expiry())
            && table
                .get(key.hash, key.bytes)
                .is_some_and(|entry| table.has_expired(key.hash, &entry, now));
        if has_expired { Ok(None) } else { table.collection(key.hash, key.bytes) }
    }

    /// The lowest non-empty database whose number is at least `number`.
    pub fn first_database_from(&self, number: u8) -> Option<Database> {
        self.iter().map(|(database, _)| database).filter(|next| next.number() >= number).min()
    }

    /// The number of client keys, including expired ones but not the system database.
    pub fn len(&self) -> usize {
        self.iter()
            .filter(|(database, _)| *database != Database::SYSTEM)
            .map(|(_, table)| table.len())
            .sum()
    }

    /// Whether no database has an entry, not even the system database, which holds the scripts.
    pub fn is_empty(&self) -> bool {
        self.selected.is_empty() && self.unselected_databases.is_none()
    }

    /// Bytes of all [tables](SlotTable::bytes).
    #[inline]
    pub fn bytes(&self) -> usize {
        self.iter().map(|(_, table)| table.bytes()).sum()
    }

    /// How much longer the records of its streams are than their [memory](Self::bytes).
    pub fn bytes_saved_by_compression(&self) -> usize {
        self.iter().map(|(_, table)| table.bytes_saved_by_compression()).sum()
    }

    /// The approximate size of a checkpoint or a snapshot.
    pub fn uncompressed_bytes(&self) -> usize {
        self.bytes() + self.bytes_saved_by_compression()
    }

    /// A lower bound on the earliest expiry in any table.
    #[inline]
    pub fn first_expiry(&self) -> Option<UnixMillis> {
        match self.unselected_databases {
            None => self.selected.first_expiry(),
            Some(_) => self.iter().filter_map(|(_, table)| table.first_expiry()).min(),
        }
    }

    /// Moves the selected table into a new `Tables`, where it counts as the first database.
    pub(crate) fn take_selected(&mut self) -> Self {
        Self { selected: std::mem::take(&mut self.selected), ..Self::default() }
    }

    /// One [step of lazy freeing](SlotTable::drop_step). Returns whether all tables are now empty.
    pub fn drop_step(&mut self, entries_max: usize) -> bool {
        if self.selected.drop_step(entries_max)
            && let Some(next) = self.first_database_from(0)
        {
            self.select(next);
        }
        self.is_empty()
    }

    /// Stores a collection under `key` in the selected table, or deletes the key if it is empty.
    pub(crate) fn put_collection(
        &mut self,
        hash: u64,
        key: &[u8],
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
        version: Version,
    ) {
        self.selected.put_collection(hash, key, collection, expires, version);
    }

    /// Copies an entry, expired or not, and selects its database on both sides. A long string or a
    /// large collection is shared until it changes. Drop `copies` before the original changes.
    pub fn share_entry(&mut self, database: Database, key: Key<'_>, copies: &mut Self) {
        let (Key { hash, bytes: key }, table) = (key, self.select(database));
        copies.select(database);
        let Some(Entry { expires, version, .. }) = table.get(hash, key) else { return };
        if let Some(string) = table.share_string(hash, key) {
            copies.selected.put_string(hash, key, string, expires, version);
        } else if let Some(collection) = table.share_collection(hash, key) {
            copies.put_collection(hash, key, collection, expires, version);
        }
        copies.selected.set_use_count(hash, key, table.use_count(hash, key).unwrap_or(0));
    }
}
