//! The event loop of one shard's thread: polls its sockets and queues, and drives the shard.

mod process_stats;
mod socket;
mod writes;

use std::os::fd::AsRawFd as _;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use piccolo_core::shard::{Action, ConnectionId, MeshBatch, NewClient};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;

use super::clock::Clock;
use super::doorbell::BELL;
use super::handoff::{Handoff, ShardQueues};
use super::shards::OwnShard;
use crate::admin::AdminRequest;
use process_stats::ProcessSampler;
use socket::{ReadResult, Socket};

/// Maximum bytes read from one connection per turn.
const READ_BYTES_MAX: usize = 64 << 10;

/// Read budget of all connections per turn: eight full reads may each need a new huge page, which
/// takes some 0.5 ms.
const TURN_READ_BYTES_MAX: usize = 512 << 10;

/// Maximum events returned by one poll.
const EVENTS_MAX: usize = 1024;

/// Delay before retrying a push to a full queue.
const QUEUE_FULL_RETRY: Duration = Duration::from_millis(1);

/// Drives one shard.
#[derive(Debug)]
pub(super) struct Worker {
    shard: OwnShard,
    poll: Poll,
    queues: ShardQueues,
    clock: Clock,
    /// Indexed by the index of the connection id.
    sockets: Vec<Option<Socket>>,
    /// Connections that may have more to read.
    unread: Vec<ConnectionId>,
    /// Connections to write to at the end of the turn: they used up their write budget, or became
    /// writable again.
    unwritten: Vec<ConnectionId>,
    buffer: Box<[u8]>,
    /// Per sibling, the batch that did not fit into its queue.
    pending_batches: Vec<Option<MeshBatch>>,
    /// Route updates that are not yet sent to the reactor.
    routes: Vec<Route>,
    /// Start of the turn whose duration is not yet recorded.
    busy_since: Option<Moment>,
    process_sampler: ProcessSampler,
    stopped: bool,
}

impl Worker {
    pub(super) fn new(shard: OwnShard, poll: Poll, queues: ShardQueues, clock: Clock) -> Self {
        let pending_batches = queues.outbound.iter().map(|_| None).collect();
        let buffer = vec![0; READ_BYTES_MAX].into_boxed_slice();
        Self {
            shard,
            poll,
            queues,
            clock,
            sockets: Vec::new(),
            unread: Vec::new(),
            unwritten: Vec::new(),
            buffer,
            pending_batches,
            routes: Vec::new(),
            busy_since: None,
            process_sampler: ProcessSampler::default(),
            stopped: false,
        }
    }

