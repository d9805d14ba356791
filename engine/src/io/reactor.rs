//! The reactor: the main thread's event loop. It accepts connections, receives gossip datagrams,
//! drives the [`Node`], and sends control messages to the shards.

mod acceptor;
mod gossip_socket;
mod leave_relay;
mod log_level;
mod resolver;
mod shutdown;
mod status_publisher;
mod tls_refusals;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mio::{Events, Poll, Token};
use piccolo_core::node::{Node, NodeAction, NodeOutput, Persistence, Stop, TickInput};
use piccolo_core::shard::{Control, SharedCounters};
use piccolo_schema::time::{Moment, Now};

use super::Progress;
use super::admin_token::AdminToken;
use super::clock::Clock;
use super::cluster_keys::ClusterKeys;
use super::default_directory::DefaultDirectory;
use super::error::NodeError;
use super::fd_budget::FdBudget;
use super::handoff::{ReactorQueues, ReactorToShardMessage as Message};
use super::listeners::{LISTENERS_MAX, Sockets};
use super::pin::{AutoPinning, Preemption};
use super::pod::PodThread;
use super::rdb_threads::{Downloader, Saver};
use super::redis_directory::DumpLoad;
use super::signals::{Signals, StopSignal};
use super::thread_waker::ThreadWaker;
use super::wal_thread::WalThread;
use crate::admin::{Request, Requests, View};
use crate::config::ServeConfig;
use crate::exposure::Exposure;
use crate::tls::NodeTls;
use acceptor::Acceptor;
use gossip_socket::GossipSocket;
use leave_relay::LeaveRelay;
use resolver::Resolver;
use shutdown::Shutdown;
use status_publisher::StatusPublisher;
use tls_refusals::TlsRefusals;

/// The poll token of the gossip socket. A listener's token is its index; the others follow.
const GOSSIP_TOKEN: Token = Token(LISTENERS_MAX);
/// The poll token of the socket that reports SIGTERM and SIGINT.
const STOP_SIGNAL_TOKEN: Token = Token(LISTENERS_MAX + 1);
const SIGHUP_TOKEN: Token = Token(LISTENERS_MAX + 2);

/// How long a cluster's only node leaves new clients in the listen backlog while it starts. After a
/// short replay they get their replies, and during a long one they get `LOADING`.
const ACCEPT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The reactor of a node. It runs on the main thread.
#[derive(Debug)]
pub(super) struct Reactor {
    poll: Poll,
    waker: Arc<ThreadWaker>,
    clock: Clock,
    /// The node's state machine, without I/O: gossip, membership and leases.
    node: Node,
    acceptor: Acceptor,
    /// While an RDB file is loaded, clients wait in the listeners' backlogs.
    dump_load: Option<DumpLoad>,
    /// `None` unless the node keeps an RDB file.
    saver: Option<Saver>,
    downloader: Downloader,
    /// Connections wait until then, or until the node has entered its cluster.
    accepts_from: Moment,
    /// Whether the WAL was being replayed at the node's last tick.
    was_replaying: bool,
    /// The memory that the start has freed is yet to be returned to the OS. That may take long
    /// after a large replay, so a node with leases to renew leaves it to the allocator.
    releases_memory_when_ready: bool,
    /// `None` on a standalone node.
    gossip: Option<GossipSocket>,
    /// The file of `--cluster-key`, to reload on SIGHUP; the keys themselves are in `node`.
    keys: ClusterKeys,
    admin_token: Option<AdminToken>,
    tls: Arc<NodeTls>,
    /// Resolves the host names of the seeds in the background.
    resolver: Resolver,
    signals: Signals,
    /// With `--stateful-set`, it decides what follows a stop signal.
    pod: Option<PodThread>,
    admin_requests: Arc<Requests>,
    /// The queues to and from the shards' threads.
    shards: ReactorQueues,
    shard_counters: Arc<[SharedCounters]>,
    /// Pins the shards' threads to cores and unpins them, under `--pin auto`.
    pinning: AutoPinning,
    preemption: Preemption,
    /// The thread that writes the WAL and the roster; `None` if the node has no directory.
    wal: Option<WalThread>,
    default_directory: Option<DefaultDirectory>,
    /// Publishes the admin status.
    status_publisher: StatusPublisher,
    shutdown: Shutdown,
    leave_relay: LeaveRelay,
}

