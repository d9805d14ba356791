//! The reactor: the main thread's event loop. It accepts connections, receives gossip datagrams,
//! drives the [`Node`], and sends control messages to the shards.

mod acceptor;
mod admin_requests;
mod datagrams;
mod resolver;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};
use piccolo_admin_api::status::ReactorCounts;
use piccolo_core::node::{Node, NodeAction, NodeConfig, Observed, Persistence, Progress, Stop};
use piccolo_core::shard::{Control, SharedCounters};
use piccolo_core::stats::load::LoadMeter;
use piccolo_gossip::Keys;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;

use super::clock::Clock;
use super::cluster_keys::auth_warnings::AuthWarnings;
use super::doorbell::Doorbell;
use super::error::ServeError;
use super::handoff::{Handoff, ReactorQueues};
use super::listeners::{LISTENER_COUNT, Sockets};
use super::pin::AutoPinning;
use super::signals::Signals;
use super::status::{self, RouteTable};
use super::wal_thread::WalThread;
use crate::admin::{Requests, View};
use crate::config::Config;
use resolver::Resolver;

/// A listener's poll token is its index; these tokens follow.
const GOSSIP: Token = Token(LISTENER_COUNT);
const SIGNALS: Token = Token(LISTENER_COUNT + 1);
const HANGUPS: Token = Token(LISTENER_COUNT + 2);

/// Interval at which the shards' gauges are read and the admin view is published.
const TICK: Duration = Duration::from_millis(50);

/// Time allowed at shutdown for the last replies to reach clients.
const FINAL_REPLIES_TIMEOUT: Duration = Duration::from_secs(2);

/// Extra time that a node which has left waits for `piccolo leave` to read the outcome.
const WATCHER_WAIT: Duration = Duration::from_secs(8);

/// The reactor of a node. It runs on the main thread.
#[derive(Debug)]
pub(super) struct Reactor {
    poll: Poll,
    bell: Arc<Doorbell>,
    clock: Clock,
    sockets: Sockets,
    /// The gossip socket has not been read to its end.
    has_datagrams: bool,
    signals: Signals,
    /// Read again on SIGHUP.
    key_file: Option<PathBuf>,
    /// Fingerprints of the cluster keys in effect.
    fingerprints: Vec<String>,
    /// Rate limit for warnings about datagrams that are not sealed with the cluster key.
    auth_warnings: AuthWarnings,
    /// Rate limit for warnings that `accept` failed.
    accept_error_limiter: LogLimiter,
    node: Node,
    resolver: Resolver,
    queues: ReactorQueues,
    pinning: AutoPinning,
    /// Per shard, the messages that are not in its queue yet, for example because it was full.
    pending_handoffs: Vec<VecDeque<Handoff>>,
    view: Arc<View>,
    requests: Arc<Requests>,
    shared: Arc<[SharedCounters]>,
    routes: RouteTable,
    counts: ReactorCounts,
    progress: Progress,
    load: LoadMeter,
    accepted: u64,
    /// How many of the accepted connections are clients.
    clients_accepted: u64,
    clients_max: u64,
    /// A client has connected to the cluster port.
    has_had_cluster_clients: bool,
    last_tick: Moment,
    drain: Duration,
    /// When the last stop signal was handled.
    last_stop_signal: Option<Moment>,
    /// The drain deadline: the node stops then even if slots are still to be migrated.
    drain_until: Option<Moment>,
    stop: Option<Stop>,
    stop_at: Option<Moment>,
}

/// Resources that are opened or started before the reactor, which takes ownership of them.
#[derive(Debug)]
pub(super) struct ReactorResources {
    pub(super) clock: Clock,
    pub(super) poll: Poll,
    pub(super) bell: Arc<Doorbell>,
    pub(super) sockets: Sockets,
    pub(super) queues: ReactorQueues,
    pub(super) pinning: AutoPinning,
    pub(super) view: Arc<View>,
    pub(super) requests: Arc<Requests>,
    pub(super) shared: Arc<[SharedCounters]>,
}

