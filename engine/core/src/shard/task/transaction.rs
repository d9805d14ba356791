//! The state that MULTI and WATCH collect on a connection for EXEC.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use piccolo_command::Command;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};

/// Memory overhead per watched key, assuming that tree nodes are half empty.
pub(crate) const WATCHED_BYTES: usize = 2 * size_of::<Watched>() + 16;

/// Maximum bytes of commands that MULTI queues.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// Memory overhead per queued command.
const QUEUED_BYTES: usize = size_of::<Queued>() + 16;

/// A command queued by MULTI.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) command: &'static Command,
    /// The slot of all its keys; `None` if it has no keys or they are in several slots.
    pub(crate) slot: Option<Slot>,
    /// The command in RESP.
    pub(crate) body: Vec<u8>,
    pub(crate) database: Database,
    /// Its reply, if that was known when it was queued.
    pub(crate) reply: Vec<u8>,
}

/// The commands that MULTI has queued.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Vec<Queued>,
    pub(crate) bytes: usize,
    /// A command could not be queued, so EXEC will fail.
    pub(crate) failed: bool,
    /// The database of the last queued SELECT.
    pub(crate) selected: Option<Database>,
}

impl Transaction {
    /// Approximate memory use in bytes.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.bytes + self.commands.len() * QUEUED_BYTES
    }

    /// Makes EXEC fail, and frees the queued commands.
    pub(crate) fn fail(&mut self) {
        *self = Self { failed: true, ..Self::default() };
    }
}

/// A key under WATCH and the token that its leader returned, in the form of a version.
#[derive(Clone, Debug)]
pub(crate) struct Watched {
    pub(crate) key: Vec<u8>,
    pub(crate) database: Database,
    pub(crate) version: Version,
}

impl Watched {
    pub(super) fn slot(&self) -> Slot {
        self.database.home(&self.key)
    }
}

/// The keys under WATCH, without duplicates.
#[derive(Debug, Default)]
pub(crate) struct WatchList {
    keys: BTreeMap<(Database, Vec<u8>), Version>,
    key_bytes: usize,
}

impl WatchList {
    /// Adds keys. A key that is already watched keeps its first version.
    pub(crate) fn add(&mut self, keys: Vec<Watched>) {
        for Watched { key, database, version } in keys {
            let bytes = key.len();
            if let Entry::Vacant(vacant) = self.keys.entry((database, key)) {
                vacant.insert(version);
                self.key_bytes += bytes;
            }
        }
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Approximate memory use in bytes.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.key_bytes + self.len() * WATCHED_BYTES
    }

    /// All watched keys, sorted.
    pub(crate) fn into_keys(self) -> Vec<Watched> {
        let watched = |((database, key), version)| Watched { key, database, version };
        self.keys.into_iter().map(watched).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_watched_once_with_its_first_version() {
        let mut list = WatchList::default();
        let at = |key: &[u8], seq| Watched {
            key: key.to_vec(),
            database: Database::FIRST,
            version: Version::unpacked(seq),
        };
        list.add(vec![at(b"b", 1), at(b"a", 2), at(b"b", 1)]);
        list.add(vec![at(b"b", 3), at(b"c", 3)]);
        assert_eq!(list.kept_bytes(), 3 * (1 + WATCHED_BYTES));
        let keys = list.into_keys();
        let watched: Vec<_> = keys.iter().map(|w| (&w.key[..], w.version.packed())).collect();
        assert_eq!(watched, [(&b"a"[..], 2), (b"b", 1), (b"c", 3)]);
    }
}
