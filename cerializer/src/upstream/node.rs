//! A node, with its connections.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::kv::Op;
use tokio::sync::Mutex;

use super::answer::{Answer, Failure};
use super::channel::{Channel, Endpoint};
use super::lane::Lane;
use super::redis;
use super::socket::NO_GREETING;
use super::stream::Stream;
use crate::key::Key;

/// Different troubles of a node that the log is told until it answers again.
const TOLD_MAX: usize = 4;

/// How long a node that could not be connected to is left alone.
const REST: Duration = Duration::from_millis(500);

/// Connections for bodies that are kept open with nothing under way.
const IDLE_STREAMS_MAX: usize = 8;

/// Connections that are set aside at most. A node holds for 5 s what it cannot serve; if it makes
/// so many wait within that time, another connection helps no more.
const ASIDE_MAX: usize = 8;

/// A node as cerializer reaches it.
#[derive(Debug)]
pub struct Node {
    endpoint: Endpoint,
    lanes: [Shared; Lane::ALL.len()],
    /// Connections on which a request waits for long, and on which nothing more is asked.
    aside: RefCell<Vec<Channel>>,
    failed: RefCell<Option<(u64, Failure)>>,
    idle: RefCell<Vec<Stream>>,
    retired: Cell<bool>,
    /// Whether it has ever greeted, which proves that its address is right.
    has_greeted: Cell<bool>,
    /// What the log was told since it last answered.
    told: RefCell<Vec<String>>,
}

/// The shared connection of a lane.
#[derive(Debug, Default)]
struct Shared {
    channel: RefCell<Option<Channel>>,
    /// Held while the channel is being connected, so that only one is.
    connecting: Mutex<()>,
}

impl Shared {
    fn open(&self) -> Option<Channel> {
        self.channel.borrow().as_ref().filter(|channel| channel.is_open()).cloned()
    }
}

impl Node {
    /// A node that is not connected to yet.
    pub fn new(endpoint: Endpoint) -> Rc<Self> {
        Rc::new(Self {
            endpoint,
            lanes: Default::default(),
            aside: RefCell::new(Vec::new()),
            failed: RefCell::new(None),
            idle: RefCell::new(Vec::new()),
            retired: Cell::new(false),
            has_greeted: Cell::new(false),
            told: RefCell::default(),
        })
    }

    /// Where it is.
    pub fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Whether it can be asked at once.
    pub fn is_open(&self) -> bool {
        self.lanes[Lane::Led as usize].open().is_some()
    }

    /// Connections that are open: the shared ones and idle ones for bodies.
    pub fn connections(&self) -> usize {
        let shared = self.lanes.iter().filter(|lane| lane.open().is_some()).count();
        shared + self.aside.borrow().len() + self.idle.borrow().len()
    }

    /// The shared connection of a lane, if it can be asked at once.
    pub(super) fn channel(&self, lane: Lane) -> Option<Channel> {
        self.lanes[lane as usize].open()
    }

    /// Asks for something that travels with other small requests, and waits for the answer.
    ///
    /// # Errors
    ///
    /// There is no answer, and why.
    pub async fn call(
        &self,
        lane: Lane,
        key: Key<'_>,
        slot: Slot,
        op: Op<'_>,
    ) -> Result<Answer, Failure> {
        let pending = match self.channel(lane) {
            Some(channel) => channel.ask(key, slot, op)?,
            // Boxed, or each request would carry the memory that connecting takes.
            None => Box::pin(self.open(lane)).await?.ask(key, slot, op)?,
        };
        // Without a word only if the runtime ends.
        pending.await.unwrap_or(Err(Failure::Timeout))
    }

    /// The shared connection of a lane, made if there is none.
    pub(super) async fn open(&self, lane: Lane) -> Result<Channel, Failure> {
        let lane = &self.lanes[lane as usize];
        let _alone = lane.connecting.lock().await;
        if let Some(channel) = lane.open() {
            return Ok(channel);
        }
        self.rested()?;
        match Channel::connect(self.endpoint.clone()).await {
            Ok(channel) => {
                if self.told.take().is_empty() {
                    log::info!("connected to {}", self.address());
                } else {
                    log::warn!("{} answers again", self.address());
                }
                if self.retired.get() {
                    channel.retire();
                }
                self.has_greeted.set(true);
                *self.failed.borrow_mut() = None;
                *lane.channel.borrow_mut() = Some(channel.clone());
                Ok(channel)
            }
            Err(failure) => Err(self.remember(failure)),
        }
    }

    /// A connection for one body.
    ///
    /// # Errors
    ///
    /// The node cannot be reached.
    pub async fn stream(&self) -> Result<Stream, Failure> {
        while let Some(stream) = self.idle.borrow_mut().pop() {
            if stream.is_idle() {
                return Ok(stream);
            }
        }
        self.rested()?;
        let password = self.endpoint.password.as_deref();
        let stream = Stream::connect(self.address(), password).await;
        stream.map_err(|failure| self.remember(failure))
    }

