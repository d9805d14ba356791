//! Executes the commands that were received from a client before its connection closed.
//!
//! Redis executes a command as soon as it has read it, so applications send writes and exit. Here a
//! command may wait for other slots, and an early reply makes the client's host reset the
//! connection. The session therefore outlives its socket, and still counts as a client.

use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor};

use super::Clients;
use super::connection::Connection;
use super::session::ReplyMode;
use crate::shard::env::ShardEnv;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::outbox::Outbox;

impl Clients {
    /// Handles the end of a client's socket.
    pub(crate) fn on_socket_closed(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        match self.connections.get_mut(connection_id).filter(|it| has_commands_to_execute(it)) {
            Some(connection) => {
                connection.eof_received = true;
                if connection.session.native.is_none() {
                    // This also turns the fast path off, so that reads are skipped.
                    connection.session.reply_mode = ReplyMode::Off;
                }
                self.draining.insert(connection_id);
                self.discard_output(connection_id);
            }
            None => self.on_closed(env, connection_id),
        }
    }

    /// Discards the replies to clients without a socket, and removes those that are done.
    #[cold]
    pub(super) fn drain_closed_clients(&mut self, env: &mut ShardEnv) {
        for connection_id in std::mem::take(&mut self.draining) {
            self.on_socket_closed(env, connection_id);
        }
    }

    /// Removes the clients without a socket, whose remaining commands would only get BUSY.
    pub(crate) fn drop_closed_clients(&mut self, env: &mut ShardEnv) {
        for connection_id in std::mem::take(&mut self.draining) {
            self.on_closed(env, connection_id);
        }
    }

    /// Empties the outbox, and resumes what has waited for space in it.
    fn discard_output(&mut self, connection_id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        if connection.outbox.unsent_bytes() == 0 {
            return;
        }
        connection.outbox = Outbox::default();
        if connection.should_fetch_long_reply() {
            self.connections.long_reply_fetches_due.push(connection_id);
        }
        self.connections.update_charge(connection_id);
        self.connections.mark_ready(connection_id);
    }
}

/// Whether a command is of no use without its reply. A read-only script may still publish.
pub(super) fn only_replies(command: &Command) -> bool {
    command.flags.contains(Flags::READONLY)
        && !command.flags.contains(Flags::BLOCKING)
        && !matches!(command.executor, Executor::Script(_))
}

/// As in Redis, the commands behind a blocked one are dropped. That includes a pop whose reply was
/// not sent, because its elements are put back.
fn has_commands_to_execute(connection: &Connection) -> bool {
    let Connection { inbox, session, is_closing, is_in_ready_queue, .. } = connection;
    // Otherwise the input is only the start of a command.
    let may_be_complete = *is_in_ready_queue || !connection.accepts_commands();
    let has_input = inbox.len() > 0 && may_be_complete && !is_closing;
    (has_input || session.replies.has_deferred() || session.batch.is_some())
        && session.blocked.is_none()
        && session.unsent_pops.is_none()
}
