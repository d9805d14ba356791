//! The connections of one shard's thread: polls them, and moves bytes between their sockets and the
//! shard with a fair budget per turn.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};
use piccolo_core::shard::{BusyResponder, ConnectionId, MovedLink, Shard};
use piccolo_schema::time::Moment;

use super::handshakes::{Handshakes, Progress};
use super::lingering::LingeringSockets;
use super::socket::{Layer, Socket};
use super::tcp::ReadResult;
use crate::io::clock::Clock;
use crate::io::thread_waker::WAKER_TOKEN;
use crate::tls::NodeTls;

/// How long a client that is closed for lack of a quorum may take to read its last replies.
const QUORUM_LOSS_LINGER_TIME: Duration = Duration::from_mins(1);

/// Maximum bytes read from one connection per turn, except straight into its buffer.
const CONNECTION_READ_BYTES_MAX: usize = 64 << 10;

/// After a read of this size, the shard is asked whether to read straight into its buffer.
const LARGE_READ_BYTES_MIN: usize = 4 << 10;

/// Read budget of all connections per turn: eight full reads may each need a new huge page, which
/// takes some 0.5 ms.
const TOTAL_READ_BYTES_PER_TURN_MAX: usize = 512 << 10;

/// Maximum bytes sent to one client per turn. It limits long values: writing 64 MiB takes some 20
/// ms.
const CONNECTION_WRITE_BYTES_MAX: usize = 256 << 10;

/// A shared value and the bytes around it are sent in one write up to this size, because each write
/// also costs an acknowledgment and a wakeup of the client.
const VECTORED_WRITE_BYTES_MAX: usize = 1 << 20;

/// Write budget of all clients per turn, some 0.2 ms. [`CONNECTION_WRITE_BYTES_MIN`] and one
/// vectored write may exceed it.
const TOTAL_WRITE_BYTES_PER_TURN_MAX: usize = 1 << 20;

/// Bytes that each client is sent even after the budget is used up: enough for typical replies.
const CONNECTION_WRITE_BYTES_MIN: usize = 16 << 10;

/// A link on its way to a sibling, with its socket and TLS session.
#[derive(Debug)]
pub(in crate::io) struct MovedSocket {
    pub(super) link: MovedLink,
    socket: Socket,
}

/// The sockets of a shard, and which of them have work.
#[derive(Debug)]
pub(super) struct Connections {
    poll: Poll,
    clock: Clock,
    /// The open sockets of clients and peer links, each at the index of its connection id.
    sockets: Vec<Option<Socket>>,
    /// Connections that may have more to read.
    read_queue: Vec<ConnectionId>,
    /// Connections to write to at the end of the turn: they used up their write budget, or became
    /// writable again.
    write_queue: Vec<ConnectionId>,
    /// The scratch buffer for reads, shared by all connections.
    buffer: Box<[u8]>,
    /// The scratch buffer for TLS records in both directions.
    ciphertext: Box<[u8]>,
    handshakes: Handshakes,
    /// The links that the worker has yet to send to siblings.
    pub(super) moved: Vec<MovedSocket>,
    /// The closed clients whose last replies are not sent; `None` while sockets close at once.
    lingering: Option<LingeringSockets>,
    /// When `lingering` is dropped; never, once the node has begun to stop.
    lingering_until: Moment,
}

impl Connections {
    pub(super) fn new(poll: Poll, clock: Clock, tls: Arc<NodeTls>) -> Self {
        let buffer = || vec![0; CONNECTION_READ_BYTES_MAX].into_boxed_slice();
        Self {
            poll,
            clock,
            sockets: Vec::new(),
            read_queue: Vec::new(),
            write_queue: Vec::new(),
            buffer: buffer(),
            ciphertext: buffer(),
            handshakes: Handshakes::new(tls, clock),
            moved: Vec::new(),
            lingering: None,
            lingering_until: Moment(0),
        }
    }