impl Reactor {
    pub(super) fn new(
        config: &Config,
        me: NodeId,
        keys: Option<Keys>,
        resources: ReactorResources,
    ) -> Result<Self, ServeError> {
        let ReactorResources {
            clock,
            poll,
            bell,
            mut sockets,
            queues,
            pinning,
            view,
            requests,
            shared,
        } = resources;
        let registry = poll.registry();
        for (index, listener) in sockets.listeners.iter_mut().enumerate() {
            registry
                .register(&mut listener.socket, Token(index), Interest::READABLE)
                .map_err(ServeError::System)?;
        }
        registry
            .register(&mut sockets.gossip, GOSSIP, Interest::READABLE)
            .map_err(ServeError::System)?;
        let key_file = config.cluster_key.clone();
        // Handle SIGHUP even without a key file: a closing terminal must not kill a node and lose
        // its data.
        let signals = Signals::watch(registry, SIGNALS, HANGUPS).map_err(ServeError::System)?;
        let now = clock.now();
        let keeps = queues.wal.as_ref().map_or(Persistence::Nothing, |wal| wal.keeps);
        let (mut gossip, seeds) = datagrams::gossip(config, me, now)?;
        let fingerprints = keys.as_ref().map(Keys::fingerprints).unwrap_or_default();
        gossip.set_keys(keys);
        let node_config = NodeConfig { down_grace: config.down_grace, keeps };
        let resolver = Resolver::new(seeds, bell.clone());
        let mut node = Node::new(node_config, gossip, now.moment);
        if let Some(wal) = &queues.wal {
            node.resume(&wal.roster, wal.had_entries, now.moment);
        }
        node.set_seeds(&resolver.literal_addresses(), now.moment);
        let pending_handoffs = queues.shards.iter().map(|_| VecDeque::new()).collect();
        Ok(Self {
            poll,
            bell,
            clock,
            sockets,
            has_datagrams: false,
            signals,
            key_file,
            fingerprints,
            auth_warnings: AuthWarnings::default(),
            accept_error_limiter: LogLimiter::default(),
            node,
            resolver,
            queues,
            pinning,
            pending_handoffs,
            view,
            requests,
            shared,
            routes: RouteTable::default(),
            counts: ReactorCounts::default(),
            progress: Progress::default(),
            load: LoadMeter::default(),
            accepted: 0,
            clients_accepted: 0,
            clients_max: u64::from(config.clients_max),
            has_had_cluster_clients: false,
            last_tick: Moment(0),
            drain: config.drain,
            last_stop_signal: None,
            drain_until: None,
            stop: None,
            stop_at: None,
        })
    }

    /// Runs until the node is to stop, or its WAL cannot be read.
    pub(super) fn run(&mut self) -> Result<(), ServeError> {
        let mut events = Events::with_capacity(64);
        loop {
            self.wait(&mut events);
            let now = self.clock.now().moment;
            for event in &events {
                match event.token() {
                    GOSSIP => self.has_datagrams = true,
                    SIGNALS => self.handle_stop_signals(now),
                    HANGUPS => self.handle_sighup(),
                    Token(index) => {
                        if let Some(listener) = self.sockets.listeners.get_mut(index) {
                            listener.may_have_pending = true;
                        }
                    }
                }
            }
            self.has_datagrams = self.has_datagrams && self.receive_datagrams();
            let now = self.clock.now().moment;
            self.accept(now);
            self.tick(now);
            if !self.is_replaying_wal() {
                self.node.advance(now);
            } else if self.queues.wal.as_ref().is_some_and(WalThread::has_failed) {
                return Ok(());
            } else {
                self.node.advance_replay(now);
            }
            self.run_actions(now);
            self.flush_handoffs();
            if let Some(stop) = self.poll_stop(now) {
                return ServeError::from_stop(stop);
            }
        }
    }

    /// Whether the WAL is being replayed. The node joins its cluster only after replay.
    fn is_replaying_wal(&self) -> bool {
        self.queues.wal.as_ref().is_some_and(|wal| !wal.is_replayed())
    }

    fn wait(&mut self, events: &mut Events) {
        let now = self.clock.now().moment;
        let node = if self.is_replaying_wal() { Moment::NEVER } else { self.node.deadline() };
        let due = node.min(self.last_tick + TICK).since(now);
        self.bell.announce_sleep();
        let idle = !self.has_datagrams
            && self.queues.routes.iter().all(|queue| queue.is_empty())
            && self.sockets.listeners.iter().all(|listener| !listener.may_have_pending);
        let timeout = if idle { due } else { Duration::ZERO };
        if let Err(error) = self.poll.poll(events, Some(timeout))
            && error.kind() != io::ErrorKind::Interrupted
        {
            panic!("the system's event queue failed: {error}");
        }
        self.bell.mark_awake();
    }

    /// The number of client connections, as last published by the shards.
    fn connections(&self) -> u64 {
        self.shared.iter().map(|shared| shared.connections.get()).sum()
    }