/// Resources that are opened or started before the reactor, which takes ownership of them.
#[derive(Debug)]
pub(super) struct ReactorResources {
    pub(super) clock: Clock,
    pub(super) poll: Poll,
    pub(super) waker: Arc<ThreadWaker>,
    pub(super) sockets: Sockets,
    pub(super) fd_budget: FdBudget,
    pub(super) tls: Arc<NodeTls>,
    pub(super) exposure: Exposure,
    /// The file of `--cluster-key` and the fingerprints of its keys, to reload on SIGHUP.
    pub(super) keys: ClusterKeys,
    pub(super) admin_token: Option<AdminToken>,
    pub(super) admin_requests: Arc<Requests>,
    pub(super) admin_status_view: Arc<View>,
    /// The queues to and from the shards' threads.
    pub(super) shards: ReactorQueues,
    pub(super) shard_counters: Arc<[SharedCounters]>,
    pub(super) pinning: AutoPinning,
    pub(super) preemption: Preemption,
    pub(super) wal: Option<WalThread>,
    pub(super) default_directory: Option<DefaultDirectory>,
    pub(super) dump_load: Option<DumpLoad>,
    pub(super) saver: Option<Saver>,
    pub(super) downloader: Downloader,
    pub(super) pod: Option<PodThread>,
}

impl Reactor {
    /// Registers the sockets, installs the signal handlers, and gives `node` the seeds that need no
    /// DNS lookup.
    pub(super) fn new(
        config: &ServeConfig,
        mut node: Node,
        with: ReactorResources,
    ) -> io::Result<Self> {
        let (registry, Sockets { listeners, gossip }) = (with.poll.registry(), with.sockets);
        let mut acceptor = Acceptor::new(
            listeners,
            with.fd_budget,
            with.shard_counters.clone(),
            TlsRefusals::start(with.tls.clone(), with.fd_budget.admin_connections_max())?,
        );
        acceptor.register(registry)?;
        let resolver = Resolver::new(config.start.seeds().to_vec(), with.waker.clone());
        node.set_seeds(&resolver.literal_addresses(), with.clock.now().moment);
        if let Some(wal) = &with.wal {
            wal.wake_after_replay(&with.waker);
        }
        let is_alone = config.start.seeds().is_empty()
            && with.wal.as_ref().is_none_or(|wal| wal.roster.expected().next().is_none());
        Ok(Self {
            accepts_from: if is_alone {
                with.clock.now().moment + ACCEPT_DELAY_MAX
            } else {
                Moment(0)
            },
            was_replaying: false,
            releases_memory_when_ready: is_alone,
            gossip: gossip.map(|it| GossipSocket::new(it, registry, GOSSIP_TOKEN)).transpose()?,
            // Handle SIGHUP even without a key file: a closing terminal must not kill a node and
            // lose its data.
            signals: Signals::watch(registry, STOP_SIGNAL_TOKEN, SIGHUP_TOKEN)?,
            status_publisher: StatusPublisher::new(
                with.admin_status_view,
                with.shard_counters.clone(),
                with.exposure,
                with.tls.clone(),
            ),
            shutdown: Shutdown::new(config.drain, Node::POLL_INTERVAL),
            leave_relay: LeaveRelay::default(),
            node,
            acceptor,
            resolver,
            poll: with.poll,
            waker: with.waker,
            clock: with.clock,
            keys: with.keys,
            admin_token: with.admin_token,
            tls: with.tls,
            admin_requests: with.admin_requests,
            shards: with.shards,
            shard_counters: with.shard_counters,
            pinning: with.pinning,
            preemption: with.preemption,
            wal: with.wal,
            default_directory: with.default_directory,
            dump_load: with.dump_load,
            saver: with.saver,
            downloader: with.downloader,
            pod: with.pod,
        })
    }