    /// A connection for commands: one of `idle`, or a new one.
    ///
    /// # Errors
    ///
    /// The node cannot be reached, or refuses.
    pub async fn redis(&self, idle: &redis::Idle) -> Result<redis::Connection, Failure> {
        if let Some(connection) = idle.take(self.address()) {
            return Ok(connection);
        }
        self.rested()?;
        redis::Connection::open(&self.endpoint).await.map_err(|failure| self.remember(failure))
    }

    /// Takes back a connection whose body is through.
    pub fn put_back(&self, stream: Stream) {
        let mut idle = self.idle.borrow_mut();
        if idle.len() < IDLE_STREAMS_MAX && !self.retired.get() && stream.is_idle() {
            idle.push(stream);
        }
    }

    /// Looks for requests that have waited too long. The slots of those that hold others up go to
    /// `doubt`, and what is asked from now on goes over new connections.
    pub fn check(self: &Rc<Self>, mut doubt: impl FnMut(Slot)) {
        self.aside.borrow_mut().retain(|channel| {
            channel.check();
            channel.is_open()
        });
        for lane in Lane::ALL {
            let Some(channel) = self.lanes[lane as usize].open() else { continue };
            channel.check();
            // Who is doubted waits behind others who are: that is what this lane is for.
            if let (Some(slot), true) = (channel.stalled(), lane != Lane::Doubted) {
                slot.into_iter().for_each(&mut doubt);
                self.set_aside(lane, channel);
            }
        }
    }

    /// Whether requests have waited for so long that their connections were set aside.
    pub fn stalls(&self) -> bool {
        !self.aside.borrow().is_empty()
    }

    /// Waits for those no longer.
    pub fn abandon_stalled(&self) {
        self.aside.take().iter().for_each(Channel::abandon);
    }

    fn set_aside(self: &Rc<Self>, lane: Lane, channel: Channel) {
        let mut aside = self.aside.borrow_mut();
        if aside.len() >= ASIDE_MAX || self.retired.get() {
            return;
        }
        channel.retire();
        aside.push(channel);
        *self.lanes[lane as usize].channel.borrow_mut() = None;
        let node = Rc::clone(self);
        // At once: the next request finds a connection, or hears that there is none to be had.
        tokio::task::spawn_local(async move { drop(node.open(lane).await) });
    }

    /// Closes everything once nothing waits any more.
    pub fn retire(&self) {
        self.retired.set(true);
        self.idle.borrow_mut().clear();
        self.lanes.iter().filter_map(Shared::open).for_each(|channel| channel.retire());
    }

    /// Fails while a failure to connect is too fresh to try again.
    fn rested(&self) -> Result<(), Failure> {
        let failed = self.failed.borrow();
        match failed.as_ref() {
            Some((at, failure)) if !self.endpoint.clock.passed(*at, REST) => Err(failure.clone()),
            _ => Ok(()),
        }
    }

    /// Says in the log what is wrong, unless that was said already.
    pub fn complain(&self, why: &str) {
        let mut told = self.told.borrow_mut();
        if told.len() < TOLD_MAX && !told.iter().any(|text| text == why) {
            log::warn!("{}: {why}", self.address());
            told.push(why.to_owned());
        }
    }

    /// Logs a timeout with its likely cause.
    pub(super) fn complain_of_silence(&self, what: &str) {
        self.complain(&self.with_cause(what));
    }

    fn with_cause(&self, timeout: &str) -> String {
        if self.has_greeted.get() {
            format!("{timeout}: the node is busy, paused or unreachable")
        } else {
            format!("{timeout}: is it the client port of a node (--client)?")
        }
    }

    fn remember(&self, failure: Failure) -> Failure {
        let failure = match failure {
            Failure::Connect(why) if why == NO_GREETING => Failure::Connect(self.with_cause(&why)),
            other => other,
        };
        self.complain(&failure.to_string());
        *self.failed.borrow_mut() = Some((self.endpoint.clock.millis(), failure.clone()));
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;

    #[test]
    fn only_a_node_that_never_greeted_is_suspected_of_a_wrong_port() {
        for has_greeted in [false, true] {
            let node = Node::new(Endpoint {
                address: "127.0.0.1:1".to_owned(),
                password: None,
                requests_max: 1,
                node_timeout: REST,
                clock: Clock::start(),
            });
            node.has_greeted.set(has_greeted);
            node.complain_of_silence("no answer in time");
            node.remember(Failure::Connect(NO_GREETING.to_owned()));
            let told = node.told.take();
            let suspects: Vec<_> = told.iter().map(|text| text.contains("client port")).collect();
            assert_eq!(suspects, [!has_greeted; 2], "{told:?}");
        }
    }
}
