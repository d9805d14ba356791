//! Finds clients that harm others: clients that do not read, use the largest part of an
//! exhausted memory budget, or send a long command too slowly.

use std::time::Duration;

use piccolo_schema::time::Moment;

use super::budget::ClientMemoryBudget;
use crate::shard::clients::Clients;
use crate::shard::clients::connection::{Connection, Connections};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::peers::offers::LONG_REPLY_QUEUED_BYTES_MAX;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;
use crate::shard::transport::outbox::OUTPUT_BYTES_MAX;

/// Time that a client may read nothing while its output buffer is over the limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that a client that was cut off has to start reading. Its input is discarded, so that a
/// client that writes everything before it reads gets to read, and finds the error.
const CUT_OFF_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The same for a stalled reader while nothing else needs its replies' memory. Its error comes
/// after all of those replies.
const LONG_GRACE_PERIOD: Duration = Duration::from_mins(5);

/// The last reply of a stalled reader.
const STALLED_READER_ERROR: &str = "ERR closing the connection: more than 64 MiB of replies were \
     unread for 10 s. Read while you write, send fewer commands at once, or set \
     client-output-buffer-limit.";

impl Clients {
    /// Cuts off clients that have stopped reading, and disconnects those whose grace period is
    /// over. A client with a configured output limit goes on instead, up to that limit.
    pub(crate) fn cut_off_stalled_readers(&mut self, active: &[ConnectionId], env: &mut ShardEnv) {
        let now = env.context.now.moment;
        for &connection_id in active {
            let Connections { table, output_limiter, budget, .. } = &mut self.connections;
            let Some(connection) = table.get_mut(connection_id) else { continue };
            if let Some(since) = connection.cut_off_at {
                if now.since(since) > grace_period(connection, budget) {
                    self.disconnect(env, connection_id);
                }
                continue;
            }
            let has_read = connection.session.not_reading_since.is_none();
            let was_unbounded = std::mem::take(&mut connection.outbox.is_unbounded);
            if output_limiter.configured_limit(&connection.session).is_none() {
                if check_read_stall_timeout(connection, OUTPUT_BYTES_MAX, now) {
                    self.cut_off(env, connection_id);
                }
                continue;
            }
            // The replies of other nodes already wait at this size.
            let is_stalled =
                check_read_stall_timeout(connection, LONG_REPLY_QUEUED_BYTES_MAX - 1, now);
            // A client that reads keeps its backpressure, and so stays below its limit.
            connection.outbox.is_unbounded = is_stalled || was_unbounded && !has_read;
            if is_stalled && !was_unbounded {
                self.connections.long_reply_fetches_due.push(connection_id);
                self.connections.mark_ready(connection_id);
            }
        }
    }

    /// Logs a stalled reader, discards its input, and closes it after a last error. A native client
    /// is disconnected at once instead: its protocol has no final message for this case.
    fn cut_off(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        report_disconnect(&mut env.context, connection, "does not read its replies");
        if connection.session.native.is_some() {
            return self.disconnect(env, connection_id);
        }
        connection.cut_off_at = Some(env.context.now.moment);
        connection.session.is_stalled_reader = true;
        connection.inbox = Inbox::default();
        self.backpressure.input_limiter.remove(connection_id);
        self.connections.send_error(connection_id, STALLED_READER_ERROR);
        self.connections.close_after_replies(connection_id);
    }
}

/// Recounts the memory of the `active` clients. If it exceeds the budget, returns the client with
/// the most unread bytes and the reason to log, unless another shard has a client with more. Also
/// clears `is_overdrawn` and publishes this shard's largest unread size.
pub(crate) fn client_to_disconnect_for_budget(
    connections: &mut Connections,
    active: &[ConnectionId],
    context: &Context,
) -> Option<(ConnectionId, String)> {
    connections.update_charges(active);
    connections.budget.is_overdrawn = false;
    let clients = active.iter().filter_map(|id| connections.get(*id));
    let largest = clients.map(|client| (client.unread_reply_bytes(), client.id)).max();
    context
        .own_shared_counters()
        .largest_client_output_bytes
        .set(largest.map_or(0, |(bytes, _)| bytes as u64));
    let (bytes, connection_id) = largest?;
    let on_node =
        context.shared.iter().map(|shared| shared.largest_client_output_bytes.get()).max();
    let bytes_max = connections.budget.bytes_max();
    if bytes == 0 || connections.budget.bytes() <= bytes_max || on_node > Some(bytes as u64) {
        return None;
    }
    let why = format!(
        "has the most unread replies ({bytes} bytes), and all clients together exceed their \
         budget of {bytes_max} bytes"
    );
    Some((connection_id, why))
}

