//! Limits the memory of long commands that are still being received (backpressure).
//!
//! Each command is buffered until it is complete. While the total is small, all connections are
//! read. Above the limit only the oldest is read, until its command is done, and the others wait.
//! So many concurrent clients cannot exhaust memory.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::container_queue::{ContainerQueue, OversizedCommand};
use crate::shard::context::Context;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;

/// Bytes of incomplete long commands per node, divided among its shards, at which each shard reads
/// only one. Half of the default maximum value size.
const NODE_UPLOAD_BYTES_MAX: usize = 32 << 20;

/// The minimum share of one shard, however many shards there are.
const SHARD_UPLOAD_LIMIT_BYTES_MIN: usize = 8 << 20;

/// Bytes that the only connection being read must send per [`UPLOAD_PROGRESS_INTERVAL`] while
/// others wait:
/// 0.2 MiB per second.
const UPLOAD_PROGRESS_BYTES_MIN: usize = 1 << 20;

/// The time in which the only connection being read must send `UPLOAD_PROGRESS_BYTES_MIN`.
/// Longer than a connection needs to recover from a few lost packets.
const UPLOAD_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Tracks the connections that are sending a long command.
#[derive(Debug, Default)]
pub(crate) struct InputLimiter {
    /// The total of `partial_command_bytes` from which only one connection is read.
    bytes_max: usize,
    /// Total bytes received so far of all incomplete long commands.
    partial_command_bytes: usize,
    uploads: BTreeMap<ConnectionId, LongCommandUpload>,
    /// The number of long commands ever begun, which gives each its `arrival_seq`.
    uploads_started: u64,
    exclusive_upload: Option<ExclusiveUpload>,
    /// `None` unless the node's limits come from its container.
    container_queue: Option<ContainerQueue>,
}

/// A long command of which a connection has received only a part.
#[derive(Debug)]
struct LongCommandUpload {
    received_bytes: usize,
    /// The least size of the whole command.
    announced_bytes: usize,
    /// Order of arrival: older commands have smaller numbers.
    arrival_seq: u64,
}

/// The only connection that is read while the limit is exceeded.
#[derive(Clone, Copy, Debug)]
struct ExclusiveUpload {
    connection_id: ConnectionId,
    /// The total bytes of the command that must have arrived by `deadline`.
    bytes_due_by_deadline: usize,
    /// When the connection counts as stalled if it has sent too little while others wait.
    deadline: Moment,
}

impl InputLimiter {
    /// The limiter for one of `shards` shards.
    pub(crate) fn new(shards: u16) -> Self {
        Self::with_bytes_max(
            (NODE_UPLOAD_BYTES_MAX / usize::from(shards)).max(SHARD_UPLOAD_LIMIT_BYTES_MIN),
        )
    }