    /// Whether a connection can be read or written without waiting for an event.
    pub(super) fn has_work(&self, shard: &mut Shard) -> bool {
        !self.write_queue.is_empty()
            || self.read_queue.iter().any(|connection_id| shard.read_capacity(*connection_id) > 0)
    }

    /// Waits for events of the sockets, or for the thread's waker.
    pub(super) fn poll(&mut self, events: &mut Events, timeout: Duration) {
        if let Err(error) = self.poll.poll(events, Some(timeout))
            && error.kind() != ErrorKind::Interrupted
        {
            panic!("the system's event queue failed: {error}");
        }
    }

    /// Completes or fails pending connects, and queues the sockets that became readable or
    /// writable. Reads and writes nothing.
    pub(super) fn handle_events(&mut self, shard: &mut Shard, events: &Events) {
        for event in events {
            if event.token() == WAKER_TOKEN {
                continue;
            }
            let index = event.token().0;
            let Some(Some(socket)) = self.sockets.get_mut(index) else { continue };
            let connection_id = socket.id;
            if socket.connecting {
                let Some(is_connected) = socket.tcp.connect_result() else { continue };
                if !is_connected || matches!(self.handshakes.on_connected(socket), Progress::Failed)
                {
                    self.close_and_notify_shard(shard, connection_id);
                    continue;
                }
                socket.connecting = false;
                shard.connected(connection_id);
            }
            // Writability is reported again with every read event, so act only on a change.
            if event.is_writable() && !std::mem::replace(&mut socket.tcp.writable, true) {
                self.write_queue.push(connection_id);
                socket.is_write_queued = true;
            }
            socket.tcp.read_closed |= event.is_read_closed();
            if (event.is_readable() || event.is_read_closed() || event.is_error())
                && !socket.tcp.readable
            {
                socket.tcp.readable = true;
                self.read_queue.push(connection_id);
            }
        }
    }

    /// Registers a connection with this thread's poll; its token is the index of its id. If that
    /// fails, drops the socket and tells the shard that it is closed.
    pub(super) fn register(&mut self, shard: &mut Shard, mut socket: Socket) {
        let connection_id = socket.id;
        let index = connection_id.index as usize;
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered =
            self.poll.registry().register(&mut socket.tcp.stream, Token(index), interest);
        if let Err(error) = registered {
            tracing::warn!("cannot register a connection for polling: {error}");
            return shard.closed(connection_id);
        }
        if self.sockets.len() <= index {
            self.sockets.resize_with(index + 1, || None);
        }
        if matches!(socket.layer, Layer::Undecided) {
            let is_refused = !socket.is_peer_link && !shard.output(connection_id).is_empty();
            self.handshakes.on_opened(&mut socket, is_refused);
        }
        if socket.is_clear_text() {
            shard.use_vectored_writes(connection_id);
        }
        self.sockets[index] = Some(socket);
    }

    /// Takes over a link from a sibling.
    #[cold]
    pub(super) fn adopt(&mut self, shard: &mut Shard, MovedSocket { link, socket }: MovedSocket) {
        let Some(id) = shard.adopt_link(link) else { return };
        if socket.tcp.readable {
            self.read_queue.push(id);
        }
        self.register(shard, Socket { id, is_write_queued: false, ..socket });
    }

    #[cold]
    fn move_to_sibling(&mut self, connection_id: ConnectionId, link: MovedLink) {
        if let Some(socket) = self.deregister(connection_id) {
            self.moved.push(MovedSocket { link, socket });
        }
    }

    fn deregister(&mut self, connection_id: ConnectionId) -> Option<Socket> {
        let entry = self.sockets.get_mut(connection_id.index as usize)?;
        let mut socket = entry.take_if(|socket| socket.id == connection_id)?;
        if let Err(error) = self.poll.registry().deregister(&mut socket.tcp.stream) {
            tracing::debug!("cannot deregister a connection: {error}");
        }
        Some(socket)
    }

