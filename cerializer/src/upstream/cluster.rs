//! Request routing and failover. A request goes to the leader of its key's slot; if the leader is
//! unreachable, it goes to another node, which forwards it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, Slot};
use piccolo_schema::kv::{self, Op, Reason, Topology};
use piccolo_tls::asynchronous::Stream;
use tokio::sync::Notify;

use super::answer::{Answer, Failure};
use super::body_connection::BodyConnection;
use super::channel::Endpoint;
use super::connector::Connector;
use super::lane::Lane;
use super::local_reads::{LOCAL_READ_TIMEOUT, LocalReads, needs_leader};
use super::node::Node;
use super::redis;
use super::routing::{RoutingTable, is_among};
use crate::clock::Clock;
use crate::config::Config;
use crate::key::Key;

/// Interval between topology refreshes while nothing fails.
pub(crate) const REFRESH: Duration = Duration::from_secs(5);

/// Delay of the next topology refresh after a failure.
const TOPOLOGY_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Requests for the members cause at most one refresh in this time, and wait at most the next.
const REQUESTED_REFRESH_INTERVAL: Duration = Duration::from_millis(100);
const REQUESTED_REFRESH_TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum number of nodes that one request is tried on.
pub(super) const NODES_TRIED_MAX: usize = 3;

/// Timeout of a topology request, after which another node is tried. A node answers it from local
/// state, so a node that takes longer is hung.
const TOPOLOGY_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster as a client sees it: routes requests, fails over, and keeps the topology fresh.
/// All its connections log in with the same credentials.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The pool of idle RESP connections.
    pub(crate) idle: redis::IdlePool,
    pub(crate) connector: Rc<Connector>,
    shared: Rc<SharedState>,
    /// The cluster to which the connections in `routing` lead.
    id: Cell<ClusterId>,
    /// The topology in `routing`.
    applied_topology: RefCell<Rc<Topology>>,
    is_closed: Cell<bool>,
    clock: Clock,
    routing: RefCell<RoutingTable>,
    /// Suspect slots: their last request stalled or was refused as not served.
    stalled_or_unserved_slots: RefCell<BTreeSet<Slot>>,
    /// When the topology was last received; `None` if the last refresh failed.
    topology_refreshed_at_ms: Cell<Option<u64>>,
    /// When a client last caused a refresh.
    refresh_requested_at_ms: Cell<Option<u64>>,
}

/// What the clusters of all credentials have in common. Only the gateway's own fetches topologies.
#[derive(Debug, Default)]
struct SharedState {
    topology: RefCell<Rc<Topology>>,
    topology_refresh_needed: Notify,
    local_reads: LocalReads,
    /// The number of failed requests to nodes, by [`Failure::kind`].
    failures: RefCell<BTreeMap<&'static str, u64>>,
}

impl Cluster {
    /// Starts with the seeds of `config`; [`Cluster::refresh_topology`] discovers the other nodes.
    pub(crate) fn new(config: &Config, connector: Connector, clock: Clock) -> Rc<Self> {
        let endpoint = Endpoint {
            address: String::new(),
            requests_max: config.requests_max as usize,
            node_timeout: config.node_timeout,
            clock: clock.clone(),
        };
        let connector = Rc::new(connector);
        let routing = RoutingTable::new(config.nodes.clone(), endpoint, Rc::clone(&connector));
        let local_reads = LocalReads::new(config.has_local_reads);
        let shared = Rc::new(SharedState { local_reads, ..SharedState::default() });
        Self::from_parts(connector, routing, shared, clock)
    }

    /// The same nodes, over separate connections. The caller must call [`Self::check`]
    /// periodically, and [`Self::close`] at the end.
    pub(crate) fn for_connector(&self, connector: Connector) -> Rc<Self> {
        let connector = Rc::new(connector);
        let routing = self.routing.borrow().for_connector(Rc::clone(&connector));
        let cluster =
            Self::from_parts(connector, routing, Rc::clone(&self.shared), self.clock.clone());
        cluster.apply_latest_topology();
        cluster
    }

