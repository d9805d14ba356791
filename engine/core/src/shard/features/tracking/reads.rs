//! Finds the keys that a tracking client reads, in time for their TRACK to precede any change.
//!
//! A command names its keys. A script whose source does not show its keys runs at a coordinator,
//! which sees each call, and has the keys tracked before it releases their locks.

use piccolo_command::script::cache::ScriptSha;
use piccolo_command::script::{ScriptReads, declared_keys};
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor, ScriptGivenBy, SessionCommand};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use std::collections::BTreeSet;

use super::Tracking;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;

/// The longest request whose keys are tracked; those of a longer one are invalidated at once.
/// A longer request may use the bulk link, where it can overtake its TRACK.
const TRACKED_REQUEST_BYTES_MAX: usize = ORDINARY_BYTES_MAX / 2;

/// The keys that scripts have passed to read-only commands, each with its database.
pub(crate) type ReadKeys = BTreeSet<(Database, Vec<u8>)>;

/// A command that a tracking client is about to send.
struct Read<'a> {
    client: ConnectionId,
    database: Database,
    command: &'static Command,
    args: &'a Args<'a>,
    /// The source, if the command is a script.
    script: Option<&'a [u8]>,
    /// The size of the request that carries the command.
    request_bytes: usize,
}

impl Tracking {
    /// Tracks the keys that a command reads, or that EXEC will read. Call it before they are sent.
    pub(crate) fn track_reads(&mut self, io: &mut ShardIo<'_>, call: &Invocation<'_>) {
        let Invocation { connection_id: client, command, ref args, resp_bytes, .. } = *call;
        let Some(session) = io.connections.session(client).filter(|it| it.tracks_reads()) else {
            return;
        };
        let database = session.database;
        if session.transaction.is_some() {
            if matches!(command.executor, Executor::Session(SessionCommand::Exec)) {
                self.track_transaction(io, client);
            }
            return;
        }
        let cached;
        let script = match command.executor {
            Executor::Script(ScriptGivenBy::Text | ScriptGivenBy::Function) => Some(args.get(1)),
            // If the source is not cached, it is fetched, and the command is dispatched again.
            Executor::Script(ScriptGivenBy::Name) => {
                let name = ScriptSha::parse(args.get(1));
                cached = name.and_then(|name| io.slots.scripts.cache.get(&name).cloned());
                cached.as_deref()
            }
            _ => None,
        };
        let added_bytes = script.map_or(0, |text| text.len().saturating_sub(args.get(1).len()));
        let request_bytes = resp_bytes.len() + added_bytes;
        self.track_command(io, &Read { client, database, command, args, script, request_bytes });
    }

    /// Tracks the keys that the client's queued commands will read at EXEC.
    fn track_transaction(&mut self, io: &mut ShardIo<'_>, client: ConnectionId) {
        let Some(session) = io.connections.session(client) else { return };
        let Some(mut transaction) = session.transaction.take() else { return };
        let request_bytes = transaction.memory_bytes() + session.watched.memory_bytes();
        for queued in transaction.commands.iter_mut().filter(|it| it.precomputed_reply.is_empty()) {
            let (database, command) = (queued.database, queued.command);
            let needs_coordinator = queued.with_args(|args| {
                let script = matches!(command.executor, Executor::Script(_)).then(|| args.get(1));
                let read = Read { client, database, command, args, script, request_bytes };
                self.track_command(io, &read)
            });
            if needs_coordinator {
                queued.slot = None;
            }
        }
        if let Some(session) = io.connections.session(client) {
            session.transaction = Some(transaction);
        }
    }

    /// Tracks the keys that one command reads, or invalidates them if they cannot be tracked.
    /// Returns true for a script whose keys only a coordinator can find.
    fn track_command(&mut self, io: &mut ShardIo<'_>, read: &Read<'_>) -> bool {
        let Read { client, database, command, args, script, request_bytes } = *read;
        let (context, scripts) = (&io.env.context, &mut io.slots.scripts);
        let keys: Vec<usize> = match script.map(|text| scripts.reads(&context.hasher, text, args)) {
            None if command.flags.contains(Flags::READONLY) => command.keys(args).collect(),
            None | Some(ScriptReads::Nothing) => return false,
            Some(ScriptReads::DeclaredKeys) => {
                declared_keys(args.get(2), args.len()).unwrap_or_default().collect()
            }
            Some(ScriptReads::AnyKeys) => {
                let port = io.connections.session(client).map(|session| session.listener_kind);
                let has_coordinator = port.is_some_and(transactions::are_available);
                if !has_coordinator {
                    self.invalidations.add_flush(client);
                }
                return has_coordinator;
            }
        };
        for key in keys.into_iter().map(|index| args.get(index)) {
            if request_bytes > TRACKED_REQUEST_BYTES_MAX {
                self.invalidations.add_key(client, key.to_vec().into());
            } else {
                self.track(io, client, database, key);
            }
        }
        let key_count = self.key_count();
        self.evict(io);
        if self.key_count() < key_count {
            io.connections.report_limit(&io.env.context, client, ClientLimit::TrackedKeys);
        }
        false
    }

    /// Tracks the keys that scripts have read in the running task, a coordinator.
    pub(crate) fn track_reads_of_task(&mut self, io: &mut ShardIo<'_>, keys: ReadKeys) {
        let (client, _) = io.tasks().running;
        if self.clients.contains(&client) {
            for (database, key) in keys {
                self.track(io, client, database, &key);
            }
        }
    }
}
