//! The event loop of one shard's thread: polls its sockets and queues, and drives the shard.

mod connections;
mod handshakes;
mod lingering;
pub(super) mod long_script;
mod migrate;
mod process_stats;
mod socket;
mod standby;
mod tcp;
mod tls_stream;

use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Poll};
use piccolo_core::shard::{Action, ListenerKind, MeshBatch, NewClient, Shard};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;
use piccolo_store::collection::free_dropped_pages;

use super::clock::Clock;
use super::handoff::{ReactorToShardMessage, ShardQueues};
use super::listeners::ConnectionKind;
use super::shards::ThreadShardHandle;
use crate::admin::Request;
use crate::tls::NodeTls;
use connections::{Connections, MovedSocket};
use long_script::LongScripts;
use migrate::MigrateThreads;
pub(super) use process_stats::ProcessSampler;
use socket::Socket;
use standby::WorkerStandby;

/// Maximum events returned by one poll.
const EVENTS_PER_POLL_MAX: usize = 1024;

/// Delay before retrying a push to a full queue.
const QUEUE_FULL_RETRY_DELAY: Duration = Duration::from_millis(1);

/// What one shard's thread sends to another.
#[derive(Debug)]
pub(super) enum SiblingMessage {
    Batch(MeshBatch),
    Link(Box<MovedSocket>),
}

/// The event loop of one shard's thread: moves data between the shard, its sockets and its queues.
#[derive(Debug)]
pub(super) struct Worker<S = ThreadShardHandle> {
    shard: S,
    connections: Connections,
    long_scripts: LongScripts,
    migrate: MigrateThreads,
    /// The queues to and from the reactor, the sibling shards and the WAL thread.
    queues: ShardQueues,
    clock: Clock,
    /// Route updates that are not yet sent to the reactor.
    unsent_route_updates: Vec<Route>,
    /// Start of the turn whose duration is not yet recorded.
    busy_since: Option<Moment>,
    /// Reads the process's memory and CPU time once a second, for INFO.
    process_sampler: ProcessSampler,
    /// The reactor has sent `Stop`, so the current turn is the last: its deadline for the replies.
    exit_at: Option<Moment>,
}

impl<S> Worker<S> {
    fn map_shard<T>(self, map: impl FnOnce(S) -> T) -> Worker<T> {
        Worker {
            shard: map(self.shard),
            connections: self.connections,
            long_scripts: self.long_scripts,
            migrate: self.migrate,
            queues: self.queues,
            clock: self.clock,
            unsent_route_updates: self.unsent_route_updates,
            busy_since: self.busy_since,
            process_sampler: self.process_sampler,
            exit_at: self.exit_at,
        }
    }
}

impl Worker {
    pub(super) fn new(
        shard: ThreadShardHandle,
        poll: Poll,
        queues: ShardQueues,
        clock: Clock,
        tls: Arc<NodeTls>,
        process_sampler: ProcessSampler,
    ) -> Self {
        Self {
            shard,
            migrate: MigrateThreads::new(queues.own_waker.clone(), tls.clone()),
            connections: Connections::new(poll, clock, tls),
            long_scripts: LongScripts::new(clock),
            queues,
            clock,
            unsent_route_updates: Vec::new(),
            busy_since: None,
            process_sampler,
            exit_at: None,
        }
    }

