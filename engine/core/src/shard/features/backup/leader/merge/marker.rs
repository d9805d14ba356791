//! How far a merge has got in a slot. The marker is written in the same change as the keys, so no
//! retry or failover writes a key twice, which would undo a client's later write.

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::{KeyHasher, Tables};

use crate::shard::features::backup::leader::system_value;
use crate::shard::features::transactions::leader::stored::in_system_database;

/// What has happened to a key of the backup, in the order of the reply to `Count`.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Added,
    Replaced,
    Kept,
    Expired,
}

#[derive(Default)]
pub(super) struct Marker {
    /// The database of the next key; the system database after the last key.
    pub(super) database: Database,
    /// The lowest hash of the next key. All nodes of a cluster hash alike.
    pub(super) hash: u64,
    /// The number of keys with each [`Outcome`].
    pub(super) counts: [u64; 4],
}

impl Marker {
    pub(super) fn load(tables: &Tables, hasher: &KeyHasher, id: u64) -> Option<Self> {
        let (database, numbers) = system_value(tables, hasher, &key_of(id))?.split_first()?;
        let numbers: [[u8; 8]; 5] = numbers.as_chunks::<8>().0.try_into().ok()?;
        let [hash, counts @ ..] = numbers.map(u64::from_le_bytes);
        Some(Self { database: Database::of_node(*database)?, hash, counts })
    }

    pub(super) fn store(&self, keyspace: &mut Keyspace<'_>, id: u64, expires: UnixMillis) {
        let mut value = vec![self.database.number()];
        value.extend([self.hash].into_iter().chain(self.counts).flat_map(u64::to_le_bytes));
        in_system_database(keyspace, |it| it.put(it.key(&key_of(id)), &value, Some(expires)));
    }

    pub(super) fn is_complete(&self) -> bool {
        self.database == Database::SYSTEM
    }
}

fn key_of(id: u64) -> Vec<u8> {
    [b"merge:", &id.to_le_bytes()[..]].concat()
}