    /// Reads once from every readable connection that is not under backpressure. If the budget runs
    /// out, the next turn continues with the remaining connections.
    pub(super) fn read_all(&mut self, shard: &mut Shard) {
        self.handshakes.start_turn();
        let mut read_queue = std::mem::take(&mut self.read_queue);
        let (mut budget, mut still_readable) = (TOTAL_READ_BYTES_PER_TURN_MAX, 0);
        read_queue.retain(|connection_id| {
            if budget == 0 {
                return true;
            }
            let more = self.read(shard, *connection_id, &mut budget);
            still_readable += usize::from(more);
            more
        });
        read_queue.rotate_left(still_readable);
        self.read_queue = read_queue;
    }

    /// Answers the commands that were read before a script began to block the shard.
    pub(super) fn answer_received_commands(&mut self, responder: &mut BusyResponder) {
        let clients = self.sockets.iter().flatten().map(|it| it.id);
        for client in clients.filter(|it| responder.serves(*it)).collect::<Vec<_>>() {
            responder.answer(client);
            self.write(&mut responder.shard, client, usize::MAX);
        }
    }

    /// Reads once from each readable client that the responder serves, and writes the replies.
    pub(super) fn read_and_answer(&mut self, responder: &mut BusyResponder) {
        self.handshakes.start_turn();
        let mut read_queue = std::mem::take(&mut self.read_queue);
        read_queue.retain(|&client| {
            if !responder.serves(client) {
                return true;
            }
            let more = self.read(&mut responder.shard, client, &mut 0);
            responder.answer(client);
            self.write(&mut responder.shard, client, usize::MAX);
            more
        });
        self.read_queue = read_queue;
    }

