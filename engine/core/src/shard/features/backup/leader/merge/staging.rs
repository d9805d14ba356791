//! The keys of a backup for one slot, built apart from that slot, and their move into it.

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_store::keyspace::{Key, Keyspace};
use piccolo_store::{KeyHasher, Tables};
use piccolo_wal::cluster_backup::message::MISSING;

use super::marker::{Marker, Outcome};
use crate::shard::context::Context;
use crate::shard::features::backup::leader::restore::{
    MALFORMED_ERROR, RECORD_BYTES_MAX, whole_record_bytes,
};

/// The size of one change, which bounds the wait of other clients. A larger key is moved whole.
const STEP_BYTES_TARGET: usize = 256 << 10;
const STEP_KEYS_TARGET: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Staging {
    pub(super) tables: Tables,
    received_bytes: u64,
    /// The start of a record that the next part continues.
    partial_record: Vec<u8>,
}

impl Staging {
    pub(super) fn bytes(&self) -> usize {
        self.tables.bytes() + self.partial_record.len()
    }

    /// Whether exactly `length` bytes of whole records have arrived.
    pub(super) fn is_complete(&self, length: u64) -> bool {
        self.received_bytes == length && self.partial_record.is_empty()
    }

    /// Applies the records that a part completes, and ignores bytes that have arrived before.
    /// Returns the tables that the records have flushed, or else the refusal.
    pub(super) fn add(
        &mut self,
        context: &Context,
        slot: Slot,
        offset: u64,
        part: &[u8],
    ) -> Result<Vec<Tables>, &'static [u8]> {
        let repeated_bytes = self.received_bytes.checked_sub(offset).ok_or(MISSING)?;
        let new = part.get(repeated_bytes as usize..).unwrap_or_default();
        self.received_bytes += new.len() as u64;
        let buffer = &mut self.partial_record;
        buffer.extend_from_slice(new);
        let whole_bytes = whole_record_bytes(context, slot, buffer, RECORD_BYTES_MAX)?;
        let mut staged =
            Keyspace::new(&mut self.tables, context.hasher, context.now.wall, Version::ZERO, None);
        staged.apply_records(&buffer[..whole_bytes]).map_err(|_| MALFORMED_ERROR)?;
        buffer.drain(..whole_bytes);
        Ok(staged.take_cleared())
    }

    /// Moves the keys after the marker's cursor into `live`, up to the size of one change, and
    /// advances the marker. Returns their size.
    pub(super) fn move_next_keys(
        &mut self,
        live: &mut Keyspace<'_>,
        hasher: KeyHasher,
        marker: &mut Marker,
        replaces: bool,
    ) -> usize {
        let Some(database) = self.tables.first_database_from(marker.database.number()) else {
            marker.database = Database::SYSTEM;
            return 0;
        };
        let (table, mut keys, mut bytes) = (&*self.tables.select(database), Vec::new(), 0);
        let next_hash = table.walk(&hasher, marker.hash, |hash, entry| {
            bytes += table.entry_bytes_of(hash, entry.key).unwrap_or_default();
            if entry.is_collection
                && let Ok(Some(collection)) = table.collection(hash, entry.key)
            {
                bytes += collection.uncompressed_bytes() - collection.bytes();
            }
            keys.push((hash, entry.key.to_vec()));
            bytes < STEP_BYTES_TARGET && keys.len() < STEP_KEYS_TARGET
        });
        let mut staged = Keyspace::new(&mut self.tables, hasher, live.now(), Version::ZERO, None);
        live.set_reading(false);
        live.select(database);
        for (hash, key) in keys {
            let outcome = move_key(&mut staged, live, Key { bytes: &key, hash }, replaces);
            marker.counts[outcome as usize] += 1;
        }
        let next_database = self.tables.first_database_from(database.number() + 1);
        (marker.database, marker.hash) = match next_hash {
            Some(hash) if !self.tables.selected.is_empty() => (database, hash),
            _ => (next_database.unwrap_or(Database::SYSTEM), 0),
        };
        bytes
    }
}

fn move_key(
    staged: &mut Keyspace<'_>,
    live: &mut Keyspace<'_>,
    key: Key<'_>,
    replaces: bool,
) -> Outcome {
    let Some(entry) = staged.get_no_touch(key) else { return Outcome::Expired };
    let (exists, expires) = (live.get_no_touch(key).is_some(), entry.expires);
    if exists && !replaces {
        return Outcome::Kept;
    }
    if !entry.is_collection {
        live.put_meta(key, entry.value, entry.meta, expires);
        staged.remove(key);
    } else if let Some(collection) = staged.take_collection(key, false) {
        live.put_collection(key, collection, expires);
    }
    live.notify(b'g', "restore", live.database(), key.bytes);
    if exists { Outcome::Replaced } else { Outcome::Added }
}