    /// Runs until the node is to stop, or its WAL cannot be read. The latter returns `Ok`:
    /// `WalThread::finish` has the error.
    pub(super) fn run(&mut self, report: &mut dyn FnMut(Progress)) -> Result<(), NodeError> {
        report(Progress::Listening);
        let (mut was_ready, mut was_stopping) = (false, false);
        let mut events = Events::with_capacity(64);
        loop {
            self.wait(&mut events);
            self.handle_events(&events);
            self.receive_datagrams();
            let system = self.clock.system_now();
            let now = system.moment;
            self.poll_dump_load()?;
            if self.may_accept(now) {
                self.acceptor.accept(now, &self.shutdown, &mut self.shards);
            }
            self.receive_from_other_threads(now);
            self.poll_rdb_threads(system);
            let is_status_wanted = self.status_publisher.view.take_demand();
            if self.node.is_poll_due(now) {
                self.tick(now);
            }
            self.tick_node(system, is_status_wanted);
            if is_status_wanted {
                self.publish_status(now);
            }
            if self.wal.as_ref().is_some_and(|wal| !wal.is_replayed() && wal.has_failed()) {
                return Ok(());
            }
            self.run_node_actions(now);
            self.shards.flush();
            if let Some(conflict) = self.node.locator_conflict() {
                return Err(conflict.clone().into());
            }
            if let Some(refused) = self.node.refused() {
                return Err(refused.clone().into());
            }
            if let Some(directory) = &self.default_directory {
                directory.check_seeds(&self.node)?;
            }
            if !was_ready && !was_stopping && self.is_ready(now) {
                was_ready = true;
                report(Progress::Ready);
            }
            if !was_stopping && self.is_stopping() {
                was_stopping = true;
                report(Progress::Stopping);
            }
            if let Some(stop) = self.poll_exit(now) {
                NodeError::result_for_stop_reason(stop)?;
                return match self.node.slots_lost_at_departure() {
                    0 => Ok(()),
                    slots => Err(NodeError::LostSlots { slots }),
                };
            }
        }
    }

    /// Tells the shard threads to exit. Returns the WAL thread, which must be stopped after them.
    pub(super) fn stop_shards(&mut self) -> Option<WalThread> {
        // Requests that follow get no newer status.
        self.publish_status(self.clock.now().moment);
        self.shards.stop(self.shutdown.final_replies_deadline());
        self.wal.take()
    }

    /// Must be called after a clean stop, once the WAL is closed.
    pub(super) fn on_exit(&self) {
        self.saver.iter().filter(|_| self.dump_load.is_none()).for_each(Saver::on_exit);
    }

    fn may_accept(&self, now: Moment) -> bool {
        self.dump_load.is_none() && (now >= self.accepts_from || self.node.cluster().is_some())
    }

    /// A load that fails because the node stops is no error, and is repeated at the next start.
    fn poll_dump_load(&mut self) -> Result<(), NodeError> {
        let load = self.dump_load.as_ref().filter(|_| !self.shutdown.is_requested());
        if let Some(outcome) = load.and_then(|load| load.poll(&mut self.shards)) {
            outcome?;
            self.dump_load = None;
            self.saver.iter().for_each(Saver::on_loaded);
        }
        Ok(())
    }

    fn poll_rdb_threads(&mut self, now: Now) {
        self.downloader.poll(&mut self.shards);
        if self.has_all_keys()
            && self.saver.as_mut().is_some_and(|saver| saver.poll(now, &mut self.shards))
            && !self.shutdown.is_requested()
        {
            self.stop(now.moment);
        }
    }

