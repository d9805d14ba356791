//! How long a connection may be silent: until its first byte, within a head, between requests,
//! and in the middle of a body.
//!
//! Hyper limits heads by a timer per request, which costs more than the request's own parsing, and
//! closes idle connections by the same limit. So one sweep over all connections does it here: what
//! moves only notes the time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use crate::clock::Clock;
use crate::config::Config;

/// How long a client is listened to that sends what nobody wants, so that it reads the answer: a
/// socket that is closed before takes the answer with it (RFC 9112, 9.6).
const LINGER_MAX: Duration = Duration::from_secs(10);

/// The limits on silence.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    first_byte: Duration,
    head: Duration,
    idle: Duration,
    body: Duration,
}

impl Limits {
    /// Those of `config`.
    pub fn of(config: &Config) -> Self {
        Self {
            first_byte: config.first_byte_timeout,
            head: config.head_timeout,
            idle: config.idle_timeout,
            body: config.body_timeout,
        }
    }
}

/// Where a connection stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Nothing has come yet.
    New,
    /// Between requests.
    Idle,
    /// A head has begun to come, at this reading of the clock.
    Head(u64),
    /// A request is being answered: the limits of nodes and bodies hold.
    Serving,
    /// The answer is being written.
    Answered,
    /// The last answer is given, and what the client still sends is read to nowhere, since this
    /// reading of the clock.
    Lingering(u64),
}

