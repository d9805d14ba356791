//! The blocking subscription, which moves to another node when its node fails.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::connection::{Connection, connect_to_any};
use super::topic::Topic;
use super::{Incoming, NAME_BYTES_MAX, PATTERN_BYTES_MAX, check_length};
use crate::client::Client;
use crate::error::Error;
use crate::settings::Settings;

/// The silence after which the node is pinged. A frozen machine does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of unconfirmed topics, so that the node never waits for its replies to be
/// read while the client still writes.
const UNCONFIRMED_TOPICS_MAX: usize = 16;

/// An event of a subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a reset means that messages may have been missed"]
pub enum Notice {
    /// A message was published.
    Message(Message),
    /// Messages may have been missed. The subscription is active again: every later one follows.
    Reset,
}

/// A published message.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message {
    /// The channel that it was published to.
    pub channel: Vec<u8>,
    /// The pattern that matched; `None` for a subscription to the channel itself.
    pub pattern: Option<Vec<u8>>,
    /// The published bytes.
    pub payload: Vec<u8>,
}

/// A subscription to channels and patterns. It delivers each message once per matching topic, or
/// else a reset. Unread messages wait in the node, which limits them; beyond that limit there is a
/// reset. Drop the subscription to unsubscribe.
///
/// ```no_run
/// use piccolo_client::pubsub::{Notice, Topic};
/// use piccolo_client::{Client, Options};
///
/// # fn main() -> Result<(), piccolo_client::Error> {
/// let mut client = Client::connect(&["127.0.0.1:7379"], Options::default())?;
/// let mut subscription = client.subscribe(&[Topic::Channel(b"news".into())])?;
/// client.publish(b"news", b"hello")?;
/// match subscription.wait()? {
///     Notice::Message(message) => assert_eq!(message.payload, b"hello"),
///     Notice::Reset => eprintln!("messages may have been missed"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription {
    topics: Vec<Topic>,
    settings: Settings,
    /// The node of the current or last connection.
    last_address: String,
    /// `None` after a failure, until the topics are subscribed again.
    connection: Option<Connection>,
    /// When the node last sent anything.
    received_at: Instant,
    /// When the node was pinged, if nothing has arrived since.
    pinged_at: Option<Instant>,
}

impl Subscription {
    /// Returns once a node has confirmed all `topics`.
    pub(crate) fn start(
        addresses: Vec<String>,
        settings: Settings,
        topics: &[Topic],
    ) -> Result<Self, Error> {
        for topic in topics {
            match topic {
                Topic::Channel(name) => check_length("a channel name", name, NAME_BYTES_MAX)?,
                Topic::Pattern(pattern) => check_length("a pattern", pattern, PATTERN_BYTES_MAX)?,
            }
        }
        let mut subscription = Self {
            topics: topics.to_vec(),
            settings,
            last_address: String::new(),
            connection: None,
            received_at: now(),
            pinged_at: None,
        };
        subscription.connect(addresses)?;
        Ok(subscription)
    }

    /// Waits for the next notice.
    ///
    /// # Errors
    ///
    /// As [`Self::wait_for`].
    pub fn wait(&mut self) -> Result<Notice, Error> {
        loop {
            if let Some(notice) = self.wait_for(Duration::MAX)? {
                return Ok(notice);
            }
        }
    }

    /// Waits up to `limit` for the next notice, or longer if it has to reconnect. With zero it only
    /// returns a notice that has already arrived.
    ///
    /// # Errors
    ///
    /// The connection has failed, and no node accepts the subscription. The next call tries again.
    pub fn wait_for(&mut self, limit: Duration) -> Result<Option<Notice>, Error> {
        if let Some(mut connection) = self.connection.take()
            && self.is_in_cluster(&connection)
            && let Ok(message) = self.receive_message(&mut connection, limit)
        {
            self.connection = Some(connection);
            return Ok(message.map(Notice::Message));
        }
        self.connect(self.settings.guard.addresses_after(Vec::new()))?;
        // Learns of new members, since a subscription may outlive all nodes that it began with.
        drop(Client::open(vec![self.last_address.clone()], self.settings.clone()));
        Ok(Some(Notice::Reset))
    }

    /// A connection to a node that had no cluster yet stays, since its address is a seed.
    fn is_in_cluster(&self, connection: &Connection) -> bool {
        !connection.cluster.is_some() || connection.cluster == self.settings.guard.cluster()
    }

    /// The next message within `limit`. Fails if the connection breaks or the node stays silent.
    fn receive_message(
        &mut self,
        connection: &mut Connection,
        limit: Duration,
    ) -> Result<Option<Message>, Error> {
        let started_at = now();
        loop {
            while let Some(incoming) = connection.next_buffered()? {
                if let Incoming::Message { pattern, channel, payload } = incoming {
                    let pattern = pattern.map(<[u8]>::to_vec);
                    let (channel, payload) = (channel.to_vec(), payload.to_vec());
                    return Ok(Some(Message { channel, pattern, payload }));
                }
            }
            let remaining = limit.saturating_sub(now() - started_at);
            if connection.receive(remaining.min(PING_INTERVAL))? {
                (self.received_at, self.pinged_at) = (now(), None);
                continue;
            }
            self.check_silent_node(connection)?;
            if remaining <= PING_INTERVAL {
                return Ok(None);
            }
        }
    }

    /// Pings a node that has been silent for `PING_INTERVAL`, and fails if the ping has timed out.
    fn check_silent_node(&mut self, connection: &mut Connection) -> Result<(), Error> {
        match self.pinged_at {
            Some(pinged_at) if now() - pinged_at >= self.settings.options.timeout => {
                Err(connection.unreachable(&ErrorKind::TimedOut.into()))
            }
            None if now() - self.received_at >= PING_INTERVAL => {
                self.pinged_at = Some(now());
                connection.send([[&b"PING"[..]]])
            }
            _ => Ok(()),
        }
    }

    /// Subscribes on the first node that confirms all topics.
    fn connect(&mut self, addresses: Vec<String>) -> Result<(), Error> {
        let connection =
            connect_to_any(addresses, &mut self.last_address, &self.settings, |connection| {
                for topics in self.topics.chunks(UNCONFIRMED_TOPICS_MAX) {
                    connection.send(topics.iter().map(Topic::subscribe_command))?;
                    for _ in topics {
                        connection.reply()??;
                    }
                }
                Ok(())
            })?;
        (self.connection, self.received_at, self.pinged_at) = (Some(connection), now(), None);
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "the timeouts of a blocking connection")]
fn now() -> Instant {
    Instant::now()
}
