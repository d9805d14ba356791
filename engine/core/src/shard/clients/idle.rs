//! Enforces `timeout`. A periodic check compares each client's progress with that at the previous
//! check, so reads and writes record nothing for it.

use std::time::Duration;

use piccolo_schema::time::Moment;

use super::Clients;
use super::connection::Connection;
use crate::shard::context::settings::output_limits::ClientClass;
use crate::shard::env::ShardEnv;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;

/// A client is closed at most two checks late: a second, as in Redis.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A client's progress, and since when it is unchanged.
#[derive(Debug)]
pub(crate) struct Idleness {
    /// The bytes received, the bytes to send, and the pending replies.
    progress: (u64, usize, usize),
    since: Moment,
}

impl Clients {
    /// Also observes clients without a `timeout`, so that setting one closes idle clients at once.
    pub(super) fn close_idle_clients(&mut self, active: &[ConnectionId], env: &mut ShardEnv) {
        let now = env.context.now.moment;
        if now.since(self.idleness_checked_at) < CHECK_INTERVAL {
            return;
        }
        self.idleness_checked_at = now;
        let timeout = Duration::from_secs(env.context.settings.idle_seconds_max);
        for &client in active {
            let Some(connection) = self.connections.get_mut(client) else { continue };
            if observe_idle_time(connection, now) < timeout || timeout.is_zero() {
                continue;
            }
            // The node itself may have stopped reading a long command.
            let is_sending = connection.inbox.has_long_command() && connection.accepts_commands();
            if !is_sending || self.read_limit(&env.context, client) > 0 {
                self.connections.report_limit(&env.context, client, ClientLimit::IdleTime);
                self.disconnect(env, client);
            }
        }
    }
}

fn observe_idle_time(connection: &mut Connection, now: Moment) -> Duration {
    if is_exempt(connection) {
        connection.session.idleness = None;
        return Duration::ZERO;
    }
    let Connection { outbox, session, .. } = connection;
    let progress = (session.received_bytes, outbox.unsent_bytes(), session.replies.len());
    session.idleness.take_if(|it| it.progress != progress);
    let idleness = session.idleness.get_or_insert(Idleness { progress, since: now });
    now.since(idleness.since.max(session.info.last_active_at))
}

/// Whether a client waits for the node, or is silent by design. Native clients send no keepalive.
fn is_exempt(connection @ Connection { outbox, session, .. }: &Connection) -> bool {
    connection.is_blocked
        || connection.is_in_ready_queue
        || connection.awaits_unpause()
        || !session.replies.is_empty() && outbox.unsent_bytes() == 0
        || session.class() != ClientClass::Normal
        || session.is_monitor()
        || session.has_native_hello()
}