    fn has_all_keys(&self) -> bool {
        self.dump_load.is_none()
            && !is_replaying(self.wal.as_ref())
            && self.node.cluster().is_some()
    }

    fn is_stopping(&self) -> bool {
        self.shutdown.is_requested()
            || self.shutdown.is_exiting()
            || self.saver.as_ref().is_some_and(Saver::is_stopping)
    }

    fn is_ready(&self, now: Moment) -> bool {
        !is_replaying(self.wal.as_ref())
            && self.may_accept(now)
            && self.shard_counters[0].users().confirmed_until() > now
            && self.status_publisher.routes.is_complete()
    }

    /// Polls until an event or the node's deadline; does not block if work is pending.
    fn wait(&mut self, events: &mut Events) {
        let now = self.clock.now().moment;
        if let Some(gossip) = &mut self.gossip {
            gossip.set_wakes_reactor(self.poll.registry(), !self.node.batches_datagrams());
        }
        let due = self.node.tick_deadline().since(now);
        self.waker.sleep.announce();
        let is_idle = self.gossip.as_ref().is_none_or(|it| !it.is_readable)
            && self.shards.is_idle()
            && (self.acceptor.is_idle() || !self.may_accept(now))
            && self.was_replaying == is_replaying(self.wal.as_ref())
            && !self.status_publisher.view.is_in_demand();
        let timeout = if is_idle { due } else { Duration::ZERO };
        if let Err(error) = self.poll.poll(events, Some(timeout))
            && error.kind() != io::ErrorKind::Interrupted
        {
            panic!("the system's event queue failed: {error}");
        }
        self.waker.sleep.awake();
    }

    /// Marks sockets as ready, begins to stop on SIGTERM or SIGINT, and reloads the cluster keys on
    /// SIGHUP.
    fn handle_events(&mut self, events: &Events) {
        let now = self.clock.now().moment;
        for event in events {
            match event.token() {
                GOSSIP_TOKEN => {
                    if let Some(gossip) = &mut self.gossip {
                        gossip.is_readable = true;
                    }
                }
                STOP_SIGNAL_TOKEN => {
                    if let Some(signal) = self.signals.take_stop()
                        && self.shutdown.on_signal(now)
                    {
                        self.on_stop_signal(now, signal);
                    }
                }
                SIGHUP_TOKEN => {
                    self.signals.clear_hangups();
                    if let Some(token) = &self.admin_token {
                        token.reload();
                    }
                    if let Some(keys) = self.keys.reload() {
                        self.node.set_keys(keys);
                    }
                }
                token => self.acceptor.on_event(token),
            }
        }
    }

    /// Passes waiting gossip datagrams to the node, and logs those that it rejects after WAL
    /// replay.
    fn receive_datagrams(&mut self) {
        let Some(gossip) = &mut self.gossip else { return };
        // At most one for each datagram, and the socket limits those.
        let mut leave_messages = Vec::new();
        gossip.receive(|from, datagram| {
            // Read the clock again: a lease grant must not start before its request.
            let now = self.clock.now().moment;
            if is_replaying(self.wal.as_ref()) {
                self.node.receive_during_replay(now, from, datagram);
            } else if let Err(reject) = self.node.receive(now, from, datagram) {
                self.keys.log_rejected_datagram(now, from, &reject, self.node.cluster().is_some());
            }
            leave_messages.extend(self.node.take_leave_message());
        });
        for (from, message) in leave_messages {
            self.on_leave_message(self.clock.now().moment, from, message);
        }
    }

    /// Handles what other threads have sent: route updates, resolved seeds and admin requests.
    fn receive_from_other_threads(&mut self, now: Moment) {
        for route in self.shards.take_routes() {
            self.node.observe_leader(
                now,
                self.status_publisher.routes.replace_leader(&route),
                route.leader,
            );
        }
        if let Some(seeds) = self.resolver.take_resolved_seeds(now) {
            self.node.set_seeds(&seeds, now);
        }
        if let Some(pod) = &self.pod {
            pod.update(&mut self.node);
        }
        while let Some(request) = self.admin_requests.pop() {
            self.on_admin_request(now, request);
        }
    }