/// What is known of one connection.
#[derive(Debug)]
pub struct Activity {
    clock: Clock,
    phase: Cell<Phase>,
    moved: Cell<u64>,
    /// Bytes wait to be written and the client does not take them.
    blocked: Cell<bool>,
    /// The body of the answer comes in pieces, and more of them are to come.
    streaming: Cell<bool>,
    /// A request was taken, and its answer is not written yet.
    owing: Cell<bool>,
    /// More of a request may come that nobody reads.
    pub unread: Cell<bool>,
    /// No further request shall be taken.
    pub stopping: Cell<bool>,
    /// It is over.
    pub killed: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Activity {
    fn new(clock: Clock) -> Self {
        Self {
            moved: Cell::new(clock.millis()),
            clock,
            phase: Cell::new(Phase::New),
            blocked: Cell::new(false),
            streaming: Cell::new(false),
            owing: Cell::new(false),
            unread: Cell::new(false),
            stopping: Cell::new(false),
            killed: Cell::new(false),
            waker: RefCell::new(None),
        }
    }

    /// A whole head has come.
    pub fn serving(&self) {
        self.owing.set(true);
        self.phase.set(Phase::Serving);
    }

    /// Whether a request was taken whose answer is not all written yet.
    pub fn is_owing(&self) -> bool {
        self.owing.get()
    }

    /// The answer is known.
    pub fn answered(&self) {
        self.moved.set(self.clock.millis());
        self.phase.set(Phase::Answered);
    }

    /// Nothing more is said; the client may still speak. Whether that is new.
    pub fn linger(&self) -> bool {
        let new = !matches!(self.phase.get(), Phase::Lingering(_));
        if new {
            self.phase.set(Phase::Lingering(self.clock.millis()));
        }
        new
    }

    /// The body of the answer comes in pieces, until what is returned is dropped.
    pub fn streaming(self: &Rc<Self>) -> Streaming {
        self.streaming.set(true);
        Streaming(Rc::clone(self))
    }

    /// Remembers whom to wake when the connection is stopped or killed.
    pub fn remember(&self, waker: &Waker) {
        let mut known = self.waker.borrow_mut();
        if known.is_none() {
            *known = Some(waker.clone());
        }
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Whether it has been silent for too long.
    fn is_late(&self, limits: &Limits) -> bool {
        let late = |limit| self.clock.passed(self.moved.get(), limit);
        match self.phase.get() {
            Phase::Lingering(since) => self.clock.passed(since, LINGER_MAX),
            _ if self.blocked.get() || self.streaming.get() => late(limits.body),
            Phase::New => late(limits.first_byte),
            Phase::Idle => late(limits.idle),
            Phase::Head(since) => self.clock.passed(since, limits.head),
            Phase::Serving => false,
            Phase::Answered => late(limits.idle.max(limits.body)),
        }
    }

    /// Something came.
    pub fn has_read(&self) {
        let now = self.clock.millis();
        self.moved.set(now);
        // What comes while an answer is awaited is its body, or the next head at the earliest.
        let answering = self.streaming.get();
        if !answering && !matches!(self.phase.get(), Phase::Head(_) | Phase::Serving) {
            self.phase.set(Phase::Head(now));
        }
    }

    /// The client took something, or is gone.
    pub fn has_written(&self) {
        self.blocked.set(false);
        self.moved.set(self.clock.millis());
    }

    /// An answer in pieces has got on, though it may have nothing to show for it.
    pub fn has_worked(&self) {
        if !self.blocked.get() {
            self.moved.set(self.clock.millis());
        }
    }

    /// The client does not take what waits to be written.
    pub fn is_blocked(&self) {
        self.blocked.set(true);
    }

    /// Nothing is left to write.
    pub fn has_flushed(&self) {
        if self.phase.get() == Phase::Serving || self.streaming.get() {
            return;
        }
        self.owing.set(false);
        if self.phase.get() == Phase::Answered {
            self.phase.set(Phase::Idle);
        }
    }
}

/// Stands for a body that comes in pieces.
#[derive(Debug)]
pub struct Streaming(Rc<Activity>);

impl Drop for Streaming {
    fn drop(&mut self) {
        self.0.streaming.set(false);
    }
}

/// All connections.
#[derive(Debug)]
pub struct Connections {
    clock: Clock,
    limits: Limits,
    all: RefCell<BTreeMap<u64, Rc<Activity>>>,
    last: Cell<u64>,
}

impl Connections {
    /// None yet.
    pub fn new(clock: Clock, limits: Limits) -> Rc<Self> {
        Rc::new(Self { clock, limits, all: RefCell::default(), last: Cell::new(0) })
    }

    /// Connections that are open.
    pub fn count(&self) -> usize {
        self.all.borrow().len()
    }

    /// Lists one more, until the guard is dropped.
    pub fn add(self: &Rc<Self>) -> Listed {
        let number = self.last.get() + 1;
        self.last.set(number);
        let activity = Rc::new(Activity::new(self.clock.clone()));
        self.all.borrow_mut().insert(number, Rc::clone(&activity));
        Listed { number, activity, connections: Rc::clone(self) }
    }

    /// Ends the connections that have been silent for too long.
    pub fn sweep(&self) {
        for activity in self.all.borrow().values().filter(|activity| activity.is_late(&self.limits))
        {
            activity.killed.set(true);
            activity.wake();
        }
    }

    /// Has every connection end once it has answered what it was asked.
    pub fn stop(&self) {
        for activity in self.all.borrow().values() {
            activity.stopping.set(true);
            activity.killed.set(activity.phase.get() == Phase::New);
            if activity.phase.get() == Phase::Idle {
                // What a refused request had behind it has come, since it is over.
                activity.unread.set(false);
            }
            activity.wake();
        }
    }
}

/// One connection on the list.
#[derive(Debug)]
pub struct Listed {
    number: u64,
    /// What is known of it.
    pub activity: Rc<Activity>,
    connections: Rc<Connections>,
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.connections.all.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        first_byte: Duration::ZERO,
        head: Duration::from_hours(1),
        idle: Duration::from_hours(1),
        body: Duration::ZERO,
    };

    #[test]
    fn every_phase_has_its_own_limit() {
        let activity = Activity::new(Clock::start());
        assert!(activity.is_late(&LIMITS), "no first byte");
        activity.has_read();
        assert!(!activity.is_late(&LIMITS), "a head has begun");
        assert!(activity.is_late(&Limits { head: Duration::ZERO, ..LIMITS }));
        assert!(!activity.is_owing());
        activity.serving();
        assert!(!activity.is_late(&Limits { idle: Duration::ZERO, ..LIMITS }));
        activity.is_blocked();
        assert!(activity.is_late(&LIMITS), "the client takes no bytes");
        activity.has_written();
        activity.answered();
        assert!(!activity.is_late(&LIMITS) && activity.is_owing());
        activity.has_flushed();
        assert!(!activity.is_owing());
        assert!(activity.is_late(&Limits { idle: Duration::ZERO, ..LIMITS }));
    }

    #[test]
    fn a_body_in_pieces_has_the_limit_of_bodies_until_it_is_through() {
        let activity = Rc::new(Activity::new(Clock::start()));
        let hour = Limits { body: Duration::from_hours(1), idle: Duration::ZERO, ..LIMITS };
        activity.serving();
        let streaming = activity.streaming();
        activity.answered();
        // All that has come so far is written, and the client sends its next request.
        activity.has_flushed();
        activity.has_read();
        assert!(activity.is_late(&LIMITS), "the node stalls");
        assert!(!activity.is_late(&Limits { head: Duration::ZERO, ..hour }));
        drop(streaming);
        assert!(activity.is_owing(), "the last piece");
        activity.has_flushed();
        assert!(activity.is_late(&hour), "idle");
    }

    #[test]
    fn a_connection_is_on_the_list_as_long_as_its_guard() {
        let connections = Connections::new(Clock::start(), LIMITS);
        let listed = connections.add();
        let served = connections.add();
        served.activity.has_read();
        assert_eq!(connections.count(), 2);
        connections.sweep();
        assert!(listed.activity.killed.get() && !served.activity.killed.get());
        connections.stop();
        assert!(served.activity.stopping.get() && !served.activity.killed.get());
        drop(listed);
        assert_eq!(connections.count(), 1);
    }
}
