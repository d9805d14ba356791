//! Corking: replies wait briefly for the following ones, so that one write answers a pipeline.
//!
//! Some commands of a pipeline finish at once, and others a little later on a sibling or a peer. A
//! write costs the kernel more than ten commands cost in all, and wakes the client, which then
//! waits for the rest anyway. Replication takes longer, so only a write's reply waits for it, and
//! only for the writes that arrived with it. Native clients are not corked, since one connection
//! may serve many users.

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::connection::{Connection, Connections};
use crate::shard::transport::ConnectionId;

/// Maximum time that a reply waits for the next one.
const CORK_TIME_MAX: Duration = Duration::from_millis(1);

/// Output of this size is worth a write of its own.
const CORKED_BYTES_MAX: usize = 16 << 10;

/// The corked connections, in the order of their write deadlines.
#[derive(Debug, Default)]
pub(super) struct Corks(VecDeque<(Moment, ConnectionId)>);

impl Corks {
    /// The next connection that has output and is not corked. Corks and skips those whose next
    /// reply is about to come.
    #[inline]
    pub(super) fn next_to_write(
        &mut self,
        connections: &mut Connections,
        now: Moment,
    ) -> Option<ConnectionId> {
        while let Some((connection_id, connection)) = connections.table.pop_dirty() {
            let Some(connection) = connection else { return Some(connection_id) };
            let in_time =
                connection.corked_since.is_none_or(|since| now.since(since) < CORK_TIME_MAX);
            if !in_time || !may_cork(connection) {
                connection.corked_since = None;
                return Some(connection_id);
            }
            if connection.corked_since.is_none() {
                connection.corked_since = Some(now);
                self.0.push_back((now + CORK_TIME_MAX, connection_id));
            }
        }
        self.drop_uncorked(connections);
        None
    }

    /// Drops leading deadlines of connections that are no longer corked: they need no turn.
    fn drop_uncorked(&mut self, connections: &Connections) {
        while let Some((_, connection_id)) = self.0.front()
            && connections
                .get(*connection_id)
                .is_none_or(|connection| connection.corked_since.is_none())
        {
            self.0.pop_front();
        }
    }

    /// Uncorks the replies that have waited long enough.
    #[inline]
    pub(super) fn expire(&mut self, connections: &mut Connections, now: Moment) {
        while let Some((until, connection_id)) = self.0.front().copied()
            && until <= now
        {
            self.0.pop_front();
            connections.mark_dirty(connection_id);
        }
    }

    /// When the oldest corked output must be written.
    pub(super) fn deadline(&self) -> Moment {
        self.0.front().map_or(Moment::NEVER, |(until, _)| *until)
    }
}

/// Whether a connection's output may wait for the next reply.
#[inline]
fn may_cork(connection: &Connection) -> bool {
    connection.session.replies.is_next_answered_soon()
        && (1..CORKED_BYTES_MAX).contains(&connection.outbox.unsent_bytes())
        && connection.session.native.is_none()
        && !connection.is_closing
        && !connection.eof_received
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::Shard;
    use crate::shard::testing::{connect, exchange, pair};

    /// `k1` is in a slot of the first shard, `k` in a slot of the second.
    const PIPELINE: &[u8] = b"*2\r\n$6\r\nSTRLEN\r\n$2\r\nk1\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";

    fn at(microseconds: u64) -> Now {
        Now { moment: Moment(microseconds), ..Now::default() }
    }

    fn send_pipeline() -> ([Shard; 2], ConnectionId) {
        let mut shards = pair(at(1_000_000));
        let client = connect(&mut shards[0]);
        shards[0].received(client, PIPELINE);
        shards[0].turn();
        assert_eq!(shards[0].output(client), b":0\r\n");
        assert_eq!(shards[0].next_with_output(), None);
        (shards, client)
    }

    #[test]
    fn a_pipeline_over_two_shards_is_answered_by_one_write() {
        let (mut shards, client) = send_pipeline();
        // One exchange for the request, one for the answer.
        exchange(&mut shards);
        exchange(&mut shards);
        assert_eq!(shards[0].next_with_output(), Some(client));
        assert_eq!(shards[0].output(client), b":0\r\n$-1\r\n");
    }

    #[test]
    fn a_sibling_that_is_busy_is_waited_for_a_millisecond() {
        let (mut shards, client) = send_pipeline();
        assert!(shards[0].deadline() <= Moment(1_001_000));
        for (now, expected) in [(1_000_999, None), (1_001_000, Some(client))] {
            shards[0].set_now(at(now));
            shards[0].turn();
            assert_eq!(shards[0].next_with_output(), expected);
        }
    }
}