    fn on_admin_request(&mut self, now: Moment, request: Request) {
        match request {
            Request::Leave => self.leave(now),
            Request::LeaveUrgently => self.leave_urgently(now),
            Request::CancelLeave => self.node.cancel_leave(now),
            Request::SendLeaveMessage(to, message) => self.send_leave_message(now, to, message),
            Request::Stop if self.shutdown.is_requested() => {}
            Request::Stop => self.stop(now),
            Request::Remove(name) => self.remove_dead_member(now, &name),
            Request::Recover(names) => {
                for name in names {
                    self.remove_dead_member(now, &name);
                }
            }
            Request::PauseMoves(paused) => self.node.pause_rebalancing(paused),
        }
    }

    /// Retries failed listeners, adjusts CPU pinning, and ages the allocator's spare mappings.
    fn tick(&mut self, now: Moment) {
        self.pinning.tick(now);
        self.preemption.tick(now);
        piccolo_store::allocator::age_spares();
        if self.releases_memory_when_ready && self.node.not_ready_because().is_none() {
            self.releases_memory_when_ready = false;
            if self.node.members().count() == 1 {
                piccolo_store::allocator::release_free_memory();
            }
        }
        self.acceptor.retry_failed_listeners();
        self.node.set_certificate_lacks_name(self.tls.current().is_some_and(|it| it.lacks_name));
        self.status_publisher.view.mark_stale();
    }

    /// Runs the node's due work. After an observation, also retries seed lookups.
    fn tick_node(&mut self, system: Now, is_status_wanted: bool) {
        let (now, wal, mut input) = (system.moment, self.wal.as_ref(), TickInput::default());
        input.is_replaying = is_replaying(wal);
        self.was_replaying = input.is_replaying;
        input.is_loading_dump = self.dump_load.is_some();
        input.written_roster = wal.map(WalThread::written_roster_number);
        input.stores_votes = wal.is_some_and(WalThread::stores_votes);
        input.visitors = self.acceptor.cluster_port_clients_bound();
        input.is_status_wanted = is_status_wanted;
        let tls_error = |peer| self.tls.counters.link_error(peer, now);
        if self.node.tick(system, input, &self.shard_counters, tls_error) {
            if self.node.seeks_former_members() {
                self.resolver.retry_if_due(now);
            }
            self.status_publisher.record_changes(now, &self.node, self.acceptor.refusals, wal);
        }
    }

    fn publish_status(&self, now: Moment) {
        let wal = self.wal.as_ref();
        let (refusals, fingerprints) = (self.acceptor.refusals, self.keys.fingerprints());
        self.status_publisher.publish(now, &self.node, refusals, fingerprints, wal);
    }

    /// Performs all pending actions of the node. Control messages wait for `ReactorQueues::flush`.
    fn run_node_actions(&mut self, now: Moment) {
        if let Some(offset) = self.node.time_offset() {
            self.clock.set_offset(offset);
        }
        while let Some(output) = self.node.next_output() {
            if let NodeOutput::View(view) = &output {
                self.acceptor.count_links(view);
                self.shards.broadcast(|| Message::View(view.clone()));
            }
            let NodeOutput::Action(action) = output else { continue };
            match action {
                NodeAction::Send { to, datagram } => {
                    if let Some(gossip) = &self.gossip {
                        gossip.send(&datagram, to);
                    }
                }
                NodeAction::Write(number, roster) => {
                    if let Some((wal, locator)) = self.wal.as_ref().zip(self.node.locator()) {
                        wal.write_roster(number, roster, locator.clone());
                    }
                }
                NodeAction::Resolve => self.resolver.start_lookup(),
                NodeAction::Control(control) => {
                    self.shards.broadcast(|| Message::Control(control.clone()));
                }
                NodeAction::Say(text) => tracing::info!("{text}"),
                NodeAction::Warn(text) => tracing::warn!("{text}"),
                NodeAction::Stop(stop) => {
                    self.shards.broadcast(|| Message::Control(Control::EndClients));
                    self.shutdown.on_departed(now, stop);
                }
            }
        }
    }