    /// Reads once, passes the bytes to the shard, and subtracts them from `budget`. Closes the
    /// connection on an error, or at EOF if the shard says so. Returns whether there may be more to
    /// read, as there is under backpressure.
    fn read(&mut self, shard: &mut Shard, connection_id: ConnectionId, budget: &mut usize) -> bool {
        let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) else {
            return false;
        };
        if socket.id != connection_id || socket.tcp.at_eof {
            return false;
        }
        let wanted = shard.read_capacity(connection_id).min(CONNECTION_READ_BYTES_MAX);
        let direct =
            if socket.has_large_input && wanted > 0 { socket.read_directly(shard) } else { None };
        let result = match (direct, wanted) {
            (Some(ReadResult::Bytes(bytes)), _) => {
                *budget = budget.saturating_sub(bytes);
                return socket.tcp.readable;
            }
            (Some(result), _) => result,
            (None, 0) if socket.tcp.read_closed && shard.wants_early_eof(connection_id) => {
                ReadResult::Eof
            }
            (None, 0) => return true,
            (None, _) => match socket.read(&mut self.buffer[..wanted], &mut self.ciphertext) {
                Some(result) => result,
                None => return self.advance_handshake(shard, connection_id, budget),
            },
        };
        match result {
            ReadResult::Bytes(bytes) => {
                let (more, is_link) = (socket.tcp.readable, socket.is_peer_link);
                *budget = budget.saturating_sub(bytes);
                socket.has_large_input = bytes >= LARGE_READ_BYTES_MIN;
                // Requests from peers are executed at once, so they need a time read after they
                // arrived. Those of clients are executed later in the turn.
                if is_link {
                    shard.set_now(self.clock.now());
                }
                let eof_follows = socket.is_eof_next(bytes < wanted);
                shard.received(connection_id, &self.buffer[..bytes]);
                if is_link && let Some(link) = shard.take_link_to_move(connection_id) {
                    self.move_to_sibling(connection_id, link);
                    return false;
                }
                // The shard must see EOF before it pops an element for this input.
                if eof_follows { self.read(shard, connection_id, budget) } else { more }
            }
            ReadResult::NoPlaintext(bytes) => {
                *budget = budget.saturating_sub(bytes);
                let (more, eof_follows) = (socket.tcp.readable, socket.is_eof_next(true));
                if eof_follows { self.read(shard, connection_id, budget) } else { more }
            }
            ReadResult::WouldBlock => false,
            ReadResult::Eof => {
                if shard.received_eof(connection_id) {
                    self.close_and_notify_shard(shard, connection_id);
                }
                false
            }
            ReadResult::Failed => {
                self.handshakes.on_read_failed(socket);
                self.close_and_notify_shard(shard, connection_id);
                false
            }
        }
    }

    /// As [`Self::read`], for a connection that carries no data yet.
    #[cold]
    fn advance_handshake(
        &mut self,
        shard: &mut Shard,
        connection_id: ConnectionId,
        budget: &mut usize,
    ) -> bool {
        let Some(socket) = &mut self.sockets[connection_id.index as usize] else { return false };
        match self.handshakes.advance(socket, &mut self.ciphertext) {
            Progress::Pending => socket.tcp.readable,
            Progress::Done { user } => {
                if matches!(socket.layer, Layer::Tls(_)) && !socket.is_peer_link {
                    shard.keep_small_buffers(connection_id);
                }
                if socket.is_clear_text() {
                    shard.use_vectored_writes(connection_id);
                }
                if let Some(user) = user {
                    shard.authenticate_by_certificate(socket.id, user.as_bytes());
                }
                // The hello of a link has waited for the handshake.
                if !shard.output(connection_id).is_empty() && !socket.is_write_queued {
                    socket.is_write_queued = true;
                    self.write_queue.push(connection_id);
                }
                socket.tcp.readable && self.read(shard, connection_id, budget)
            }
            Progress::Failed => {
                self.close_and_notify_shard(shard, connection_id);
                false
            }
        }
    }

    /// Closes the connections whose TLS handshake has timed out.
    #[inline]
    pub(super) fn close_overdue_handshakes(&mut self, shard: &mut Shard, now: Moment) {
        if now >= self.handshakes.sweep_at {
            for connection_id in self.handshakes.sweep(&self.sockets, now) {
                self.close_and_notify_shard(shard, connection_id);
            }
        }
    }

    /// Writes once to each connection that has output, starting with the queued connections.
    pub(super) fn flush(&mut self, shard: &mut Shard) {
        let mut budget = TOTAL_WRITE_BYTES_PER_TURN_MAX;
        let mut queue = std::mem::take(&mut self.write_queue).into_iter();
        while budget > 0
            && let Some(connection_id) = queue.next()
        {
            if let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) {
                socket.is_write_queued &= socket.id != connection_id;
            }
            budget =
                budget.saturating_sub(self.write(shard, connection_id, CONNECTION_WRITE_BYTES_MAX));
        }
        // Connections that were just served go behind those that were not.
        let requeued = std::mem::replace(&mut self.write_queue, queue.collect());
        self.write_queue.extend(requeued);
        while let Some(connection_id) = shard.next_with_output() {
            let bytes_max = CONNECTION_WRITE_BYTES_MAX.min(budget.max(CONNECTION_WRITE_BYTES_MIN));
            budget = budget.saturating_sub(self.write(shard, connection_id, bytes_max));
        }
    }

    /// Writes as much as the OS accepts, but no more than `bytes_max` to a client; the rest waits
    /// for the next turn. Returns the number of bytes written. Closes the connection on an error,
    /// or when the shard is done with it. Skips one that is connecting or in the write queue.
    fn write(&mut self, shard: &mut Shard, connection_id: ConnectionId, bytes_max: usize) -> usize {
        let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) else {
            return 0;
        };
        if socket.id != connection_id || socket.connecting || socket.is_write_queued {
            return 0;
        }
        let bytes_max = if socket.is_peer_link { usize::MAX } else { bytes_max };
        let mut written = 0;
        loop {
            let [output, second, third] = shard.output_slices(connection_id);
            if !second.is_empty()
                && socket.is_clear_text()
                && output.len() + second.len() + third.len() <= VECTORED_WRITE_BYTES_MAX
            {
                let has_budget = bytes_max - written > CONNECTION_WRITE_BYTES_MIN;
                return written + self.write_vectored(shard, connection_id, has_budget);
            }
            let chunk_len = output.len().min(bytes_max - written);
            let taken = socket.write(&output[..chunk_len], &mut self.ciphertext);
            let Some(bytes) = taken.filter(|bytes| !shard.sent(connection_id, *bytes)) else {
                self.close_and_notify_shard(shard, connection_id);
                return written;
            };
            written += bytes;
            if bytes < chunk_len || shard.output(connection_id).is_empty() {
                return written;
            }
            if written >= bytes_max {
                socket.is_write_queued = true;
                self.write_queue.push(connection_id);
                return written;
            }
        }
    }

    /// As [`Self::write`], for a shared value and the bytes around it. Without a budget, they all
    /// wait for the next turn.
    #[cold]
    fn write_vectored(
        &mut self,
        shard: &mut Shard,
        connection_id: ConnectionId,
        has_budget: bool,
    ) -> usize {
        let Some(socket) = &mut self.sockets[connection_id.index as usize] else { return 0 };
        let slices = shard.output_slices(connection_id);
        let taken = if has_budget { socket.tcp.write_vectored(slices) } else { Some(0) };
        let (mut left, mut must_close) = (taken.unwrap_or(0), taken.is_none());
        for len in slices.map(<[u8]>::len) {
            if let bytes @ 1.. = len.min(left) {
                must_close |= shard.sent(connection_id, bytes);
                left -= bytes;
            }
        }
        if must_close {
            self.close_and_notify_shard(shard, connection_id);
        } else if socket.tcp.writable && !shard.output(connection_id).is_empty() {
            socket.is_write_queued = true;
            self.write_queue.push(connection_id);
        }
        taken.unwrap_or(0)
    }

    /// Closes a connection and notifies the shard.
    fn close_and_notify_shard(&mut self, shard: &mut Shard, connection_id: ConnectionId) {
        if shard.is_closing_without_quorum(connection_id) {
            self.linger_until(self.clock.now().moment + QUORUM_LOSS_LINGER_TIME);
        }
        self.close(connection_id);
        shard.closed(connection_id);
    }

    /// Closes a connection that the shard has given up.
    pub(super) fn abandon(&mut self, connection_id: ConnectionId) {
        if let Some(Some(socket)) = self.sockets.get(connection_id.index as usize)
            && socket.id == connection_id
        {
            socket.tcp.discard_requests_on_close();
        }
        self.close(connection_id);
    }

    /// Closes a connection without notifying the shard.
    pub(super) fn close(&mut self, connection_id: ConnectionId) {
        let Some(socket) = self.deregister(connection_id) else { return };
        let lingering = self.lingering.as_mut().filter(|_| !socket.is_peer_link);
        let stream = socket.finish(&mut self.ciphertext);
        if let Some(lingering) = lingering {
            lingering.close(stream);
        }
    }

    /// From now on, a client's socket stays open until its last replies are sent.
    pub(super) fn linger_on_close(&mut self) {
        self.linger_until(Moment::NEVER);
    }

    fn linger_until(&mut self, end: Moment) {
        self.lingering.get_or_insert_default();
        self.lingering_until = self.lingering_until.max(end);
    }

    /// Closes the lingering sockets whose replies are sent.
    #[inline]
    pub(super) fn close_finished(&mut self) {
        if let Some(lingering) = &mut self.lingering {
            lingering.close_finished();
            if self.clock.now().moment >= self.lingering_until {
                self.lingering = None;
            }
        }
    }

    /// Closes all connections, and waits until their last replies are sent, at most until
    /// `deadline`. Returns the number of clients with replies that are still in a send buffer.
    pub(super) fn close_all(&mut self, deadline: Moment) -> usize {
        self.linger_on_close();
        for connection_id in self.sockets.iter().flatten().map(|it| it.id).collect::<Vec<_>>() {
            self.close(connection_id);
        }
        let time_left = || deadline.since(self.clock.now().moment);
        self.lingering.get_or_insert_default().close_all(time_left)
    }
}
