//! One node's connections: the shared lanes, the pool for large bodies, and reconnect backoff.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::kv::{Op, Reason};
use tokio::sync::Mutex;

use super::answer::{Answer, Failure, is_permission_denied};
use super::body_connection::BodyConnection;
use super::channel::{Channel, Endpoint};
use super::connector::Connector;
use super::lane::Lane;
use super::redis;
use super::socket::HANDSHAKE_TIMEOUT_MESSAGE;
use crate::key::Key;

/// Maximum distinct errors of a node that are logged until it answers again.
const LOGGED_ERRORS_MAX: usize = 4;

/// Backoff after a failed connection attempt.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(500);

/// Maximum idle connections in the pool for large bodies.
const IDLE_BODY_CONNECTIONS_MAX: usize = 8;

/// Maximum stalled connections that are kept open after being replaced. A node holds a request that
/// it cannot serve for 5 s; if this many connections stall within that time, another one will not
/// help.
const STALLED_CHANNELS_MAX: usize = 8;

/// A node and cerializer's connections to it.
#[derive(Debug)]
pub(crate) struct Node {
    endpoint: Endpoint,
    connector: Rc<Connector>,
    connection_by_lane: [LaneConnection; Lane::ALL.len()],
    /// Stalled connections: they get no new requests, and close once drained.
    stalled_channels: RefCell<Vec<Channel>>,
    /// The last failed attempt to connect, with its time in coarse clock milliseconds.
    last_connect_failure: RefCell<Option<(u64, Failure)>>,
    /// The pool of idle connections for large bodies.
    idle: RefCell<Vec<BodyConnection>>,
    is_removed_from_cluster: Cell<bool>,
    /// Whether a handshake ever succeeded, which proves that the address is right.
    has_completed_handshake: Cell<bool>,
    /// The errors logged since the node last answered. Each is logged once, as is the recovery.
    logged_errors: RefCell<Vec<String>>,
}

/// The shared connection of a lane.
#[derive(Debug, Default)]
struct LaneConnection {
    channel: RefCell<Option<Channel>>,
    /// Held while connecting, so that there is only one attempt at a time.
    connect_lock: Mutex<()>,
}

impl Node {
    /// Creates a node without connecting to it.
    pub(super) fn new(endpoint: Endpoint, connector: Rc<Connector>) -> Rc<Self> {
        Rc::new(Self {
            endpoint,
            connector,
            connection_by_lane: Default::default(),
            stalled_channels: RefCell::new(Vec::new()),
            last_connect_failure: RefCell::new(None),
            idle: RefCell::new(Vec::new()),
            is_removed_from_cluster: Cell::new(false),
            has_completed_handshake: Cell::new(false),
            logged_errors: RefCell::default(),
        })
    }

    /// The node's address, as `HOST:PORT`.
    pub(crate) fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Whether the main lane is connected, so that a request can be sent at once.
    pub(crate) fn is_open(&self) -> bool {
        self.channel(Lane::Led).is_some()
    }

    /// The number of open connections: shared, stalled, and idle ones for bodies.
    pub(crate) fn connections(&self) -> usize {
        let shared = Lane::ALL.into_iter().filter_map(|lane| self.channel(lane)).count();
        shared + self.stalled_channels.borrow().len() + self.idle.borrow().len()
    }

    /// The shared connection of a lane, if it is open.
    pub(super) fn channel(&self, lane: Lane) -> Option<Channel> {
        self.connection_by_lane[lane as usize].channel.borrow().clone().filter(Channel::is_open)
    }

    /// Sends a small request on the shared connection of `lane`, and waits for the answer.
    ///
    /// # Errors
    ///
    /// The request got no answer.
    pub(crate) async fn call(
        &self,
        lane: Lane,
        key: Key<'_>,
        slot: Slot,
        op: Op<'_>,
    ) -> Result<Answer, Failure> {
        let pending = match self.channel(lane) {
            Some(channel) => channel.send(key, slot, op)?,
            // Boxed, or every request's future would be as large as the future that connects.
            None => Box::pin(self.get_or_connect_channel(lane)).await?.send(key, slot, op)?,
        };
        // The sender is dropped without a result only when the runtime shuts down.
        pending.await.unwrap_or(Err(Failure::Timeout))
    }