    /// Handles route updates, resolved seeds and admin requests. Once per [`TICK`] it also reads
    /// the shards' gauges and publishes the status.
    fn tick(&mut self, now: Moment) {
        for queue in &self.queues.routes {
            while let Some(routes) = queue.pop() {
                for route in &routes {
                    self.node.observe_leader(now, self.routes.learn(route), route.leader);
                }
            }
        }
        if let Some(seeds) = self.resolver.answer(now) {
            self.node.set_seeds(&seeds, now);
        }
        self.handle_admin_requests(now);
        if now.since(self.last_tick) < TICK {
            return;
        }
        self.last_tick = now;
        if self.node.seeks_former_members() {
            self.resolver.retry_if_due(now);
        }
        self.pinning.tick(now);
        piccolo_store::allocator::age_spares();
        if let Some(wal) = &self.queues.wal {
            self.node.roster_written(now, wal.roster_written());
        }
        let cluster_clients = if self.has_had_cluster_clients { self.connections() } else { 0 };
        self.node.observe(now, Observed::of(&self.shared, cluster_clients));
        self.node.observe_links(now, &self.shared);
        let elsewhere = self.node.are_others_migrating();
        let mut report = status::report(&self.shared, elsewhere, &mut self.progress, now);
        report.load = Some(self.load.measure(now, &self.shared));
        report.loading = self.queues.wal.as_ref().is_some_and(|wal| !wal.is_replayed());
        self.node.report(report);
        let uptime = now.since(Moment(0)).as_secs();
        self.counts.gossip = self.node.gossip_stats();
        self.counts.supporters = self.node.lease_grant_count(now);
        let (node, routes, counts) = (&self.node, &self.routes, &self.counts);
        let mut status = status::status(node, routes, &self.shared, uptime, counts);
        status.cluster_keys.clone_from(&self.fingerprints);
        if let Some(wal) = self.queues.wal.as_ref().filter(|wal| wal.keeps == Persistence::Keys) {
            status::add_disk_status(&mut status, wal, &self.shared);
        }
        self.view.publish(status);
        for listener in &mut self.sockets.listeners {
            listener.may_have_pending |= std::mem::take(&mut listener.needs_retry);
        }
    }

    fn run_actions(&mut self, now: Moment) {
        while let Some(action) = self.node.next_action() {
            match action {
                NodeAction::Send { to, datagram } => {
                    if let Err(error) = self.sockets.gossip.send_to(&datagram, to) {
                        tracing::debug!("cannot send a datagram to {to}: {error}");
                    }
                }
                NodeAction::Write(number, roster) => {
                    if let Some(wal) = &self.queues.wal {
                        wal.write_roster(number, roster);
                    }
                }
                NodeAction::Resolve => self.resolver.start_lookup(),
                NodeAction::Control(control) => self.broadcast_to_shards(&control),
                NodeAction::Say(text) => tracing::info!("{text}"),
                NodeAction::Warn(text) => tracing::warn!("{text}"),
                NodeAction::Stop(stop) => {
                    self.broadcast_to_shards(&Control::EndClients);
                    self.stop.get_or_insert(stop);
                    self.stop_at.get_or_insert(now + FINAL_REPLIES_TIMEOUT);
                }
            }
        }
    }

    fn broadcast_to_shards(&mut self, control: &Control) {
        for queue in &mut self.pending_handoffs {
            queue.push_back(Handoff::Control(control.clone()));
        }
    }

    fn flush_handoffs(&mut self) {
        for ((pending_handoffs, queue), bell) in
            self.pending_handoffs.iter_mut().zip(&self.queues.shards).zip(&self.queues.bells)
        {
            let has_pending = !pending_handoffs.is_empty();
            while let Some(handoff) = pending_handoffs.pop_front() {
                if let Err(rejected) = queue.push(handoff) {
                    pending_handoffs.push_front(rejected);
                    break;
                }
            }
            if has_pending {
                bell.ring();
            }
        }
    }

    fn poll_stop(&mut self, now: Moment) -> Option<Stop> {
        if self.drain_until.is_some_and(|until| until <= now) && self.stop.is_none() {
            tracing::info!("the shutdown timeout has expired (--drain)");
            self.node.abandon(now);
            self.run_actions(now);
        }
        let until = self.stop_at?;
        let extra = if self.drain_until.is_none() { WATCHER_WAIT } else { Duration::ZERO };
        if self.view.is_departure_watched() && now < until + extra {
            return None;
        }
        // Gossip's leave message needs no time, but the shards' gauges lag by up to a tick.
        let is_due = until <= now
            || (self.connections() == 0 && until + TICK <= now + FINAL_REPLIES_TIMEOUT);
        if is_due { self.stop.take() } else { None }
    }

    /// Tells the shard threads to exit. Returns the WAL thread, which must be stopped after them.
    pub(super) fn stop_shards(&mut self) -> Option<WalThread> {
        for (queue, bell) in self.queues.shards.iter().zip(&self.queues.bells) {
            let mut stop = Handoff::Stop;
            while let Err(rejected) = queue.push(stop) {
                stop = rejected;
                bell.ring();
                std::thread::yield_now();
            }
            bell.ring();
        }
        self.queues.wal.take()
    }
}