    /// Runs until the reactor sends [`Handoff::Stop`].
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS_MAX);
        while !self.stopped {
            self.wait(&mut events);
            // Lock before reading the clock: waiting for a sibling does not count as busy time.
            self.shard.lock();
            let now = self.clock.now();
            self.record_busy_time(now.moment);
            self.busy_since = Some(now.moment);
            self.shard.lock().set_now(now);
            self.handle_events(&events);
            self.receive_handoffs();
            self.receive_batches();
            if let Some(wal) = &self.queues.wal {
                wal.receive(self.shard.lock());
            }
            if let Some(process) = self.process_sampler.sample_if_due(now.moment) {
                self.shard.lock().set_process_stats(process);
            }
            self.read_all();
            self.refresh_clock();
            self.shard.turn();
            if let Some(wal) = &self.queues.wal {
                wal.send_blocks(self.shard.lock(), self.stopped);
            }
            self.run_actions();
            self.flush();
            self.send_batches();
        }
    }

    fn wait(&mut self, events: &mut Events) {
        let timeout = self.timeout();
        self.queues.bell.announce_sleep();
        let timeout = if self.queues.is_idle() { timeout } else { Duration::ZERO };
        self.shard.unlock();
        if let Err(error) = self.poll.poll(events, Some(timeout))
            && error.kind() != std::io::ErrorKind::Interrupted
        {
            panic!("the system's event queue failed: {error}");
        }
        self.queues.bell.mark_awake();
    }

    /// Records how long the last turn took. Before a sleep the clock is read anyway. Without a
    /// sleep it is not, and the start of the next turn counts as the end of the last.
    fn record_busy_time(&mut self, now: Moment) {
        if let Some(since) = self.busy_since.take() {
            self.shard.lock().turn_took(now.since(since));
        }
    }

    fn timeout(&mut self) -> Duration {
        if !self.unwritten.is_empty()
            || self
                .unread
                .iter()
                .any(|connection_id| self.shard.lock().read_capacity(*connection_id) > 0)
        {
            return Duration::ZERO;
        }
        let now = self.clock.now().moment;
        self.record_busy_time(now);
        let due = self.shard.lock().deadline().since(now);
        let full = self.pending_batches.iter().any(Option::is_some) || !self.routes.is_empty();
        if full { due.min(QUEUE_FULL_RETRY) } else { due }
    }

    fn handle_events(&mut self, events: &Events) {
        for event in events {
            if event.token() == BELL {
                continue;
            }
            let index = event.token().0;
            let Some(Some(socket)) = self.sockets.get_mut(index) else { continue };
            let connection_id = socket.id;
            if socket.connecting {
                match socket.connect_result() {
                    None => continue,
                    Some(false) => {
                        self.drop_socket(connection_id);
                        continue;
                    }
                    Some(true) => {
                        socket.connecting = false;
                        self.shard.lock().connected(connection_id);
                    }
                }
            }
            // Writability is reported again with every read event, so act only on a change.
            if event.is_writable() && !std::mem::replace(&mut socket.writable, true) {
                self.unwritten.push(connection_id);
                socket.queued = true;
            }
            socket.read_closed |= event.is_read_closed();
            if (event.is_readable() || event.is_read_closed() || event.is_error())
                && !socket.readable
            {
                socket.readable = true;
                self.unread.push(connection_id);
            }
        }
    }

    fn receive_handoffs(&mut self) {
        while let Some(handoff) = self.queues.handoffs.pop() {
            match handoff {
                Handoff::Client(stream, address, listener_kind) => {
                    let local = stream.local_addr().unwrap_or_else(|_| ([0; 4], 0).into());
                    let descriptor = stream.as_raw_fd();
                    let newcomer = NewClient { address, local, door: listener_kind, descriptor };
                    let connection_id = self.shard.lock().accept(newcomer);
                    self.register_socket(connection_id, stream, false, false);
                }
                Handoff::Link(stream) => {
                    let connection_id = self.shard.lock().accept_link();
                    self.register_socket(connection_id, stream, false, true);
                }
                Handoff::Control(control) => self.shard.lock().control(control),
                Handoff::Stop => self.stopped = true,
            }
        }
    }

    /// Updates the shard's clock. Input must be handled with a time read after it arrived: a lease
    /// that was valid before may have expired, and another node may lead by now.
    fn refresh_clock(&mut self) {
        self.shard.lock().set_now(self.clock.now());
    }

    fn receive_batches(&mut self) {
        for from in 0..self.queues.inbound.len() {
            while let Some(batch) = self.queues.inbound[from].pop() {
                self.refresh_clock();
                self.shard.lock().receive_batch(from as u16, batch);
            }
        }
    }

    /// Registers a connection with this thread's poll; its token is the index of its id.
    fn register_socket(
        &mut self,
        connection_id: ConnectionId,
        stream: TcpStream,
        connecting: bool,
        is_link: bool,
    ) {
        let mut socket = Socket::new(connection_id, stream, connecting, is_link);
        let index = connection_id.index as usize;
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(socket.stream(), Token(index), interest);
        if let Err(error) = registered {
            tracing::warn!("cannot register a connection for polling: {error}");
            return self.shard.lock().closed(connection_id);
        }
        if self.sockets.len() <= index {
            self.sockets.resize_with(index + 1, || None);
        }
        self.sockets[index] = Some(socket);
    }

    /// Reads once from every readable connection that is not under backpressure. If the budget runs
    /// out, the next turn continues with the remaining connections.
    fn read_all(&mut self) {
        let mut unread = std::mem::take(&mut self.unread);
        let (mut budget, mut still_readable) = (TURN_READ_BYTES_MAX, 0);
        unread.retain(|connection_id| {
            if budget == 0 {
                return true;
            }
            let more = self.read(*connection_id, &mut budget);
            still_readable += usize::from(more);
            more
        });
        unread.rotate_left(still_readable);
        self.unread = unread;
    }

    /// Returns whether there may be more to read. Subtracts the bytes read from the budget.
    fn read(&mut self, connection_id: ConnectionId, budget: &mut usize) -> bool {
        let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) else {
            return false;
        };
        if socket.id != connection_id || socket.at_eof {
            return false;
        }
        let wanted = self.shard.lock().read_capacity(connection_id).min(READ_BYTES_MAX);
        if wanted == 0 {
            return true;
        }
        match socket.read(&mut self.buffer[..wanted]) {
            ReadResult::Bytes(bytes) => {
                let (more, is_link) = (socket.readable, socket.is_link);
                *budget = budget.saturating_sub(bytes);
                // Requests from peers are executed at once, those of clients later in the turn.
                if is_link {
                    self.refresh_clock();
                }
                self.shard.lock().received(connection_id, &self.buffer[..bytes]);
                more
            }
            ReadResult::WouldBlock => false,
            ReadResult::Eof => {
                if self.shard.lock().received_eof(connection_id) {
                    self.drop_socket(connection_id);
                }
                false
            }
            ReadResult::Failed => {
                self.drop_socket(connection_id);
                false
            }
        }
    }

    fn run_actions(&mut self) {
        while let Some(action) = self.shard.lock().next_action() {
            match action {
                Action::Connect { stream: connection_id, address } => {
                    match TcpStream::connect(address) {
                        Ok(stream) => self.register_socket(connection_id, stream, true, true),
                        Err(error) => {
                            tracing::debug!("cannot connect to {address}: {error}");
                            self.shard.lock().closed(connection_id);
                        }
                    }
                }
                Action::Close(connection_id) => self.deregister_socket(connection_id),
                Action::Stop => {
                    tracing::info!("a client sent SHUTDOWN");
                    if self.queues.requests.push(AdminRequest::Stop).is_err() {
                        tracing::debug!("dropped a SHUTDOWN: the reactor's request queue is full");
                    }
                }
                Action::Warn(text) => tracing::warn!("{text}"),
            }
        }
        self.routes.append(&mut self.shard.lock().take_routes());
        if !self.routes.is_empty() {
            let routes = std::mem::take(&mut self.routes);
            if let Err(rejected) = self.queues.routes.push(routes) {
                self.routes = rejected;
            }
            self.queues.reactor.ring();
        }
    }

    /// Sends each sibling its pending messages in one batch, and wakes the sibling if it sleeps.
    fn send_batches(&mut self) {
        for to in 0..self.queues.outbound.len() {
            let batch = match self.pending_batches[to].take() {
                Some(batch) => Some(batch),
                None => self.shard.lock().take_outbound(to as u16),
            };
            let Some(batch) = batch else { continue };
            // A full queue is no reason to stop reading: the batch waits here, and later messages
            // accumulate in the shard.
            if let Err(rejected) = self.queues.outbound[to].push(batch) {
                self.pending_batches[to] = Some(rejected);
            }
            self.queues.bells[to].ring();
        }
    }

    /// Closes a connection and notifies the shard.
    fn drop_socket(&mut self, connection_id: ConnectionId) {
        self.deregister_socket(connection_id);
        self.shard.lock().closed(connection_id);
    }

    fn deregister_socket(&mut self, connection_id: ConnectionId) {
        let Some(entry) = self.sockets.get_mut(connection_id.index as usize) else { return };
        if let Some(socket) = entry.take_if(|socket| socket.id == connection_id) {
            let mut socket = socket;
            if let Err(error) = self.poll.registry().deregister(socket.stream()) {
                tracing::debug!("cannot deregister a connection: {error}");
            }
        }
    }
}
