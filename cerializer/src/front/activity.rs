//! Inactivity timeouts of HTTP connections: before the first byte, within a head, between requests,
//! and within a body.
//!
//! Hyper's header timeout needs a timer per request, which costs more than parsing the request, and
//! it applies the same limit to idle connections. Here, I/O only records the time, and one periodic
//! sweep over all connections enforces the timeouts. Each stream of an HTTP/2 connection has an
//! [`Activity`] of its own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use crate::clock::Clock;
use crate::config::Config;

/// How long a lingering close reads and discards the client's input. Closing a socket with unread
/// input resets it, and the client may lose the response (RFC 9112, 9.6).
const LINGERING_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

const UNKNOWN_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The inactivity timeouts.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_field_names, reason = "each field says that it is a timeout")]
pub(crate) struct Limits {
    first_byte_timeout: Duration,
    /// How long a request's line and headers may take to arrive, from their first byte.
    head_timeout: Duration,
    idle_timeout: Duration,
    /// How long a blocked or streamed response may make no progress.
    body_timeout: Duration,
}

impl Limits {
    /// The timeouts of `config`.
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            first_byte_timeout: config.first_byte_timeout,
            head_timeout: config.head_timeout,
            idle_timeout: config.idle_timeout,
            body_timeout: config.body_timeout,
        }
    }
}

/// Where an HTTP connection is in its request cycle, which decides the timeout that applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ConnectionPhase {
    /// No byte has arrived yet.
    New,
    /// Between requests.
    Idle,
    /// A head is arriving, since this clock reading.
    Head(u64),
    /// A request is being handled: the node and body timeouts apply instead.
    Serving,
    /// The response is being written.
    Answered,
    /// The last response is sent, and further input is discarded, since this clock reading.
    Lingering(u64),
}

/// The timeout and shutdown state of one connection or HTTP/2 stream.
#[derive(Debug)]
pub(crate) struct Activity {
    pub(super) client: SocketAddr,
    clock: Clock,
    phase: Cell<ConnectionPhase>,
    last_active_at_ms: Cell<u64>,
    /// Output is waiting, and the client does not read it.
    is_write_blocked: Cell<bool>,
    /// The response body is streamed, and more chunks are to come.
    streaming: Cell<bool>,
    /// A request was accepted, and its response is not fully written yet.
    response_pending: Cell<bool>,
    /// Part of a request may still arrive that no handler will read.
    pub(crate) unread: Cell<bool>,
    /// Graceful shutdown: accept no further request.
    pub(crate) stopping: Cell<bool>,
    /// The connection must close now.
    pub(crate) killed: Cell<bool>,
    /// Wakes the connection's task when `stopping` or `killed` is set.
    waker: RefCell<Option<Waker>>,
}

impl Activity {
    fn new(clock: Clock) -> Self {
        Self {
            client: UNKNOWN_CLIENT,
            last_active_at_ms: Cell::new(clock.millis()),
            clock,
            phase: Cell::new(ConnectionPhase::New),
            is_write_blocked: Cell::new(false),
            streaming: Cell::new(false),
            response_pending: Cell::new(false),
            unread: Cell::new(false),
            stopping: Cell::new(false),
            killed: Cell::new(false),
            waker: RefCell::new(None),
        }
    }

    /// Records that a complete head has arrived: a response is now pending, and the connection's
    /// idle and head timeouts are suspended.
    pub(crate) fn serving(&self) {
        self.response_pending.set(true);
        self.phase.set(ConnectionPhase::Serving);
    }

    /// Whether a request was accepted whose response is not fully written yet.
    pub(crate) fn is_response_pending(&self) -> bool {
        self.response_pending.get()
    }

    /// Records that the handler has produced the response, and restarts the inactivity timeout.
    pub(crate) fn answered(&self) {
        self.last_active_at_ms.set(self.clock.millis());
        self.phase.set(ConnectionPhase::Answered);
    }

    /// Starts a lingering close, in which input is still read. Returns false if already started.
    pub(crate) fn linger(&self) -> bool {
        let new = !matches!(self.phase.get(), ConnectionPhase::Lingering(_));
        if new {
            self.phase.set(ConnectionPhase::Lingering(self.clock.millis()));
        }
        new
    }