/// Logs and counts that a client is disconnected.
pub(crate) fn report_disconnect(context: &mut Context, connection: &Connection, why: &str) {
    context.warn(format!("client {} {why}: disconnected", connection.session.info.address));
    context.counters.slow_clients_closed += 1;
}

/// Popped elements that the client has not got return to their keys only at its disconnect, and
/// replies that other nodes offer take their memory until then. Transactions use smaller batches
/// above a quarter of the budget.
fn grace_period(Connection { session, .. }: &Connection, budget: &ClientMemoryBudget) -> Duration {
    let may_wait = session.is_stalled_reader
        && session.unsent_pops.is_none()
        && session.replies.offered_bytes() == 0
        && budget.bytes() < budget.bytes_max() / 4;
    if may_wait { LONG_GRACE_PERIOD } else { CUT_OFF_GRACE_PERIOD }
}

/// Tracks since when a client has read nothing although its output is over `bytes_max`. Returns
/// whether that has lasted too long.
fn check_read_stall_timeout(connection: &mut Connection, bytes_max: usize, now: Moment) -> bool {
    let Connection { outbox, session, .. } = connection;
    let unsent = outbox.unsent_bytes();
    if unsent == 0 || unsent + session.replies.offered_bytes() <= bytes_max {
        session.not_reading_since = None;
        return false;
    }
    now.since(*session.not_reading_since.get_or_insert(now)) > STALL_TIMEOUT
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{connect, leader};
    use crate::shard::{Shard, protocol};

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

    /// A client whose outbox is full, and a GET of 1 KB with a reply of 8 KB.
    fn client_with_full_outbox(shard: &mut Shard) -> (ConnectionId, Vec<u8>) {
        let (client, key) = (connect(shard), [b'k'; 1000]);
        let get = protocol::encode_command(&[b"GET", &key]);
        write_all(shard, client, &protocol::encode_command(&[b"SET", &key, &[b'x'; 8000]]));
        assert_eq!(write_all(shard, client, &get.repeat(8500)), 0);
        wait(shard, TICK_INTERVAL);
        (client, get)
    }

    #[test]
    fn a_client_that_writes_a_long_pipeline_before_reading_gets_every_reply() {
        let mut shard = leader(Now::default());
        let (client, get) = client_with_full_outbox(&mut shard);
        for _ in 0..3 {
            assert_eq!(write_all(&mut shard, client, &get.repeat(1500)), 0);
            wait(&mut shard, STALL_TIMEOUT / 2);
        }
        let mut received = 0;
        while let bytes @ 1.. = shard.output(client).len() {
            assert!(!shard.sent(client, bytes));
            received += bytes;
            shard.turn();
        }
        assert_eq!(received, "+OK\r\n".len() + 13_000 * ("$8000\r\n\r\n".len() + 8000));
    }

    #[test]
    fn an_unread_pipeline_is_buffered_only_within_half_of_the_budget() {
        let mut shard = leader(Now::default());
        shard.clients.connections.budget.bytes_max_override = Some(2 * (66 << 20));
        let (client, get) = client_with_full_outbox(&mut shard);
        assert_eq!(write_all(&mut shard, client, &get.repeat(2000)), 0);
        assert!(write_all(&mut shard, client, &get.repeat(2000)) > 0);
    }

    #[test]
    fn a_client_that_writes_too_much_before_reading_gets_an_error() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        let set = protocol::encode_command(&[b"SET", b"k", &vec![b'x'; 100_000]]);
        let input = [set, protocol::encode_command(&[b"GET", b"k"]).repeat(100_000)].concat();
        let left = write_all(&mut shard, client, &input);
        assert!(left > 0, "nothing more is read");
        wait(&mut shard, STALL_TIMEOUT);
        assert_eq!(write_all(&mut shard, client, &input[input.len() - left..]), 0);
        let unsent = shard.output(client);
        assert!(unsent.ends_with(format!("x\r\n-{STALLED_READER_ERROR}\r\n").as_bytes()));
        let bytes = unsent.len();
        assert!(!shard.sent(client, bytes - 1), "a client that reads stays connected");
        wait(&mut shard, CUT_OFF_GRACE_PERIOD / 2);
        assert!(shard.sent(client, 1), "it is closed after the last byte");
    }

    /// A client that has asked for `count` values of 1 MB, and then for `SET done 1`.
    fn client_that_does_not_read(shard: &mut Shard, limit: &str, count: usize) -> ConnectionId {
        let (client, other) = (connect(shard), connect(shard));
        let config = format!("CONFIG SET client-output-buffer-limit 'normal {limit} 0 0'\r\n");
        write_all(shard, other, format!("{config}SETRANGE k 999999 x\r\n").as_bytes());
        write_all(shard, client, ("GET k\r\n".repeat(count) + "SET done 1\r\n").as_bytes());
        client
    }

    /// Returns the number of bytes, and the last piece of them.
    fn read_all(shard: &mut Shard, client: ConnectionId) -> (usize, String) {
        let (mut total, mut last) = (0, String::new());
        while let output @ [_, ..] = shard.output(client) {
            let bytes = output.len();
            last = String::from_utf8_lossy(&output[bytes.saturating_sub(200)..]).into();
            shard.sent(client, bytes);
            shard.turn();
            total += bytes;
        }
        (total, last)
    }

    fn is_open(shard: &Shard, client: ConnectionId) -> bool {
        shard.clients.connections.get(client).is_some()
    }

    #[test]
    fn a_client_that_resumes_late_still_gets_the_error() {
        let mut shard = leader(Now::default());
        let client = client_that_does_not_read(&mut shard, "0", 120);
        wait(&mut shard, 3 * STALL_TIMEOUT);
        assert!(read_all(&mut shard, client).1.ends_with(&format!("-{STALLED_READER_ERROR}\r\n")));
    }

    #[test]
    fn a_client_that_reads_nothing_in_the_grace_time_is_disconnected() {
        for (budget, grace) in [(100 << 20, CUT_OFF_GRACE_PERIOD), (1 << 30, LONG_GRACE_PERIOD)] {
            let mut shard = leader(Now::default());
            shard.clients.connections.budget.bytes_max_override = Some(budget);
            let (client, _) = client_with_full_outbox(&mut shard);
            wait(&mut shard, STALL_TIMEOUT + grace / 2);
            assert!(is_open(&shard, client));
            wait(&mut shard, grace / 2);
            assert!(!is_open(&shard, client));
            assert_eq!(shard.env.context.counters.slow_clients_closed, 1);
        }
    }

    #[test]
    fn a_stalled_client_may_use_a_raised_limit_but_no_more() {
        for (count, stays) in [(120, true), (250, false)] {
            let mut shard = leader(Now::default());
            let client = client_that_does_not_read(&mut shard, "200mb", count);
            wait(&mut shard, 2 * STALL_TIMEOUT);
            assert_eq!(is_open(&shard, client), stays);
            if stays {
                let other = connect(&mut shard);
                write_all(&mut shard, other, b"EXISTS done\r\n");
                assert_eq!(shard.output(other), b":1\r\n");
                assert_eq!(read_all(&mut shard, client).0, count * 1_000_012 + "+OK\r\n".len());
            }
        }
    }

    #[test]
    fn a_client_that_reads_may_request_more_than_its_limit() {
        let mut shard = leader(Now::default());
        let client = client_that_does_not_read(&mut shard, "200mb", 250);
        wait(&mut shard, STALL_TIMEOUT / 2);
        assert_eq!(read_all(&mut shard, client).0, 250 * 1_000_012 + "+OK\r\n".len());
    }

    #[test]
    fn a_raised_limit_raises_the_budget_except_in_a_container() {
        let mut shard = leader(Now::default());
        client_that_does_not_read(&mut shard, "3gb", 0);
        let other = connect(&mut shard);
        write_all(
            &mut shard,
            other,
            b"CONFIG SET client-output-buffer-limit 'replica 8gb 0 0'\r\n",
        );
        let budget = &mut shard.clients.connections.budget;
        assert_eq!(budget.bytes_max(), 3 << 30);
        budget.bytes_max_override = Some(32 << 20);
        assert_eq!(budget.bytes_max(), 32 << 20);
    }
}