    /// The shared connection of a lane; connects if there is none. During the backoff after a
    /// failed attempt, returns that failure without connecting.
    pub(super) async fn get_or_connect_channel(&self, lane: Lane) -> Result<Channel, Failure> {
        let connection = &self.connection_by_lane[lane as usize];
        let _connecting = connection.connect_lock.lock().await;
        if let Some(channel) = self.channel(lane) {
            return Ok(channel);
        }
        self.check_reconnect_backoff()?;
        match Channel::connect(self.endpoint.clone(), &self.connector).await {
            Ok(channel) => {
                if self.connector.session.is_some() {
                    self.logged_errors.take();
                } else if self.logged_errors.take().is_empty() {
                    tracing::info!("connected to {}", self.address());
                } else {
                    tracing::warn!("{} is reachable again", self.address());
                }
                if self.is_removed_from_cluster.get() {
                    channel.retire();
                }
                self.has_completed_handshake.set(true);
                *self.last_connect_failure.borrow_mut() = None;
                *connection.channel.borrow_mut() = Some(channel.clone());
                Ok(channel)
            }
            Err(failure) => Err(self.record_connect_failure(failure)),
        }
    }

    /// A dedicated connection for one large body: from the pool, or a new one.
    ///
    /// # Errors
    ///
    /// The node cannot be reached.
    pub(crate) async fn body_connection(&self) -> Result<BodyConnection, Failure> {
        while let Some(connection) = self.idle.borrow_mut().pop() {
            if connection.is_idle() {
                return Ok(connection);
            }
        }
        self.check_reconnect_backoff()?;
        let connection = BodyConnection::connect(self.address(), &self.connector).await;
        connection.map_err(|failure| self.record_connect_failure(failure))
    }

    /// A RESP connection: from the pool `idle`, or a new one.
    ///
    /// # Errors
    ///
    /// The node cannot be reached, or refuses.
    pub(crate) async fn redis(&self, idle: &redis::IdlePool) -> Result<redis::Connection, Failure> {
        if let Some(connection) = idle.take_for(self.address(), &self.connector) {
            return Ok(connection);
        }
        self.check_reconnect_backoff()?;
        redis::Connection::open(self.address(), &self.connector)
            .await
            .map_err(|failure| self.record_connect_failure(failure))
    }

    /// Returns a connection to the pool after its body is complete. Drops it instead if it is not
    /// idle, the pool is full, or the node is no longer a member.
    pub(crate) fn put_back(&self, connection: BodyConnection) {
        let mut idle = self.idle.borrow_mut();
        if idle.len() < IDLE_BODY_CONNECTIONS_MAX
            && !self.is_removed_from_cluster.get()
            && connection.is_idle()
        {
            idle.push(connection);
        }
    }

    /// Periodic check for stalled and timed-out requests. A stalled connection is replaced by a new
    /// one, and the slot of the request that blocks it is passed to `mark_suspect`.
    pub(crate) fn check(self: &Rc<Self>, mut mark_suspect: impl FnMut(Slot)) {
        self.stalled_channels.borrow_mut().retain(|channel| {
            channel.check();
            channel.is_open()
        });
        for lane in Lane::ALL {
            let Some(channel) = self.channel(lane) else { continue };
            channel.check();
            // Requests for suspect slots may block each other: that is what their lane is for.
            if lane != Lane::Doubted && channel.is_stalled() {
                channel.oldest_request_slot().into_iter().for_each(&mut mark_suspect);
                self.replace_stalled_channel(lane, channel);
            }
        }
    }

    /// Whether any connection was replaced because it stalled, and is still waiting.
    pub(crate) fn has_stalled_connections(&self) -> bool {
        !self.stalled_channels.borrow().is_empty()
    }

    /// Fails the requests on the stalled connections.
    pub(crate) fn abandon_stalled(&self) {
        self.stalled_channels.take().iter().for_each(Channel::abandon);
    }

    /// Moves `channel` to the stalled list, where it drains, and reconnects the lane in the
    /// background. Does nothing if that list is full or the node is no longer a member.
    fn replace_stalled_channel(self: &Rc<Self>, lane: Lane, channel: Channel) {
        let mut stalled = self.stalled_channels.borrow_mut();
        if stalled.len() >= STALLED_CHANNELS_MAX || self.is_removed_from_cluster.get() {
            return;
        }
        channel.retire();
        stalled.push(channel);
        *self.connection_by_lane[lane as usize].channel.borrow_mut() = None;
        let node = Rc::clone(self);
        // Reconnect now, so that the next request finds a connection or fails fast.
        tokio::task::spawn_local(async move { drop(node.get_or_connect_channel(lane).await) });
    }