    fn with_bytes_max(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Lowers the limit, and makes longer commands wait for the memory of the node's container.
    pub(super) fn limit_for_container(&mut self, bytes_max: usize) {
        self.bytes_max = self.bytes_max.min(bytes_max);
        self.container_queue.get_or_insert_default();
    }

    /// Reserves capacity in `inbox` for its first command, which has at least `bytes`. Called again
    /// after each read that leaves the command incomplete. A long command is also counted toward
    /// the limit.
    pub(crate) fn reserve(&mut self, connection_id: ConnectionId, inbox: &mut Inbox, bytes: usize) {
        inbox.reserve_command(bytes);
        if inbox.has_long_command() {
            self.record_progress(connection_id, inbox.len()).announced_bytes = bytes;
        }
    }

    /// Sets the total bytes `received` of a connection's long command, and registers it if new.
    #[cold]
    fn record_progress(
        &mut self,
        connection_id: ConnectionId,
        received: usize,
    ) -> &mut LongCommandUpload {
        let upload = self.uploads.entry(connection_id).or_insert_with(|| {
            self.uploads_started += 1;
            LongCommandUpload {
                received_bytes: 0,
                announced_bytes: 0,
                arrival_seq: self.uploads_started,
            }
        });
        self.partial_command_bytes += received;
        self.partial_command_bytes -= std::mem::replace(&mut upload.received_bytes, received);
        upload
    }

    /// Forgets a connection's long command, which is done or abandoned.
    pub(crate) fn remove(&mut self, connection_id: ConnectionId) {
        if let Some(upload) = self.uploads.remove(&connection_id) {
            self.partial_command_bytes -= upload.received_bytes;
            // The client's next long command queues behind the others.
            self.exclusive_upload.take_if(|active| active.connection_id == connection_id);
        }
    }

    /// Whether a connection with a long command may be read now. Also selects the active upload
    /// among the connections that can be read.
    pub(crate) fn may_read(
        &mut self,
        connection_id: ConnectionId,
        now: Moment,
        can_be_read: impl Fn(ConnectionId) -> bool,
    ) -> bool {
        if !self.is_over_limit() {
            return true;
        }
        let active = self.exclusive_upload.filter(|active| can_be_read(active.connection_id));
        if active.is_none_or(|active| !self.uploads.contains_key(&active.connection_id)) {
            let others =
                self.uploads.iter().filter(|(connection_id, _)| can_be_read(**connection_id));
            let oldest = others.min_by_key(|(_, upload)| upload.arrival_seq);
            self.exclusive_upload = oldest.map(|(connection_id, upload)| {
                ExclusiveUpload::new(*connection_id, upload.received_bytes, now)
            });
        }
        self.exclusive_upload.is_some_and(|active| active.connection_id == connection_id)
    }

    /// Whether the container has memory for a command that [`Self::may_read`] has allowed.
    pub(super) fn fits_container(
        &mut self,
        context: &Context,
        connection_id: ConnectionId,
    ) -> bool {
        if self.is_over_limit()
            && let Some(queue) = &mut self.container_queue
            && let Some(upload) = self.uploads.get(&connection_id)
            && upload.announced_bytes > self.bytes_max
        {
            let (arrival_seq, bytes) = (upload.arrival_seq, upload.announced_bytes as u64);
            return queue.admits(context, OversizedCommand { arrival_seq, bytes });
        }
        true
    }

    /// Lets other shards go on once this shard's command is received and answered. Returns whether
    /// a command waits for the container's memory.
    pub(super) fn tick_container_queue(&mut self, context: &Context, has_unanswered: bool) -> bool {
        self.container_queue.as_mut().is_some_and(|queue| {
            queue.tick(context, |arrival_seq| {
                has_unanswered || self.uploads.values().any(|it| it.arrival_seq == arrival_seq)
            });
            queue.is_waiting()
        })
    }

    /// The connection whose stalled command has kept the others waiting for too long, if any.
    /// Renews the exclusive upload's deadline if it has progressed or no other waits.
    pub(crate) fn stalled_connection(
        &mut self,
        now: Moment,
        can_be_read: impl Fn(ConnectionId) -> bool,
    ) -> Option<ConnectionId> {
        let active =
            self.exclusive_upload.take().filter(|active| can_be_read(active.connection_id))?;
        let received = self.uploads.get(&active.connection_id)?.received_bytes;
        let waited_for = self.is_over_limit() && self.uploads.len() > 1;
        let is_behind = waited_for && received < active.bytes_due_by_deadline;
        self.exclusive_upload = Some(if is_behind {
            active
        } else {
            ExclusiveUpload::new(active.connection_id, received, now)
        });
        (is_behind && now > active.deadline).then_some(active.connection_id)
    }

    fn is_over_limit(&self) -> bool {
        self.partial_command_bytes >= self.bytes_max
    }
}

impl ExclusiveUpload {
    fn new(connection_id: ConnectionId, received: usize, now: Moment) -> Self {
        Self {
            connection_id,
            bytes_due_by_deadline: received + UPLOAD_PROGRESS_BYTES_MIN,
            deadline: now + UPLOAD_PROGRESS_INTERVAL,
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::testing::{connect, connection_ids, leader};
    use crate::shard::{Shard, protocol};

    const MIB: usize = 1 << 20;

    fn at(seconds: u64) -> Moment {
        Moment(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn all_connections_are_read_below_the_limit_and_one_above_it() {
        let (mut limiter, connection_ids) =
            (InputLimiter::with_bytes_max(8 * MIB), connection_ids(4));
        let admitted = |limiter: &mut InputLimiter, absent: Option<ConnectionId>| {
            let admits = |connection_id: &&ConnectionId| {
                limiter
                    .may_read(**connection_id, at(0), |connection_id| Some(connection_id) != absent)
            };
            connection_ids.iter().filter(admits).copied().collect::<Vec<_>>()
        };
        for connection_id in &connection_ids {
            limiter.record_progress(*connection_id, MIB);
        }
        assert_eq!(admitted(&mut limiter, None), connection_ids, "announced bytes do not count");
        limiter.record_progress(connection_ids[3], 5 * MIB);
        assert_eq!(
            admitted(&mut limiter, Some(connection_ids[0])),
            [connection_ids[1]],
            "the oldest that can be read"
        );
        assert_eq!(admitted(&mut limiter, None), [connection_ids[1]], "until it is done");
        limiter.remove(connection_ids[1]);
        limiter.record_progress(connection_ids[1], MIB);
        assert_eq!(
            admitted(&mut limiter, Some(connection_ids[0])),
            [connection_ids[2]],
            "its next command waits"
        );
        for connection_id in &connection_ids {
            limiter.remove(*connection_id);
        }
        assert_eq!(
            (limiter.partial_command_bytes, limiter.uploads.len(), limiter.is_over_limit()),
            (0, 0, false)
        );
    }

    #[test]
    fn the_active_upload_must_progress_while_others_wait() {
        let (mut limiter, connection_ids) = (InputLimiter::with_bytes_max(MIB), connection_ids(2));
        limiter.record_progress(connection_ids[0], MIB);
        assert!(limiter.may_read(connection_ids[0], at(0), |_| true));
        assert_eq!(limiter.stalled_connection(at(60), |_| true), None, "no other upload waits");
        limiter.record_progress(connection_ids[1], 1);
        assert_eq!(limiter.stalled_connection(at(64), |_| true), None, "the interval is not over");
        limiter.record_progress(connection_ids[0], 5 * MIB);
        assert_eq!(limiter.stalled_connection(at(66), |_| true), None, "enough bytes have arrived");
        limiter.record_progress(connection_ids[0], 5 * MIB + MIB / 2);
        assert_eq!(limiter.stalled_connection(at(70), |_| true), None);
        assert_eq!(limiter.stalled_connection(at(72), |_| true), Some(connection_ids[0]));
        assert_eq!(
            limiter.stalled_connection(at(72), |connection_id| connection_id != connection_ids[0]),
            None,
            "the connection is not being read"
        );
        assert!(limiter.may_read(connection_ids[1], at(72), |connection_id| connection_id
            != connection_ids[0]));
    }

    /// Does one read, of as many bytes as the shard accepts up to 64 KiB, and runs a turn.
    fn read(shard: &mut Shard, connection_id: ConnectionId, unread: &mut &[u8]) -> usize {
        let (now, later) =
            unread.split_at(shard.read_capacity(connection_id).min(unread.len()).min(64 << 10));
        shard.received(connection_id, now);
        shard.turn();
        *unread = later;
        now.len()
    }

    /// All clients start at once; one stops midway and is disconnected.
    #[test]
    fn long_commands_stay_within_the_memory_limit() {
        let mut shard = leader(Now::default());
        shard.clients.backpressure.input_limiter = InputLimiter::with_bytes_max(2 * MIB);
        let long = protocol::encode_command(&[
            b"MSET",
            b"a",
            &vec![b'x'; 300_000],
            b"b",
            &vec![b'y'; MIB],
        ]);
        let clients = [(); 9].map(|()| connect(&mut shard));
        let mut unread = clients.map(|_| &long[..]);
        unread[4] = &long[..MIB];
        let (mut most, mut millis) = (0, 0);
        while unread.iter().any(|unread| !unread.is_empty()) {
            millis += 10;
            assert!(millis < 8_000, "some client is always read, or disconnected");
            let moment = Moment(0) + Duration::from_millis(millis);
            shard.set_now(Now { moment, ..Now::default() });
            for (connection_id, unread) in clients.iter().zip(&mut unread) {
                read(&mut shard, *connection_id, unread);
            }
            most = most.max(
                shard.clients.connections.iter().map(|connection| connection.inbox.len()).sum(),
            );
        }
        assert!(most < 2 * MIB + long.len() + 9 * (64 << 10), "{most} bytes at once");
        let got_ok = clients.map(|connection_id| shard.output(connection_id) == b"+OK\r\n");
        assert_eq!(got_ok.iter().filter(|got_ok| **got_ok).count(), 8);
        shard.closed(clients[4]);
        assert_eq!(
            (
                shard.clients.backpressure.input_limiter.partial_command_bytes,
                shard.clients.backpressure.input_limiter.uploads.len()
            ),
            (0, 0)
        );
    }

    #[test]
    fn a_long_command_of_many_short_arguments_is_read_like_any_other() {
        let mut shard = leader(Now::default());
        let names: Vec<String> = (0..50_000).map(|number| format!("key:{number}")).collect();
        let args = std::iter::once(&b"DEL"[..]).chain(names.iter().map(String::as_bytes));
        let del = protocol::encode_command(&args.collect::<Vec<_>>());
        let (connection_id, mut unread, mut turns) = (connect(&mut shard), &del[..], 0);
        while !unread.is_empty() {
            turns += usize::from(read(&mut shard, connection_id, &mut unread) > 0);
        }
        while shard.output(connection_id).is_empty() {
            assert!(
                shard.deadline() <= shard.env.context.now.moment,
                "a turn is due until the command is done"
            );
            shard.turn();
        }
        assert_eq!(shard.output(connection_id), b":0\r\n");
        assert!(turns < del.len() / (32 << 10), "{turns} turns for {} bytes", del.len());
    }

    /// Otherwise the thread would loop forever.
    #[test]
    fn nothing_is_read_behind_a_long_command_that_has_to_wait() {
        let mut shard = leader(Now::default());
        let [operator, connection_id] = [(); 2].map(|()| connect(&mut shard));
        read(
            &mut shard,
            operator,
            &mut &protocol::encode_command(&[b"CLIENT", b"PAUSE", b"1000"])[..],
        );
        let set = protocol::encode_command(&[b"SET", b"a", &vec![b'x'; 300_000]]).repeat(2);
        let (mut unread, mut turns) = (&set[..], 0);
        while shard.read_capacity(connection_id) > 0 {
            read(&mut shard, connection_id, &mut unread);
            turns += 1;
        }
        assert!(turns < 9 && unread.len() > 299_000, "{turns} turns, {} left", unread.len());
        shard.set_now(Now { moment: at(2), ..Now::default() });
        shard.turn();
        while !unread.is_empty() {
            assert!(read(&mut shard, connection_id, &mut unread) > 0);
        }
        assert_eq!(shard.output(connection_id), b"+OK\r\n+OK\r\n");
    }
}
