//! Dispatches a server command to its handler.

use piccolo_command::SessionCommand;
use piccolo_command::server::ServerCommand;
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;

use super::{ServerCommands, info, memory, persistence, stateless};
use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::select::selectable_database;
use crate::shard::clients::session::{ListenerKind, Pause, ReplyMode, Session};
use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::queue::WatchList;
use crate::shard::features::users::login::Credentials;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::protocol::write_reply;
use crate::shard::runtime::broadcast::{AnswerMergeFormat, PeerQuery, begin_broadcast};
use crate::shard::runtime::task::Task;
use crate::shard::runtime::task_runner::begin_task;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// One call of a server command: the calling client, and the parts of the shard that it borrows.
pub(crate) struct ServerCommandCall<'a> {
    pub(crate) connection_id: ConnectionId,
    pub(crate) server_commands: &'a mut ServerCommands,
    pub(crate) clients: &'a mut Clients,
    pub(crate) slots: &'a mut Slots,
    pub(crate) env: &'a mut ShardEnv,
}

impl ServerCommandCall<'_> {
    /// Answers a command. `bytes` is its size, which CLIENT LIST reports. Returns false if it must
    /// wait for earlier commands.
    pub(crate) fn answer(&mut self, which: SessionCommand, args: &Args<'_>, bytes: usize) -> bool {
        let Some(session) = self.session_mut() else { return true };
        match which {
            // A client with CLIENT REPLY OFF still expects the reply to RESET.
            SessionCommand::Reset if session.reply_mode == ReplyMode::Off => {
                session.reply_mode = ReplyMode::On;
            }
            SessionCommand::Readonly | SessionCommand::Readwrite => {
                session.set_mode_flag(b'r', which == SessionCommand::Readonly);
            }
            _ => {}
        }
        session.running_server_command_bytes = bytes;
        let done = self.run(which, args);
        if let Some(session) = self.session_mut() {
            session.running_server_command_bytes = 0;
        }
        done
    }

    /// Runs the command's handler. Returns false if it must wait for earlier commands.
    fn run(&mut self, command: SessionCommand, args: &Args<'_>) -> bool {
        use SessionCommand as C;
        match command {
            C::Multi => self.multi(),
            C::Exec => return self.exec(),
            C::Discard => self.discard(),
            C::Watch => return self.watch(args),
            C::Unwatch => {
                if let Some(session) = self.clients.connections.session(self.connection_id) {
                    session.watched = WatchList::default();
                }
                self.send_ok();
            }
            C::Quit => {
                self.send_ok();
                self.clients.connections.close_after_replies(self.connection_id);
            }
            C::Client => return self.client(args),
            C::Configure => return self.run_config_subcommand(args),
            C::Slowlog => return self.slowlog(args),
            C::Shutdown => return self.shutdown(args),
            C::Hello => return self.hello(args),
            C::Auth => return self.auth(args),
            C::Select => self.select(args.get(1)),
            C::Reset => {
                self.select_database(Database::FIRST);
                self.send_reply(|reply| reply.status("RESET"));
                if let Some(session) = self.clients.connections.session(self.connection_id) {
                    session.reset();
                    session.set_credentials(&self.env.context.users, Credentials::Implicit);
                }
            }
            C::Cluster => return self.cluster(args),
            C::Info if info::requests_keyspace_section(args) && !self.is_at_sentinel_port() => {
                return self.info_with_keyspace(args);
            }
            _ => self.send_answer(|call, reply| call.stateless_answer(command, args, reply)),
        }
        true
    }

    /// Runs a command of [`piccolo_command::server`]. Returns false if it must wait for earlier
    /// commands.
    #[cold]
    pub(crate) fn server(&mut self, which: ServerCommand, args: &Args<'_>) -> bool {
        match which {
            ServerCommand::Monitor => self.monitor(),
            ServerCommand::Save => self.save(),
            ServerCommand::ReplConf => self.replconf(args),
            ServerCommand::Sync => self.sync(),
            ServerCommand::BgSave => self.background_save(args),
            ServerCommand::ClusterScan => self.cluster_scan(args),
            ServerCommand::Migrate => self.migrate(args),
            ServerCommand::PiccoloBackup => self.backup_or_restore(args, false),
            ServerCommand::PiccoloRestore => self.backup_or_restore(args, true),
            ServerCommand::MemoryPurge => {
                self.broadcast(&ShardRequest::PurgeMemory, AnswerMergeFormat::Ok)
            }
            _ => {
                self.send_answer(|call, reply| call.immediate_answer(which, args, reply));
                true
            }
        }
    }

    /// Answers one of those commands that waits for nothing, and so may be in a transaction.
    pub(super) fn immediate_answer(
        &self,
        which: ServerCommand,
        args: &Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        let context = &self.env.context;
        match which {
            ServerCommand::BgRewriteAof => persistence::request_rewrite(context, reply),
            ServerCommand::ModuleList => piccolo_command::modules::write_list(reply),
            ServerCommand::ReplicaOf => stateless::replicaof(self.listener_kind(), args, reply),
            ServerCommand::MemoryStats => memory::write_stats(context, reply),
            ServerCommand::MemoryDoctor => {
                let client_bytes_max = self.clients.connections.budget.bytes_max() as u64;
                reply.verbatim(*b"txt", &memory::diagnose(context, client_bytes_max));
            }
            _ => reply.error("ERR Command not allowed inside a transaction"),
        }
    }

    /// MONITOR replies once every shard knows of the listener, which then misses no command.
    fn monitor(&mut self) -> bool {
        let is_begun = self.broadcast(&ShardRequest::UpdateMonitors, AnswerMergeFormat::Ok);
        if is_begun {
            self.audit("monitor", b"");
            self.clients.add_monitor(self.env, self.connection_id);
        }
        is_begun
    }

    /// SELECT: switches the connection to the database that `word` names, or replies with an error.
    fn select(&mut self, word: &[u8]) {
        match selectable_database(&self.env.context, self.listener_kind(), word) {
            Ok(database) => {
                self.select_database(database);
                self.send_ok();
            }
            Err(text) => self.send_error(&text),
        }
    }

    /// Switches a connection to another database. If keys then map to other slots, the commands
    /// that were read ahead are parsed again.
    fn select_database(&mut self, database: Database) {
        let Some(session) = self.clients.connections.session(self.connection_id) else { return };
        let previous = std::mem::replace(&mut session.database, database);
        let locator = &self.env.context.locator;
        if locator.database_slot(previous) != locator.database_slot(database) {
            // Commands that were read ahead now map to other slots. This pause ends at once, but
            // makes them be parsed again.
            session.pause = Pause::UntilPendingAtMost(usize::MAX);
            self.clients.connections.mark_ready(self.connection_id);
        }
    }

    /// Runs a request in this shard and sends it to the siblings; the caller gets their answers
    /// merged by `format`. Returns false if it must wait for earlier commands.
    pub(super) fn broadcast(&mut self, request: &ShardRequest, format: AnswerMergeFormat) -> bool {
        self.broadcast_with_peers(request, None, format)
    }

    /// As [`Self::broadcast`], and also merges the answers of other nodes.
    pub(super) fn broadcast_with_peers(
        &mut self,
        request: &ShardRequest,
        peers: Option<PeerQuery>,
        format: AnswerMergeFormat,
    ) -> bool {
        let Self { connection_id, server_commands, clients, slots, env } = self;
        let begun =
            begin_broadcast(&mut clients.connections, env, *connection_id, request, peers, format);
        let Some(task) = begun else { return false };
        let answer = server_commands.run_shard_request(clients, slots, env, request);
        clients.connections.task_queue.push_shard_answer(task, answer);
        true
    }

    /// Starts a task for the caller. Returns false if it must wait for earlier commands.
    pub(super) fn begin_task(&mut self, make: impl FnOnce() -> Task) -> bool {
        begin_task(&mut self.clients.connections, &mut self.env.context, self.connection_id, make)
    }

    /// The caller's session; `None` if the command has closed its connection.
    pub(super) fn session(&self) -> Option<&Session> {
        Some(&self.clients.connections.get(self.connection_id)?.session)
    }

    pub(super) fn session_mut(&mut self) -> Option<&mut Session> {
        self.clients.connections.session(self.connection_id)
    }

    /// The port on which the caller has connected.
    pub(super) fn listener_kind(&self) -> ListenerKind {
        self.session().map_or(ListenerKind::Client, |session| session.listener_kind)
    }

    pub(super) fn resp3(&self) -> bool {
        self.session().is_some_and(|session| session.resp3)
    }

    pub(super) fn is_at_sentinel_port(&self) -> bool {
        self.session().is_some_and(|session| session.is_at_sentinel_port)
    }

    /// Records in the audit log what the caller has done.
    pub(super) fn audit(&self, event: &'static str, detail: &[u8]) {
        if let Some(session) = self.session().filter(|it| !it.login.is_loader) {
            self.env.context.users.shared.audit.record(event, session.actor(), detail);
        }
    }

    pub(super) fn send_reply(&mut self, write: impl FnOnce(&mut Reply<'_>)) {
        self.clients.connections.send_reply(self.connection_id, write);
    }

    /// As [`Self::send_reply`], for a reply that needs the state of the shard.
    pub(super) fn send_answer(&mut self, write: impl FnOnce(&mut Self, &mut Reply<'_>)) {
        let bytes = write_reply(self.resp3(), |reply| write(self, reply));
        self.send_reply(|reply| reply.raw(&bytes));
    }

    /// Replies with an error. Always returns true: the command need not wait.
    pub(super) fn refuse(&mut self, text: &str) -> bool {
        self.send_error(text);
        true
    }

    pub(super) fn send_ok(&mut self) {
        self.send_reply(|reply| reply.status("OK"));
    }

    pub(super) fn send_error(&mut self, text: &str) {
        self.clients.connections.send_error(self.connection_id, text);
    }
}
