//! Disconnects clients that harm others: clients that do not read, use the largest part of an
//! exhausted memory budget, or send a long command too slowly.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_store::allocator;

use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connection;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;
use crate::shard::transport::outbox::OUTPUT_BYTES_MAX;

/// Time that a client may read nothing while its output buffer is over the limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that such a client then has to start reading. Its input is discarded, so that a client that
/// writes everything before it reads gets to read, and finds the error.
const READ_GRACE: Duration = Duration::from_secs(2);

/// The last reply of such a client.
const CUT_OFF: &str = "ERR closing the connection: more than 64 MiB of replies were unread for 10 \
     s. Read while you write, or send fewer commands at once.";

impl Clients {
    /// Sends an error to clients that have left too many replies unread for too long, and then
    /// disconnects them.
    pub(crate) fn check_stalled_readers(&mut self, env: &mut ShardEnv) {
        let (now, mut late, mut gone) = (env.context.now.moment, Vec::new(), Vec::new());
        for connection in self.connections.iter_mut() {
            if let Some(since) = connection.cut_off_at {
                gone.extend((now.since(since) > READ_GRACE).then_some(connection.id));
            } else if is_stuck(connection, now) {
                late.push(connection.id);
            }
        }
        for connection_id in late {
            self.begin_cut_off(env, connection_id);
        }
        for connection_id in gone {
            self.disconnect(env, connection_id);
        }
    }

    fn begin_cut_off(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        report(&mut env.context, connection, "does not read its replies");
        if connection.session.native.is_some() {
            // The native protocol has no final message for this case.
            return self.disconnect(env, connection_id);
        }
        connection.cut_off_at = Some(env.context.now.moment);
        connection.inbox = Inbox::default();
        self.input_limiter.remove(connection_id);
        self.send_error(connection_id, CUT_OFF);
        self.close_after_replies(connection_id);
    }

    /// Disconnects a client whose stalled long command blocks the long commands of others.
    pub(crate) fn check_slow_uploads(&mut self, env: &mut ShardEnv) {
        let (connections, paused) = (&self.connections, self.pause.is_some());
        let can_be_read = |connection_id| !paused && connections.can_be_read(connection_id);
        let Some(connection_id) =
            self.input_limiter.stalled_connection(env.context.now.moment, can_be_read)
        else {
            return;
        };
        self.cut_off(
            env,
            connection_id,
            "sends a large command too slowly while other clients wait",
        );
    }

    /// Enforces the budget at once if a client's memory grew while the budget was exhausted.
    #[inline]
    pub(crate) fn enforce_budget_if_overdrawn(&mut self, slots: &Slots, env: &mut ShardEnv) {
        if self.connections.budget.is_overdrawn {
            self.enforce_budget(slots, env);
        }
    }

    /// Keeps all clients together within the memory budget by disconnecting the client with the
    /// most unread bytes. If that client belongs to another shard, that shard disconnects it.
    #[cold]
    pub(crate) fn enforce_budget(&mut self, slots: &Slots, env: &mut ShardEnv) {
        loop {
            // Recount after each disconnect: shared values are now charged to the other clients.
            self.connections.update_all_charges();
            self.connections.budget.is_overdrawn = false;
            let unread = self
                .connections
                .iter()
                .map(|connection| (connection.unread_bytes(), connection.id));
            let most = unread.max();
            let shared = &env.context.shared;
            let most_unread = most.map_or(0, |(most, _)| most as u64);
            shared[usize::from(env.context.index)].largest_client_bytes.set(most_unread);
            let Some((most, connection_id)) = most else { break };
            let others = shared.iter().map(|shared| shared.largest_client_bytes.get()).max();
            let budget = &self.connections.budget;
            if most == 0 || budget.bytes() <= budget.bytes_max() || others > Some(most as u64) {
                break;
            }
            let bytes_max = budget.bytes_max();
            let why = format!(
                "has the most unread replies ({most} bytes), and all clients together exceed their \
                 budget of {bytes_max} bytes"
            );
            self.cut_off(env, connection_id, &why);
        }
        // Flushed tables are freed lazily: wait for that before returning memory to the OS.
        let entry_bytes = env.context.counters.tally.bytes();
        if !slots.has_dropped_tables()
            && self.connections.budget.should_release_memory(entry_bytes, env.context.now.moment)
        {
            allocator::release_free_memory();
        }
    }