    /// Marks the response body as streamed until the guard is dropped.
    pub(crate) fn streaming(self: &Rc<Self>) -> Streaming {
        self.streaming.set(true);
        Streaming(Rc::clone(self))
    }

    /// Registers the task to wake when the connection is stopped or killed. Does nothing if a waker
    /// is already registered.
    pub(crate) fn register_waker(&self, waker: &Waker) {
        let mut known = self.waker.borrow_mut();
        if known.is_none() {
            *known = Some(waker.clone());
        }
    }

    pub(super) fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Whether the timeout of the current phase has passed.
    fn is_timed_out(&self, limits: &Limits) -> bool {
        let has_elapsed = |limit| self.clock.passed(self.last_active_at_ms.get(), limit);
        match self.phase.get() {
            ConnectionPhase::Lingering(since) => self.clock.passed(since, LINGERING_CLOSE_TIMEOUT),
            _ if self.is_write_blocked.get() || self.streaming.get() => {
                has_elapsed(limits.body_timeout)
            }
            ConnectionPhase::New => has_elapsed(limits.first_byte_timeout),
            ConnectionPhase::Idle => has_elapsed(limits.idle_timeout),
            ConnectionPhase::Head(since) => self.clock.passed(since, limits.head_timeout),
            ConnectionPhase::Serving => false,
            ConnectionPhase::Answered => has_elapsed(limits.idle_timeout.max(limits.body_timeout)),
        }
    }

    /// Records that bytes were read. Also starts the head timeout, unless a head is already
    /// arriving, or a request is being handled or its response streamed.
    pub(crate) fn on_read(&self) {
        let now = self.clock.millis();
        self.last_active_at_ms.set(now);
        // Input during a pending response is the request's body, or at most the next head.
        let answering = self.streaming.get();
        if !answering
            && !matches!(self.phase.get(), ConnectionPhase::Head(_) | ConnectionPhase::Serving)
        {
            self.phase.set(ConnectionPhase::Head(now));
        }
    }

    /// Records that a write completed or failed: clears the blocked flag, and restarts the
    /// inactivity timeout.
    pub(crate) fn on_write(&self) {
        self.is_write_blocked.set(false);
        self.last_active_at_ms.set(self.clock.millis());
    }

    /// Records progress on a streamed response, even if there is no output yet. Does nothing while
    /// a write is blocked, so that a client that does not read still times out.
    pub(crate) fn on_progress(&self) {
        if !self.is_write_blocked.get() {
            self.last_active_at_ms.set(self.clock.millis());
        }
    }

    /// Records that a write would block, because the client does not read.
    pub(crate) fn on_write_blocked(&self) {
        self.is_write_blocked.set(true);
    }

    /// Records that no output is left to write: the response is no longer pending, and an answered
    /// connection becomes idle. Does nothing while a handler runs or a body is streamed.
    pub(crate) fn on_flush(&self) {
        if self.phase.get() == ConnectionPhase::Serving || self.streaming.get() {
            return;
        }
        self.response_pending.set(false);
        if self.phase.get() == ConnectionPhase::Answered {
            self.phase.set(ConnectionPhase::Idle);
        }
    }
}

/// A guard that marks a response body as streamed.
#[derive(Debug)]
pub(crate) struct Streaming(Rc<Activity>);

impl Drop for Streaming {
    fn drop(&mut self) {
        self.0.streaming.set(false);
    }
}

/// The registry of open HTTP connections, or of HTTP/2 streams.
#[derive(Debug)]
pub(crate) struct Connections {
    clock: Clock,
    limits: Limits,
    activity_by_id: RefCell<BTreeMap<u64, Rc<Activity>>>,
    last_id: Cell<u64>,
}

impl Connections {
    /// An empty registry.
    pub(crate) fn new(clock: Clock, limits: Limits) -> Rc<Self> {
        Rc::new(Self { clock, limits, activity_by_id: RefCell::default(), last_id: Cell::new(0) })
    }

    /// The number of open connections.
    pub(crate) fn count(&self) -> usize {
        self.activity_by_id.borrow().len()
    }