    fn from_parts(
        connector: Rc<Connector>,
        routing: RoutingTable,
        shared: Rc<SharedState>,
        clock: Clock,
    ) -> Rc<Self> {
        Rc::new(Self {
            idle: redis::IdlePool::default(),
            id: Cell::new(connector.guard.cluster()),
            connector,
            shared,
            applied_topology: RefCell::default(),
            is_closed: Cell::new(false),
            clock,
            routing: RefCell::new(routing),
            stalled_or_unserved_slots: RefCell::default(),
            topology_refreshed_at_ms: Cell::new(None),
            refresh_requested_at_ms: Cell::new(None),
        })
    }

    /// Closes each connection once its requests are answered. A later request must log in again.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.idle.shrink_to(0);
        self.routing.borrow().nodes().for_each(|node| node.close());
    }

    /// Sends a request to the leader of `key`, and fails over to other nodes. A write that may have
    /// been executed is never retried.
    ///
    /// # Errors
    ///
    /// The failure of the last node tried.
    pub(crate) async fn call(&self, key: Key<'_>, op: Op<'_>) -> Result<Answer, Failure> {
        let slot = key.slot();
        if let Some(node) = self.local_node().filter(|_| is_local_read(&op)) {
            let read = async {
                let answer =
                    node.call(self.choose_connection_lane(key, false), key, slot, op).await;
                self.record_whether_slot_is_served(key, &answer);
                Some(answer).filter(|it| !needs_leader(it))
            };
            // Boxed, or every request's future would contain a timer.
            if let Some(answer) = Box::pin(self.try_local_node(read)).await {
                return answer;
            }
        }
        let leader = self.leader(slot);
        let mut node = leader.clone().unwrap_or_else(|| self.pick_untried_node(&[]));
        let mut tried = Vec::new();
        loop {
            let is_leader = leader.as_ref().is_some_and(|leader| Rc::ptr_eq(leader, &node));
            let answer =
                node.call(self.choose_connection_lane(key, is_leader), key, slot, op).await;
            self.record_whether_slot_is_served(key, &answer);
            if !self.should_fail_over(&answer, is_read(&op)) {
                return answer;
            }
            tried.push(Rc::clone(&node));
            if tried.len() >= NODES_TRIED_MAX {
                return answer;
            }
            node = self.pick_untried_node(&tried);
            if is_among(&node, &tried) {
                return answer;
            }
        }
    }

    /// A dedicated connection for one large body, to the leader of `key` or else to another node.
    ///
    /// # Errors
    ///
    /// No node can be reached.
    pub(crate) async fn body_connection(
        &self,
        key: Key<'_>,
    ) -> Result<(Rc<Node>, BodyConnection), Failure> {
        let connect = async |node: &Node| node.body_connection().await;
        self.connect_with_failover(self.leader(key.slot()), connect).await
    }

    /// As [`Self::body_connection`], but prefers the local node.
    pub(crate) async fn download_connection(
        &self,
        key: Key<'_>,
    ) -> Result<(Rc<Node>, BodyConnection), Failure> {
        let connect = async |node: &Node| node.body_connection().await;
        self.connect_with_failover(self.local_node_or_leader(key), connect).await
    }

    /// The node that gets reads in place of the leaders, if any.
    #[inline]
    pub(crate) fn local_node(&self) -> Option<Rc<Node>> {
        self.shared
            .local_reads
            .is_in_use(&self.clock)
            .then(|| self.routing.borrow().first_seed())?
    }

    /// Avoids the local node for a while, if this connection leads to it.
    pub(crate) fn on_commands_not_served(&self, connection: &redis::Connection) {
        if self.local_node().is_some_and(|it| it.address() == connection.address) {
            self.shared.local_reads.record_failure(&self.clock);
        }
    }

    fn local_node_or_leader(&self, key: Key<'_>) -> Option<Rc<Node>> {
        self.local_node().or_else(|| self.leader(key.slot()))
    }

    /// Awaits reads at the local node. Without a result in time, the leaders get the next reads.
    pub(crate) async fn try_local_node<T>(
        &self,
        reads: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let result = tokio::time::timeout(LOCAL_READ_TIMEOUT, reads).await.ok().flatten();
        if result.is_none() {
            self.shared.local_reads.record_failure(&self.clock);
        }
        result
    }

    /// A RESP connection in the database of `key`: to the local node, the key's leader, or else to
    /// another node.
    ///
    /// # Errors
    ///
    /// No node can be reached.
    pub(crate) async fn redis(&self, key: Key<'_>) -> Result<redis::Connection, Failure> {
        if self.is_closed.get() {
            self.idle.shrink_to(0);
        }
        let connect = async |node: &Node| node.redis(&self.idle).await?.select(key.database).await;
        Ok(self.connect_with_failover(self.local_node_or_leader(key), connect).await?.1)
    }

    /// A new, authenticated RESP connection that never enters the pool, to any node. Prefers
    /// another node to `avoided`.
    pub(crate) async fn dedicated_redis(
        &self,
        avoided: Option<Rc<Node>>,
    ) -> Result<(Rc<Node>, Stream), Failure> {
        // A pooled connection may lead to a frozen node, which the handshake of a new one detects.
        let no_pool = redis::IdlePool::default();
        let connect = async |node: &Node| Ok(node.redis(&no_pool).await?.into_stream());
        self.connect_with_failover(Some(self.pick_untried_node(avoided.as_slice())), connect).await
    }

    /// Runs `connect` on `preferred`, then on other nodes, up to `NODES_TRIED_MAX` in all.
    /// Counts each failure, and returns the last if none succeeds.
    pub(super) async fn connect_with_failover<T>(
        &self,
        preferred: Option<Rc<Node>>,
        connect: impl AsyncFn(&Node) -> Result<T, Failure>,
    ) -> Result<(Rc<Node>, T), Failure> {
        let mut node = preferred.unwrap_or_else(|| self.pick_untried_node(&[]));
        let mut tried = Vec::new();
        loop {
            let failure = match connect(&node).await {
                Ok(connection) => return Ok((node, connection)),
                Err(failure) if failure.is_permission_denied() => return Err(failure),
                Err(failure) => failure,
            };
            self.record_failure(&failure);
            tried.push(Rc::clone(&node));
            let next_node = self.pick_untried_node(&tried);
            if tried.len() >= NODES_TRIED_MAX || is_among(&next_node, &tried) {
                return Err(failure);
            }
            node = next_node;
        }
    }

    /// Fetches the topology for a client that asks for the members, unless it is very recent. If
    /// that takes long, the last topology stays.
    pub(crate) async fn refresh_topology_on_request(&self) {
        let is_recent = |at| !self.clock.passed(at, REQUESTED_REFRESH_INTERVAL);
        if self.topology_refreshed_at_ms.get().is_none_or(is_recent)
            || self.refresh_requested_at_ms.get().is_some_and(is_recent)
        {
            return;
        }
        self.refresh_requested_at_ms.set(Some(self.clock.millis()));
        let fetched = tokio::time::timeout(REQUESTED_REFRESH_TIMEOUT, self.fetch_topology()).await;
        self.forget_replaced_cluster();
        if let Ok(Ok(Answer::Topology(topology))) = fetched {
            self.adopt_topology(topology);
        }
    }

    fn adopt_topology(&self, topology: Topology) {
        self.connector.guard.set_members(topology.nodes.iter().map(|node| node.client.clone()));
        self.shared.topology.replace(Rc::new(topology));
        self.apply_latest_topology();
        self.topology_refreshed_at_ms.set(Some(self.clock.millis()));
    }

    /// Refreshes the topology periodically, and soon after a failure. Never returns.
    pub(crate) async fn refresh_topology(self: Rc<Self>) {
        loop {
            let fetched = self.fetch_topology().await;
            if fetched.is_err() {
                self.connector.guard.review();
            }
            self.forget_replaced_cluster();
            if let Ok(Answer::Topology(topology)) = fetched {
                self.adopt_topology(topology);
            } else {
                self.topology_refreshed_at_ms.set(None);
            }
            self.reconnect_to_starting_nodes();
            let early_refresh = async {
                self.shared.topology_refresh_needed.notified().await;
                tokio::time::sleep(TOPOLOGY_RETRY_DELAY).await;
            };
            let pause = if self.topology_refreshed_at_ms.get().is_some() {
                REFRESH
            } else {
                TOPOLOGY_RETRY_DELAY
            };
            // The notification and the timeout both trigger a refresh.
            drop(tokio::time::timeout(pause, early_refresh).await);
        }
    }

    /// Logs which cluster they have joined, also at the address of a dead member, which gets no
    /// request.
    fn reconnect_to_starting_nodes(&self) {
        let guard = &self.connector.guard;
        for node in self.routing.borrow().nodes().filter(|it| guard.is_starting(it.address())) {
            let node = Rc::clone(node);
            tokio::task::spawn_local(
                async move { drop(node.get_or_connect_channel(Lane::Led).await) },
            );
        }
    }

    /// A paused node of the old cluster could still answer on an open connection.
    fn forget_replaced_cluster(&self) {
        let old = self.id.replace(self.connector.guard.cluster());
        if old.is_some() && old != self.id.get() {
            self.routing.borrow_mut().reset();
            self.stalled_or_unserved_slots.take();
            self.applied_topology.take();
            if self.connector.session.is_none() {
                self.shared.topology.take();
                self.shared.topology_refresh_needed.notify_one();
            }
        }
    }

    fn apply_latest_topology(&self) {
        let latest = self.shared.topology.borrow();
        if !Rc::ptr_eq(&self.applied_topology.replace(Rc::clone(&latest)), &latest) {
            self.routing.borrow_mut().apply_topology(&latest);
        }
    }

    /// Asks one known node after another, for 1 s each, until one returns a topology. Fails once
    /// all were tried.
    async fn fetch_topology(&self) -> Result<Answer, Failure> {
        let mut tried = Vec::new();
        loop {
            let node = self.pick_untried_node(&tried);
            if is_among(&node, &tried) {
                return Err(Failure::Connect("no node answers".to_owned()));
            }
            let response = node.call(Lane::Led, Key::NONE, Slot::default(), Op::Topology);
            let response = tokio::time::timeout(TOPOLOGY_TIMEOUT, response).await;
            if response.is_err() {
                node.log_timeout("topology request timed out");
                self.connector.record_failure(node.address(), &Failure::Timeout);
            }
            match response.unwrap_or(Err(Failure::Timeout)) {
                Ok(answer @ Answer::Topology(_)) => return Ok(answer),
                Ok(answer) => {
                    tracing::warn!("{}: expected a topology, got {answer:?}", node.address());
                }
                Err(failure) => self.record_failure(&failure),
            }
            tried.push(node);
        }
    }

    /// Whether the topology is recent and at least one node is connected.
    pub(crate) fn is_ready(&self) -> bool {
        self.topology_refreshed_at_ms.get().is_some_and(|at| !self.clock.passed(at, REFRESH * 2))
            && self.routing.borrow().nodes().any(|node| node.is_open())
    }

    /// The members of the last topology, each with the number of slots that it leads.
    pub(crate) fn members(&self) -> Vec<(kv::Node, usize)> {
        self.routing.borrow().members()
    }

    /// The addresses of all known nodes, seeds included.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.routing.borrow().nodes().map(|node| node.address().to_owned()).collect()
    }

    /// Periodic check: drops closed idle RESP connections, fails timed-out connections, and
    /// replaces stalled ones and marks their slots as suspect. If a node has stalled connections,
    /// fails their requests if it is reported dead, and else schedules a topology refresh.
    pub(crate) fn check(&self) {
        self.forget_replaced_cluster();
        self.apply_latest_topology();
        self.idle.check();
        let routing = self.routing.borrow();
        for node in routing.nodes() {
            node.check(|slot| {
                self.stalled_or_unserved_slots.borrow_mut().insert(slot);
            });
        }
        // A frozen or powered-off machine does not close its connections.
        for node in routing.nodes().filter(|node| node.has_stalled_connections()) {
            if routing.is_dead(node) {
                node.abandon_stalled();
            } else {
                self.shared.topology_refresh_needed.notify_one();
            }
        }
    }

    /// The number of open connections to nodes, except dedicated ones that are in use.
    pub(crate) fn connections(&self) -> usize {
        let native: usize = self.routing.borrow().nodes().map(|node| node.connections()).sum();
        native + self.idle.count()
    }

    /// The number of failures of each kind.
    pub(crate) fn failures(&self) -> BTreeMap<&'static str, u64> {
        self.shared.failures.borrow().clone()
    }

    /// Counts a failure and schedules an early topology refresh.
    pub(crate) fn record_failure(&self, failure: &Failure) {
        *self.shared.failures.borrow_mut().entry(failure.kind()).or_default() += 1;
        self.shared.topology_refresh_needed.notify_one();
    }

    /// The leader of `slot`, unless the cluster reports it as dead.
    #[inline]
    pub(super) fn leader(&self, slot: Slot) -> Option<Rc<Node>> {
        self.routing.borrow().leader(slot)
    }

    /// The lane for `key`: `Doubted` if its slot is suspect or has no live leader in the topology,
    /// else `Led` if the node is its leader, else `Forwarded`. A request without a key is
    /// `Forwarded`.
    #[inline]
    pub(super) fn choose_connection_lane(&self, key: Key<'_>, is_leader: bool) -> Lane {
        let is_fast_path =
            is_leader && !key.name.is_empty() && self.stalled_or_unserved_slots.borrow().is_empty();
        if is_fast_path { Lane::Led } else { self.choose_lane_slow_path(key, is_leader) }
    }

    /// `Forwarded` without a key; `Doubted` if the slot is suspect or has no live leader in the
    /// topology; else `Led` for the leader and `Forwarded` for any other node.
    #[cold]
    fn choose_lane_slow_path(&self, key: Key<'_>, is_leader: bool) -> Lane {
        if key.name.is_empty() {
            return Lane::Forwarded;
        }
        if self.stalled_or_unserved_slots.borrow().contains(&key.slot()) {
            Lane::Doubted
        } else if is_leader {
            Lane::Led
        } else if self.routing.borrow().has_topology() && self.leader(key.slot()).is_none() {
            Lane::Doubted
        } else {
            Lane::Forwarded
        }
    }

    /// Marks the slot of `key` as suspect, or clears the mark, according to `answer`.
    pub(super) fn record_whether_slot_is_served(
        &self,
        key: Key<'_>,
        answer: &Result<Answer, Failure>,
    ) {
        match answer {
            Ok(Answer::Refused { reason: Reason::NotServed, .. }) => {
                self.stalled_or_unserved_slots.borrow_mut().insert(key.slot());
            }
            // Neither shows that the slot is served.
            Ok(Answer::Unknown(_)) | Err(_) => {}
            Ok(_) => self.mark_slot_served(key),
        }
    }

    /// Clears the suspect mark of the slot of `key`, if it has one.
    #[inline]
    pub(super) fn mark_slot_served(&self, key: Key<'_>) {
        if !self.stalled_or_unserved_slots.borrow().is_empty() {
            self.stalled_or_unserved_slots.borrow_mut().remove(&key.slot());
        }
    }

    /// Picks an untried node round-robin, a connected one if possible; the first of `tried` if none
    /// is left.
    pub(super) fn pick_untried_node(&self, tried: &[Rc<Node>]) -> Rc<Node> {
        self.routing.borrow().pick_untried_node(tried)
    }

    /// Whether to retry on another node: if this one is leaving or cannot be connected to, or the
    /// connection broke and the request is a read or was not sent. Also counts a failure, and
    /// schedules a topology refresh after a failure or `NotServed`.
    pub(super) fn should_fail_over(&self, answer: &Result<Answer, Failure>, read: bool) -> bool {
        match answer {
            Ok(Answer::Refused { reason: Reason::Leaving, .. }) => true,
            Ok(Answer::Refused { reason: Reason::NotServed, .. }) => {
                self.shared.topology_refresh_needed.notify_one();
                false
            }
            Ok(_) => false,
            Err(failure) => {
                self.record_failure(failure);
                match failure {
                    Failure::Full { .. } | Failure::TooLong { .. } | Failure::Timeout => false,
                    Failure::Lost { sent, .. } => read || !sent,
                    Failure::Connect(_) | Failure::Refused { .. } => true,
                }
            }
        }
    }
}

/// Whether `op` changes nothing, and so is safe to retry: a get, a scan or a topology request.
pub(super) fn is_read(op: &Op<'_>) -> bool {
    matches!(op, Op::Get(_) | Op::Scan(_) | Op::Topology)
}

/// Whether a follower can execute `op`.
pub(super) fn is_local_read(op: &Op<'_>) -> bool {
    matches!(op, Op::Get(_))
}