    fn cut_off(&mut self, env: &mut ShardEnv, connection_id: ConnectionId, why: &str) {
        if let Some(connection) = self.connections.get(connection_id) {
            report(&mut env.context, connection, why);
            self.disconnect(env, connection_id);
        }
    }
}

fn report(context: &mut Context, connection: &Connection, why: &str) {
    context.warn(format!("client {} {why}: disconnected", connection.session.address));
    context.counters.slow_clients_closed += 1;
}

/// Tracks since when a client has read nothing although its output is over the limit. Returns
/// whether that has lasted too long.
fn is_stuck(connection: &mut Connection, now: Moment) -> bool {
    let Connection { outbox, session, .. } = connection;
    let unsent = outbox.unsent_bytes();
    if unsent == 0 || unsent + session.replies.offered_bytes() <= OUTPUT_BYTES_MAX {
        session.stuck_since = None;
        return false;
    }
    now.since(*session.stuck_since.get_or_insert(now)) > STALL_TIMEOUT
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::testing::{connect, leader};
    use crate::shard::turn::TICK_INTERVAL;
    use crate::shard::{Shard, task};

    fn wait(shard: &mut Shard, time: Duration) {
        for _ in 0..time.as_millis() / TICK_INTERVAL.as_millis() + 2 {
            shard.set_now(Now {
                moment: shard.env.context.now.moment + TICK_INTERVAL,
                ..Now::default()
            });
            shard.turn();
        }
    }

    /// Acts as a client that writes all its commands before it reads.
    fn write_all(shard: &mut Shard, client: ConnectionId, mut unread: &[u8]) -> usize {
        while shard.read_capacity(client) > 0 && !unread.is_empty() {
            let (now, later) = unread.split_at(unread.len().min(64 << 10));
            shard.received(client, now);
            while shard.deadline() <= shard.env.context.now.moment {
                shard.turn();
            }
            unread = later;
        }
        unread.len()
    }

    #[test]
    fn a_client_that_writes_too_much_before_reading_gets_an_error() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        let set = task::command(&[b"SET", b"k", &vec![b'x'; 100_000]]);
        let input = [set, task::command(&[b"GET", b"k"]).repeat(100_000)].concat();
        let left = write_all(&mut shard, client, &input);
        assert!(left > 0, "nothing more is read");
        wait(&mut shard, STALL_TIMEOUT);
        assert_eq!(write_all(&mut shard, client, &input[input.len() - left..]), 0);
        let unsent = shard.output(client);
        assert!(unsent.ends_with(format!("x\r\n-{CUT_OFF}\r\n").as_bytes()));
        let bytes = unsent.len();
        assert!(!shard.sent(client, bytes - 1), "it may read for as long as it does");
        wait(&mut shard, READ_GRACE / 2);
        assert!(shard.sent(client, 1), "and is closed then");
    }

    #[test]
    fn a_client_that_reads_nothing_in_the_grace_time_is_disconnected() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        let set = task::command(&[b"SET", b"k", &vec![b'x'; 100_000]]);
        let input = [set, task::command(&[b"GET", b"k"]).repeat(100_000)].concat();
        write_all(&mut shard, client, &input);
        wait(&mut shard, STALL_TIMEOUT);
        assert!(shard.clients.connections.get(client).is_some());
        wait(&mut shard, READ_GRACE);
        assert!(shard.clients.connections.get(client).is_none());
        assert_eq!(shard.env.context.counters.slow_clients_closed, 1);
    }
}
