//! MONITOR: passes the commands of this shard's clients to the node's
//! [feed](piccolo_command::monitor::MonitorFeed), and the feed's lines to this shard's listeners.
//!
//! While the node has a listener, every command takes the branch of the slow path that checks
//! permissions. So no other path tests for listeners.

use piccolo_command::monitor::{BACKLOG_BYTES_MAX, Lines, Origin};
use piccolo_command::{Command, Executor, SessionCommand, find};
use piccolo_resp::Args;
use piccolo_schema::database::Database;

use super::Clients;
use super::connection::{Connection, Connections};
use super::dispatch::Invocation;
use super::dispatch::select::selectable_database;
use super::session::Session;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// Whether listeners have seen a client's latest command. A command that waits is dispatched
/// several times, and must appear once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shown {
    No,
    Yes,
    /// It will be dispatched again.
    AndWaiting,
}

impl Clients {
    /// Makes a client a listener, for the commands from now on.
    pub(crate) fn add_monitor(&mut self, env: &mut ShardEnv, client: ConnectionId) {
        self.update_monitors(env);
        if let Some(session) = self.connections.session(client).filter(|it| !it.is_monitor()) {
            session.info.mode_flags.insert(b'O');
            self.monitors.push(client);
            self.update_monitors(env);
        }
    }

    /// Publishes a command that is about to run. Queued commands are published with their EXEC.
    #[cold]
    pub(super) fn show_to_monitors(
        &mut self,
        slots: &Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
    ) {
        let Some(session) = self.connections.session(call.connection_id) else { return };
        let is_repeated = std::mem::replace(&mut session.shown, Shown::Yes) == Shown::AndWaiting;
        if is_repeated || session.queues(call.command) {
            return;
        }
        let (context, mut lines, mut database) = (&env.context, Lines::default(), session.database);
        let mut push = |command: &Command, args: &Args<'_>| {
            if matches!(command.executor, Executor::Session(SessionCommand::Select)) {
                let selected = selectable_database(context, session.listener_kind, args.get(1));
                database = selected.unwrap_or(database);
            }
            lines.push(origin(slots, context, session, database), command, args);
        };
        if matches!(call.command.executor, Executor::Session(SessionCommand::Exec)) {
            let transaction = session.transaction.iter().filter(|it| !it.has_queueing_error);
            for queued in transaction.flat_map(|it| &it.commands) {
                queued.with_args(|args| push(queued.command, args));
            }
        }
        push(call.command, &call.args);
        context.users.shared.audit.monitor.publish(&lines);
        // A listener expects the reply to its own command before the line.
        if !session.is_monitor() {
            self.update_monitors(env);
        }
    }

    /// Delivers the feed's lines, wakes the siblings for theirs, and notes whether the node has
    /// listeners. Disconnects a listener that would miss a line or has lost its permission.
    #[cold]
    pub(crate) fn update_monitors(&mut self, env: &mut ShardEnv) {
        let (Self { monitors, connections, .. }, ShardEnv { context, mesh, .. }) =
            (&mut *self, &mut *env);
        monitors.retain(|id| connections.get(*id).is_some_and(|it| it.session.is_monitor()));
        let feed = &context.users.shared.audit.monitor;
        let lines = feed.take(context.index, !monitors.is_empty(), |sibling| {
            mesh.notify(sibling, ShardRequest::UpdateMonitors);
        });
        if feed.is_active() != context.is_monitored {
            context.is_monitored = !context.is_monitored;
            context.update_skips_checks();
            connections.forget_shown_commands();
        }
        for index in 0..self.monitors.len() {
            let client = self.monitors[index];
            if !self.connections.session(client).is_some_and(|it| may_monitor(it)) {
                self.disconnect(env, client);
            } else if !lines.is_empty() && !self.connections.send_lines(client, &lines) {
                self.disconnect_slow_client(env, client, "does not keep up with MONITOR");
            }
        }
    }
}

impl Connections {
    /// Sends lines after the client's pending replies. Returns false if they exceed its limit.
    fn send_lines(&mut self, client: ConnectionId, lines: &Lines) -> bool {
        let Some(Connection { outbox, session, is_closing: false, .. }) = self.get_mut(client)
        else {
            return true;
        };
        let unread = outbox.unsent_bytes() + session.replies.ready_bytes();
        match lines.bytes().filter(|bytes| unread + bytes.len() <= BACKLOG_BYTES_MAX) {
            None => return false,
            Some(bytes) if session.replies.is_empty() => outbox.bytes.extend_from_slice(bytes),
            Some(bytes) => session.replies.push_ready(bytes),
        }
        self.mark_dirty(client);
        true
    }

    /// [`Shown`] is not kept up to date while the node has no listener.
    fn forget_shown_commands(&mut self) {
        for client in self.iter().map(|it| it.id).collect::<Vec<_>>() {
            if let Some(session) = self.session(client) {
                session.shown = Shown::No;
            }
        }
    }
}

/// The origin of a command that the client calls now.
pub(super) fn origin(
    slots: &Slots,
    context: &Context,
    session: &Session,
    database: Database,
) -> Origin<impl std::fmt::Display> {
    let time = slots.scripts.time.since_epoch(context.now.wall);
    Origin { time, database, client: session.info.monitored_address() }
}

fn may_monitor(session: &Session) -> bool {
    let restricted = session.login.user.as_ref().zip(find(b"monitor"));
    session.authenticated
        && restricted.is_none_or(|(user, monitor)| user.check_command(monitor, b"").is_ok())
}
