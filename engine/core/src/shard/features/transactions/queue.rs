//! The state that MULTI and WATCH collect on a connection for EXEC, and the task of WATCH.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use piccolo_command::{Command, Executor};
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};

use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::SlotRequest;
use crate::shard::protocol::with_args;
use crate::shard::runtime::call;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;

/// Memory overhead per watched key, assuming that tree nodes are half empty.
pub(crate) const WATCHED_KEY_OVERHEAD_BYTES: usize = 2 * size_of::<WatchedKey>() + 16;

/// Maximum bytes of commands that MULTI queues.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// Memory overhead per queued command.
const QUEUED_COMMAND_OVERHEAD_BYTES: usize = size_of::<QueuedCommand>() + 16;

/// A command queued by MULTI.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub(crate) command: &'static Command,
    /// The slot of all its keys; `None` if it has no keys or they are in several slots.
    pub(crate) slot: Option<Slot>,
    /// The command in RESP.
    pub(crate) encoded_resp: Vec<u8>,
    pub(crate) database: Database,
    /// Its reply, if that was known when it was queued.
    pub(crate) precomputed_reply: Vec<u8>,
}

impl QueuedCommand {
    pub(crate) fn with_args<R>(&self, use_args: impl FnOnce(&Args<'_>) -> R) -> R {
        with_args(&self.encoded_resp, use_args).expect("a queued command is complete")
    }

    pub(crate) fn is_script(&self) -> bool {
        matches!(self.command.executor, Executor::Script(_))
    }
}

/// The commands that MULTI has queued.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Vec<QueuedCommand>,
    /// The total length of the queued commands and of their precomputed replies.
    pub(crate) queued_bytes: usize,
    /// A command could not be queued, so EXEC will fail.
    pub(crate) has_queueing_error: bool,
    /// The database of the last queued SELECT.
    pub(crate) selected_database: Option<Database>,
}

impl Transaction {
    /// Approximate memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.queued_bytes + self.commands.len() * QUEUED_COMMAND_OVERHEAD_BYTES
    }

    /// Makes EXEC fail, and frees the queued commands.
    pub(crate) fn fail(&mut self) {
        *self = Self { has_queueing_error: true, ..Self::default() };
    }
}

/// A key under WATCH and the token that its leader returned, in the form of a version.
#[derive(Clone, Debug)]
pub(crate) struct WatchedKey {
    pub(crate) key: Vec<u8>,
    pub(crate) database: Database,
    pub(crate) slot: Slot,
    /// The token for the key's state at the time of WATCH. EXEC aborts if it has changed.
    pub(crate) version: Version,
}

/// The keys under WATCH, without duplicates.
#[derive(Debug, Default)]
pub(crate) struct WatchList {
    keys: BTreeMap<(Database, Vec<u8>), (Slot, Version)>,
    /// The total length of the names of all watched keys.
    key_bytes: usize,
}

impl WatchList {
    /// Adds keys. A key that is already watched keeps its first version.
    pub(crate) fn add(&mut self, keys: Vec<WatchedKey>) {
        for WatchedKey { key, database, slot, version } in keys {
            let bytes = key.len();
            if let Entry::Vacant(vacant) = self.keys.entry((database, key)) {
                vacant.insert((slot, version));
                self.key_bytes += bytes;
            }
        }
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Approximate memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.key_bytes + self.len() * WATCHED_KEY_OVERHEAD_BYTES
    }

    /// All watched keys, sorted.
    pub(crate) fn into_keys(self) -> Vec<WatchedKey> {
        let watched =
            |((database, key), (slot, version))| WatchedKey { key, database, slot, version };
        self.keys.into_iter().map(watched).collect()
    }
}

/// The task of an EXEC that `execute` runs. A queued SELECT takes effect only if the reply is an
/// array, which means that the commands were executed.
pub(crate) fn exec_task<F: Future<Output = ReplyResult> + Send>(
    on_disconnect: OnDisconnect,
    database_to_select: Option<Database>,
    execute: impl FnOnce() -> F + Send + 'static,
) -> Task {
    Task::new(on_disconnect, async move {
        let reply = execute().await?;
        if let Some(database) = database_to_select
            && value::array_items(&reply).is_some()
        {
            with_shard(|shard| {
                if let Some(session) = shard.session_of_task() {
                    session.database = database;
                }
            });
        }
        Ok(reply)
    })
}

/// The requests for the current versions of `keys`.
pub(super) fn version_requests(keys: &[WatchedKey]) -> Vec<SlotRequest<'static>> {
    let request = |(part, watched): (usize, &WatchedKey)| SlotRequest {
        task_part_id: part as u32,
        ..Internal::Version { key: &watched.key }.to(watched.slot, watched.database)
    };
    keys.iter().enumerate().map(request).collect()
}

/// WATCH: fetches from each key's leader a token for the key's current state.
pub(crate) fn watch_task(mut keys: Vec<WatchedKey>) -> Task {
    Task::new(OnDisconnect::Cancel, async move {
        let answers = call::slots(version_requests(&keys)).await;
        for (key, answer) in keys.iter_mut().zip(answers) {
            key.version = Version::unpacked(value::integer(&answer?).unwrap_or(0) as u64);
        }
        with_shard(|shard| {
            let client = shard.tasks().running.0;
            if let Some(session) = shard.session_of_task() {
                session.watched.add(keys);
            }
            shard.connections.update_charge(client);
        });
        Ok(b"+OK\r\n".into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_watched_once_with_its_first_version() {
        let mut list = WatchList::default();
        let at = |key: &[u8], seq| WatchedKey {
            key: key.to_vec(),
            database: Database::FIRST,
            slot: Slot::default(),
            version: Version::unpacked(seq),
        };
        list.add(vec![at(b"b", 1), at(b"a", 2), at(b"b", 1)]);
        list.add(vec![at(b"b", 3), at(b"c", 3)]);
        assert_eq!(list.memory_bytes(), 3 * (1 + WATCHED_KEY_OVERHEAD_BYTES));
        let keys = list.into_keys();
        let watched: Vec<_> = keys.iter().map(|w| (&w.key[..], w.version.packed())).collect();
        assert_eq!(watched, [(&b"a"[..], 2), (b"b", 1), (b"c", 3)]);
    }
}