    /// Marks the node as no longer a member, drops its idle body connections, and closes the shared
    /// ones once no request is in flight on them.
    pub(crate) fn retire(&self) {
        self.is_removed_from_cluster.set(true);
        self.idle.borrow_mut().clear();
        for channel in Lane::ALL.into_iter().filter_map(|lane| self.channel(lane)) {
            channel.retire();
        }
    }

    /// As [`Self::retire`], and sends no new request on a connection that is logged in already.
    pub(super) fn close(&self) {
        self.is_removed_from_cluster.set(true);
        self.disconnect();
    }

    /// Closes each connection once its requests are answered. The next request connects at once.
    pub(super) fn disconnect(&self) {
        self.idle.borrow_mut().clear();
        self.last_connect_failure.take();
        let channels = self.connection_by_lane.iter().filter_map(|lane| lane.channel.take());
        self.stalled_channels.borrow_mut().extend(channels.inspect(Channel::retire));
    }

    /// Returns the last connection failure while its backoff lasts.
    fn check_reconnect_backoff(&self) -> Result<(), Failure> {
        let last_connect_failure = self.last_connect_failure.borrow();
        match last_connect_failure.as_ref() {
            Some((at, failure)) if !self.endpoint.clock.passed(*at, RECONNECT_BACKOFF) => {
                Err(failure.clone())
            }
            _ => Ok(()),
        }
    }

    /// Logs an error of this node as a warning, unless it or `LOGGED_ERRORS_MAX` others were logged
    /// since a lane last connected.
    pub(crate) fn log_error(&self, why: &str) {
        let mut logged_errors = self.logged_errors.borrow_mut();
        if logged_errors.len() < LOGGED_ERRORS_MAX && !logged_errors.iter().any(|text| text == why)
        {
            tracing::warn!("{}: {why}", self.address());
            logged_errors.push(why.to_owned());
        }
    }

    /// Logs a timeout with its likely cause.
    pub(super) fn log_timeout(&self, what: &str) {
        self.log_error(&self.with_likely_cause(what));
    }

    /// Adds a hint to a timeout message: a busy node, or a wrong port if no handshake ever worked.
    fn with_likely_cause(&self, timeout: &str) -> String {
        if self.has_completed_handshake.get() {
            format!("{timeout}: the node is busy, paused or unreachable")
        } else {
            format!("{timeout}: is it the client port of a node (--client)?")
        }
    }

    /// Logs the failure and starts the reconnect backoff. Returns it, with the likely cause added
    /// to a handshake timeout.
    fn record_connect_failure(&self, failure: Failure) -> Failure {
        let failure = match failure {
            Failure::Connect(why) if why == HANDSHAKE_TIMEOUT_MESSAGE => {
                Failure::Connect(self.with_likely_cause(&why))
            }
            Failure::Refused { reason: reason @ Reason::Unauthorised, detail }
                if self.connector.session.is_none() && !is_permission_denied(&detail) =>
            {
                let detail = format!("{detail}; check the gateway's --node-password");
                Failure::Refused { reason, detail }
            }
            other => other,
        };
        self.log_error(&failure.to_string());
        *self.last_connect_failure.borrow_mut() =
            Some((self.endpoint.clock.millis(), failure.clone()));
        failure
    }
}

#[cfg(test)]
mod tests {
    use piccolo_client::ClusterGuard;

    use super::*;
    use crate::clock::Clock;

    #[test]
    fn only_a_node_that_never_greeted_is_suspected_of_a_wrong_port() {
        for has_completed_handshake in [false, true] {
            let endpoint = Endpoint {
                address: "127.0.0.1:1".to_owned(),
                requests_max: 1,
                node_timeout: RECONNECT_BACKOFF,
                clock: Clock::start(),
            };
            let connector = Connector::new(None, None, None, ClusterGuard::new(Vec::new(), None));
            let node = Node::new(endpoint, Rc::new(connector));
            node.has_completed_handshake.set(has_completed_handshake);
            node.log_timeout("topology request timed out");
            node.record_connect_failure(Failure::Connect(HANDSHAKE_TIMEOUT_MESSAGE.to_owned()));
            let logged_errors = node.logged_errors.take();
            let suspects: Vec<_> =
                logged_errors.iter().map(|text| text.contains("client port")).collect();
            assert_eq!(suspects, [!has_completed_handshake; 2], "{logged_errors:?}");
        }
    }
}