    /// Runs until the reactor sends [`ReactorToShardMessage::Stop`].
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let waker = self.queues.own_waker.clone();
        let wal = self.queues.wal.clone().map(|wal| (WorkerStandby::register(&wal, waker), wal));
        let deadline = loop {
            self.wait(&mut events, free_dropped_pages());
            self.run_turn(&events);
            if let Some((standby, wal)) = &wal
                && let Some(writer) = wal.begin_write(self.shard.lock(), self.exit_at.is_some())
            {
                self = standby.cover(self, || wal.append(writer));
            }
            self.finish_turn();
            if let Some(deadline) = self.exit_at {
                break deadline;
            }
        };
        self.exit(deadline);
    }

    /// Passes all input to the shard, and lets it work.
    #[inline]
    fn run_turn(&mut self, events: &Events) {
        // Lock before reading the clock: waiting for a sibling does not count as busy time.
        self.shard.lock();
        let now = self.clock.now();
        self.record_busy_time(now.moment);
        self.busy_since = Some(now.moment);
        self.shard.lock().set_now(now);
        self.connections.handle_events(self.shard.lock(), events);
        self.receive_from_reactor();
        self.receive_from_siblings();
        self.migrate.deliver_answers(self.shard.lock());
        if let Some(wal) = &self.queues.wal {
            wal.deliver_replay_and_disk_status(self.shard.lock());
        }
        if let Some(process) = self.process_sampler.sample_if_due(now.moment) {
            if self.process_sampler.is_release_due(process.resident_bytes, now.moment) {
                self.shard.lock().release_memory();
            }
            self.shard.lock().set_process_stats(process);
        }
        self.connections.read_all(self.shard.lock());
        self.connections.close_overdue_handshakes(self.shard.lock(), now.moment);
        self.refresh_clock();
        let wal = self.queues.wal.as_ref();
        self.long_scripts.during(&mut self.connections, &self.queues, || self.shard.turn(wal));
    }

    /// Sends the shard's output, except what depends on WAL blocks that are not written yet.
    #[inline]
    fn finish_turn(&mut self) {
        if let Some(wal) = &self.queues.wal {
            wal.finish_turn(self.shard.lock());
        }
        self.run_shard_actions();
        self.connections.flush(self.shard.lock());
        self.connections.close_finished();
        self.send_to_siblings();
        self.migrate.send_requests(self.shard.lock());
    }

    /// Closes the connections by `deadline`, and warns of what clients may not receive.
    #[cold]
    fn exit(mut self, deadline: Moment) {
        if let pops @ 1.. = self.shard.lock().undelivered_pop_count() {
            tracing::warn!(
                "exiting with unfinished blocking commands ({pops}): any elements that they have \
                 popped are lost"
            );
        }
        self.shard.lock_forever();
        if let clients @ 1.. = self.connections.close_all(deadline) {
            tracing::warn!(
                "exiting before some clients ({clients}) have read their last replies: a client \
                 that sends more loses those replies, and any popped elements in them"
            );
        }
    }

    /// Unlocks the shard for its siblings, and polls until an event or the shard's deadline. Does
    /// not block if a queue or a connection has work, or if the thread `is_busy`.
    fn wait(&mut self, events: &mut Events, is_busy: bool) {
        let timeout = if is_busy { Duration::ZERO } else { self.next_poll_timeout() };
        self.queues.own_waker.sleep.announce();
        let timeout =
            if self.queues.is_idle() && self.migrate.is_idle() { timeout } else { Duration::ZERO };
        self.shard.unlock();
        self.connections.poll(events, timeout);
        self.queues.own_waker.sleep.awake();
    }

    /// Records how long the last turn took. Before a sleep the clock is read anyway. Without a
    /// sleep it is not, and the start of the next turn counts as the end of the last.
    fn record_busy_time(&mut self, now: Moment) {
        if let Some(since) = self.busy_since.take() {
            self.shard.lock().record_turn_duration(now.since(since));
        }
    }

    /// Zero if a connection has work. Otherwise records the last turn's busy time, and returns the
    /// time to the shard's deadline, at most `QUEUE_FULL_RETRY_DELAY` if a push must be retried.
    fn next_poll_timeout(&mut self) -> Duration {
        if self.connections.has_work(self.shard.lock()) || !self.long_scripts.deferred.is_empty() {
            return Duration::ZERO;
        }
        let now = self.clock.now().moment;
        self.record_busy_time(now);
        let due = self.shard.lock().deadline().since(now);
        if self.unsent_route_updates.is_empty() { due } else { due.min(QUEUE_FULL_RETRY_DELAY) }
    }

    /// Takes new client connections and links, control messages, and the order to stop.
    fn receive_from_reactor(&mut self) {
        while let Some(handoff) =
            self.long_scripts.deferred.pop_front().or_else(|| self.queues.from_reactor.pop())
        {
            match handoff {
                ReactorToShardMessage::Accepted(stream, address, kind) => {
                    let socket = accept(self.shard.lock(), stream, address, kind);
                    self.register(socket);
                }
                ReactorToShardMessage::Loader(stream) => {
                    let address = ([127, 0, 0, 1], 0).into();
                    let client = new_client(&stream, address, ListenerKind::Client);
                    let connection_id = self.shard.lock().accept_loader(client);
                    let socket = Socket::new(connection_id, stream, address, false, false);
                    self.register(Socket { is_exempt_from_tls: true, ..socket });
                }
                ReactorToShardMessage::Control(control) => self.shard.lock().control(control),
                ReactorToShardMessage::View(view) => self.shard.lock().set_view(view),
                ReactorToShardMessage::Stop(deadline) => self.exit_at = Some(deadline),
            }
            if self.shard.lock().is_stopping() {
                self.connections.linger_on_close();
            }
        }
    }

    /// Updates the shard's clock. Input must be handled with a time read after it arrived: a lease
    /// that was valid before may have expired, and another node may lead by now.
    fn refresh_clock(&mut self) {
        self.shard.lock().set_now(self.clock.now());
    }

    /// Delivers all queued batches and links to the shard, and refreshes its clock before each.
    fn receive_from_siblings(&mut self) {
        self.queues.siblings.receive(|from, message| {
            let shard = self.shard.lock();
            shard.set_now(self.clock.now());
            match message {
                SiblingMessage::Batch(batch) => {
                    let receive = || shard.receive_batch(from, batch);
                    self.long_scripts.during(&mut self.connections, &self.queues, receive);
                }
                SiblingMessage::Link(moved) => self.connections.adopt(shard, *moved),
            }
        });
    }

    /// Adds a new connection's socket to this thread's poll.
    fn register(&mut self, socket: Socket) {
        self.connections.register(self.shard.lock(), socket);
    }

    /// Performs the shard's pending actions, and then sends its route updates to the reactor.
    fn run_shard_actions(&mut self) {
        while let Some(action) = self.shard.lock().next_action() {
            match action {
                Action::Connect { stream: connection_id, address } => {
                    match TcpStream::connect(address) {
                        Ok(stream) => {
                            self.register(Socket::new(connection_id, stream, address, true, true));
                        }
                        Err(error) => {
                            tracing::debug!("cannot connect to {address}: {error}");
                            self.shard.lock().closed(connection_id);
                        }
                    }
                }
                Action::Close(connection_id) => self.connections.abandon(connection_id),
                Action::Stop => {
                    tracing::info!("a client sent SHUTDOWN");
                    if self.queues.admin_requests.push(Request::Stop).is_err() {
                        tracing::debug!("dropped a SHUTDOWN: the reactor's request queue is full");
                    }
                }
                Action::Warn(text) => tracing::warn!("{text}"),
            }
        }
        if self.unsent_route_updates.is_empty() {
            self.unsent_route_updates = self.shard.lock().take_routes();
        }
        if !self.unsent_route_updates.is_empty() {
            let pending_routes = std::mem::take(&mut self.unsent_route_updates);
            if let Err(rejected) = self.queues.route_updates_to_reactor.push(pending_routes) {
                self.unsent_route_updates = rejected;
                // Otherwise the routes can wait for its next tick.
                self.queues.reactor_waker.wake();
            }
        }
    }

    /// Sends each sibling its pending messages in one batch.
    fn send_to_siblings(&mut self) {
        let (shard, siblings) = (self.shard.lock(), &self.queues.siblings);
        for position in (0..shard.outbound_siblings().len()).rev() {
            let to = shard.outbound_siblings()[position];
            // A full queue is no reason to stop reading: the batch grows in the shard meanwhile.
            let batch = if siblings.has_room(to) { shard.take_outbound(to) } else { None };
            let Some(batch) = batch else { continue };
            siblings.send(to, SiblingMessage::Batch(batch));
        }
        if !self.connections.moved.is_empty() {
            self.send_moved_links();
        }
    }

    #[cold]
    fn send_moved_links(&mut self) {
        let siblings = &self.queues.siblings;
        for moved in
            self.connections.moved.extract_if(.., |it| siblings.has_room(it.link.destination()))
        {
            siblings.send(moved.link.destination(), SiblingMessage::Link(Box::new(moved)));
        }
    }
}