    /// Registers a connection until the guard is dropped.
    pub(super) fn add(self: &Rc<Self>, client: SocketAddr) -> ConnectionGuard {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        let activity = Rc::new(Activity { client, ..Activity::new(self.clock.clone()) });
        self.activity_by_id.borrow_mut().insert(id, Rc::clone(&activity));
        ConnectionGuard { id, activity, connections: Rc::clone(self) }
    }

    /// Closes the connections that have timed out.
    pub(crate) fn sweep(&self) {
        for activity in self
            .activity_by_id
            .borrow()
            .values()
            .filter(|activity| activity.is_timed_out(&self.limits))
        {
            activity.killed.set(true);
            activity.wake();
        }
    }

    /// Starts a graceful shutdown: each connection closes after its current response. One that has
    /// not sent a byte yet is closed at once.
    pub(crate) fn stop(&self) {
        for activity in self.activity_by_id.borrow().values() {
            activity.stopping.set(true);
            activity.killed.set(activity.phase.get() == ConnectionPhase::New);
            if activity.phase.get() == ConnectionPhase::Idle {
                // The connection is idle, so the body of any rejected request has arrived.
                activity.unread.set(false);
            }
            activity.wake();
        }
    }
}

/// A guard that keeps a connection in the registry.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    id: u64,
    /// The connection's state.
    pub(crate) activity: Rc<Activity>,
    connections: Rc<Connections>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.activity_by_id.borrow_mut().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        first_byte_timeout: Duration::ZERO,
        head_timeout: Duration::from_hours(1),
        idle_timeout: Duration::from_hours(1),
        body_timeout: Duration::ZERO,
    };

    #[test]
    fn every_phase_has_its_own_limit() {
        let activity = Activity::new(Clock::start());
        assert!(activity.is_timed_out(&LIMITS), "no first byte");
        activity.on_read();
        assert!(!activity.is_timed_out(&LIMITS), "a head has begun");
        assert!(activity.is_timed_out(&Limits { head_timeout: Duration::ZERO, ..LIMITS }));
        assert!(!activity.is_response_pending());
        activity.serving();
        assert!(!activity.is_timed_out(&Limits { idle_timeout: Duration::ZERO, ..LIMITS }));
        activity.on_write_blocked();
        assert!(activity.is_timed_out(&LIMITS), "the client takes no bytes");
        activity.on_write();
        activity.answered();
        assert!(!activity.is_timed_out(&LIMITS) && activity.is_response_pending());
        activity.on_flush();
        assert!(!activity.is_response_pending());
        assert!(activity.is_timed_out(&Limits { idle_timeout: Duration::ZERO, ..LIMITS }));
    }

    #[test]
    fn a_streamed_body_has_the_body_timeout_until_it_is_complete() {
        let activity = Rc::new(Activity::new(Clock::start()));
        let hour = Limits {
            body_timeout: Duration::from_hours(1),
            idle_timeout: Duration::ZERO,
            ..LIMITS
        };
        activity.serving();
        let streaming = activity.streaming();
        activity.answered();
        // All chunks so far are written, and the client sends its next request.
        activity.on_flush();
        activity.on_read();
        assert!(activity.is_timed_out(&LIMITS), "the node stalls");
        assert!(!activity.is_timed_out(&Limits { head_timeout: Duration::ZERO, ..hour }));
        drop(streaming);
        assert!(activity.is_response_pending(), "the last piece");
        activity.on_flush();
        assert!(activity.is_timed_out(&hour), "idle");
    }

    #[test]
    fn a_connection_is_registered_until_its_guard_is_dropped() {
        let connections = Connections::new(Clock::start(), LIMITS);
        let guard = connections.add(UNKNOWN_CLIENT);
        let served = connections.add(UNKNOWN_CLIENT);
        served.activity.on_read();
        assert_eq!(connections.count(), 2);
        connections.sweep();
        assert!(guard.activity.killed.get() && !served.activity.killed.get());
        connections.stop();
        assert!(served.activity.stopping.get() && !served.activity.killed.get());
        drop(guard);
        assert_eq!(connections.count(), 1);
    }
}
