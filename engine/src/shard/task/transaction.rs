//! What MULTI and WATCH have gathered on a connection, for EXEC.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};

use crate::command::Command;

/// Bytes that a key under WATCH takes beside its own: half of each node of the tree may be empty.
pub(crate) const WATCHED_BYTES: usize = 2 * size_of::<Watched>() + 16;

/// Bytes of commands queued by MULTI at most.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// Bytes that a command queued by MULTI takes beside its own.
const QUEUED_BYTES: usize = size_of::<Queued>() + 16;

/// A command queued by MULTI.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) command: &'static Command,
    /// Of all its keys; `None` if it has none or they are in several.
    pub(crate) slot: Option<Slot>,
    /// In RESP.
    pub(crate) body: Vec<u8>,
    pub(crate) database: Database,
    /// Its reply, if that was known when it was queued.
    pub(crate) reply: Vec<u8>,
}

/// What MULTI has queued.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Vec<Queued>,
    pub(crate) bytes: usize,
    /// A command could not be queued: EXEC refuses.
    pub(crate) failed: bool,
    /// By the last SELECT among them.
    pub(crate) selected: Option<Database>,
}

impl Transaction {
    /// Bytes that it takes, about.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.bytes + self.commands.len() * QUEUED_BYTES
    }

    /// EXEC will refuse: what was queued is of no use any more.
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

/// Every key under WATCH, once.
#[derive(Debug, Default)]
pub(crate) struct WatchList {
    keys: BTreeMap<(Database, Vec<u8>), Version>,
    key_bytes: usize,
}

impl WatchList {
    /// Adds keys, but for those watched already: what they were first counts.
    pub(crate) fn add(&mut self, keys: Vec<Watched>) {
        for Watched { key, database, version } in keys {
            let bytes = key.len();
            if let Entry::Vacant(place) = self.keys.entry((database, key)) {
                place.insert(version);
                self.key_bytes += bytes;
            }
        }
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Bytes that it takes, about.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.key_bytes + self.len() * WATCHED_BYTES
    }

    /// All of them, in order.
    pub(crate) fn into_keys(self) -> Vec<Watched> {
        let watched = |((database, key), version)| Watched { key, database, version };
        self.keys.into_iter().map(watched).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_watched_once_and_as_it_was_first() {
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