    /// Permanently removes a member from the cluster for an operator. A refusal is only logged.
    fn remove_dead_member(&mut self, now: Moment, name: &str) {
        match self.node.remove(now, name) {
            Ok(()) => tracing::info!("{name} was removed permanently by an operator"),
            Err(why) => tracing::warn!("cannot remove {name}: {why}"),
        }
    }

    /// Starts to decommission the node: it migrates all slots away, without a time limit, and
    /// exits.
    fn leave(&mut self, now: Moment) {
        if !self.node.leaving() {
            tracing::info!(
                "leaving the cluster: this node serves until other members hold its slots"
            );
        }
        self.node.leave(now, false);
    }

    fn on_stop_signal(&mut self, now: Moment, signal: StopSignal) {
        match (&self.pod, &self.saver) {
            (Some(pod), _) => pod.on_stop_signal(),
            // Init scripts repeat SIGTERM until the process has exited.
            (_, Some(saver)) if saver.is_stopping() && matches!(signal, StopSignal::Terminate) => {
                tracing::info!("already stopping; SIGINT would give up an unfinished save");
                self.abort_long_scripts();
            }
            (_, Some(saver)) if self.has_all_keys() && saver.saves_for(signal) => {
                self.abort_long_scripts();
            }
            _ => self.stop(now),
        }
    }

    /// Stops on the assumption that the node will be restarted: within `--drain`, even during a
    /// leave. A second call, or `--drain 0`, stops at once.
    fn stop(&mut self, now: Moment) {
        self.abort_long_scripts();
        self.admin_requests.on_stop();
        self.saver.iter().for_each(Saver::close);
        let was_leaving = self.node.leaving();
        if !self.shutdown.is_requested() {
            self.node.leave(now, true);
        }
        if self.shutdown.start_drain(now) {
            let others = self.node.members().filter(|member| member.id != self.node.me());
            let states = others.map(|member| member.state);
            let keeps = self.wal.as_ref().map_or(Persistence::Nothing, |wal| wal.persistence);
            tracing::info!("{}", self.shutdown.drain_message(states, keeps, was_leaving));
        } else {
            tracing::warn!("stopping at once");
            self.node.leave_without_draining(now);
            self.run_node_actions(now);
            self.shutdown.exit_at_once(now);
        }
    }

    /// A standalone node's script may run for longer than a supervisor waits for the exit.
    fn abort_long_scripts(&self) {
        for shard in self.shard_counters.iter() {
            shard.scripts.is_node_stopping.store(true, Relaxed);
        }
    }

    /// Ends an expired drain. Returns the reason to exit, once it is time.
    fn poll_exit(&mut self, now: Moment) -> Option<Stop> {
        if self.shutdown.is_drain_slow(now) {
            self.node.on_slow_drain();
        }
        if self.shutdown.has_drain_expired(now) {
            tracing::info!("the shutdown timeout has expired (--drain)");
            self.node.leave_without_draining(now);
            self.run_node_actions(now);
        }
        // A command for several members may have only this node's address.
        let relays =
            self.leave_relay.is_needed(now) && self.node.leaving() && !self.shutdown.is_requested();
        if !self.shutdown.is_exiting() || relays {
            return None;
        }
        let is_watched = self.status_publisher.view.is_departure_watched();
        let work = self.shard_counters.iter().map(SharedCounters::unfinished_work).sum();
        self.shutdown.poll_exit(now, is_watched, work)
    }
}

/// Whether the WAL is being replayed. The node joins its cluster only after replay.
fn is_replaying(wal: Option<&WalThread>) -> bool {
    wal.is_some_and(|wal| !wal.is_replayed())
}