/// Gives a new connection to the shard.
#[cold]
fn accept(
    shard: &mut Shard,
    stream: TcpStream,
    address: SocketAddr,
    kind: ConnectionKind,
) -> Socket {
    let is_link = matches!(kind, ConnectionKind::Peer);
    let is_exempt_from_tls =
        matches!(kind, ConnectionKind::ClearTextClient | ConnectionKind::UnixClient { .. });
    let client = |port| new_client(&stream, address, port);
    let connection_id = match kind {
        ConnectionKind::Client(port) => shard.accept(client(port)),
        ConnectionKind::ClearTextClient => shard.accept(client(ListenerKind::Client)),
        ConnectionKind::UnixClient { path, tcp_port } => {
            let local = SocketAddr::new(address.ip(), tcp_port);
            shard.accept_at_unix_socket(NewClient { local, ..client(ListenerKind::Client) }, path)
        }
        ConnectionKind::SentinelClient => {
            shard.accept_at_sentinel_port(client(ListenerKind::Client))
        }
        ConnectionKind::Peer => shard.accept_link(),
    };
    let socket = Socket::new(connection_id, stream, address, false, is_link);
    Socket { is_exempt_from_tls, ..socket }
}

fn new_client(stream: &TcpStream, address: SocketAddr, port: ListenerKind) -> NewClient {
    let local = stream.local_addr().unwrap_or_else(|_| ([0; 4], 0).into());
    NewClient { address, local, door: port, descriptor: stream.as_raw_fd() }
}
