//! One client of the shared connection. It gets events as fast as it reads them.

use std::collections::BTreeSet;
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

use piccolo_client::pubsub::Topic;
use tokio::sync::Notify;

use super::backlog::TopicId;
use super::connection::SharedConnection;
use super::subscriptions::ClientId;
use crate::clock::stopwatch;
use crate::front::event_stream::ChunkSender;
use crate::http::channel::{self, Format};
use crate::http::event::Reset;
use crate::http::problem::{Kind, Problem};

/// The approximate size of one chunk of events. A longer event is sent in several chunks, so that a
/// client that does not read holds no more memory than this outside the backlog.
const CHUNK_BYTES: usize = 16 << 10;

/// How long a client waits for its topics to be confirmed. It allows for the detection of a dead
/// node, and the elections that follow.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A client and its position in the backlog. Dropping it unsubscribes.
pub(super) struct Subscriber {
    /// The one connection to a node that the subscribers of this login share.
    shared: Rc<SharedConnection>,
    id: ClientId,
    format: Format,
    topics: Vec<(Topic, TopicId)>,
    /// Notified when one of the client's topics has a message or changes its status.
    wakeup: Rc<Notify>,
    /// The number of the last event that was sent to the client, begun or skipped.
    last_consumed_event_number: u64,
    /// A long event that was begun, and the number of its bytes that were sent.
    partial_event: Option<(Weak<Box<[u8]>>, usize)>,
    /// The shared count of lost connections at the client's last `ready` or `reset`.
    lost_connection_count: u64,
    /// When the client stops waiting for its topics to be confirmed again.
    confirmation_deadline: Option<Duration>,
}

/// Why an event stream ends early.
enum Closing {
    /// An error that the client gets as a final `problem` event.
    Problem(Problem),
    /// The rest of a begun event was dropped from the backlog, so no other event can follow.
    TruncatedEvent,
}

impl Subscriber {
    /// Subscribes, and returns once every later message is certain to reach the backlog.
    pub(super) async fn start(
        shared: &Rc<SharedConnection>,
        topics: BTreeSet<Topic>,
        format: Format,
    ) -> Result<Self, Problem> {
        let (id, wakeup) = (shared.add(), Rc::new(Notify::new()));
        let join = |topic| {
            let topic_id =
                shared.subscriptions.borrow_mut().join(&topic, id, format, Rc::clone(&wakeup));
            (topic, topic_id)
        };
        let mut subscriber = Self {
            shared: Rc::clone(shared),
            id,
            format,
            topics: topics.into_iter().map(join).collect(),
            wakeup,
            last_consumed_event_number: 0,
            partial_event: None,
            lost_connection_count: 0,
            confirmation_deadline: None,
        };
        while !subscriber.skip_to_end_if_confirmed()? {
            subscriber.wait(Duration::MAX).await;
            if let Some(problem) = &shared.subscriptions.borrow().connect_problem {
                return Err(problem.clone());
            }
        }
        Ok(subscriber)
    }

    /// Streams until the client disconnects, a problem occurs, or `duration` has passed.
    pub(super) async fn run(
        mut self,
        duration: Duration,
        keepalive_interval: Duration,
        client: ChunkSender,
    ) {
        let end = stopwatch().saturating_add(duration);
        let mut chunk = self.format.ready(self.topics.iter().map(|(topic, _)| topic));
        while client.send(Ok(chunk.into())).await.is_ok() {
            if stopwatch() >= end && self.partial_event.is_none() {
                return;
            }
            let deadline = end.min(stopwatch() + keepalive_interval);
            let last = match self.wait_for_chunk(deadline).await {
                Ok(next) => {
                    chunk = next;
                    continue;
                }
                Err(Closing::Problem(problem)) => Ok(self.format.problem(&problem).into()),
                Err(Closing::TruncatedEvent) => Err(io::Error::other("the client is too slow")),
            };
            drop(self);
            return drop(client.send(last).await);
        }
    }

    /// The next events, or a keepalive if there are none by `deadline`.
    async fn wait_for_chunk(&mut self, deadline: Duration) -> Result<Vec<u8>, Closing> {
        loop {
            let chunk = self.next_chunk()?;
            if !chunk.is_empty() {
                return Ok(chunk);
            }
            if stopwatch() >= deadline {
                return Ok(channel::KEEPALIVE.to_vec());
            }
            self.wait(deadline).await;
        }
    }

    /// Waits for a change of the client's topics, at most until `deadline` or its own deadline.
    async fn wait(&self, deadline: Duration) {
        let deadline = deadline.min(self.confirmation_deadline.unwrap_or(Duration::MAX));
        let limit = deadline.saturating_sub(stopwatch());
        let _notified_or_timed_out = tokio::time::timeout(limit, self.wakeup.notified()).await;
    }

    /// The bytes that the client can get now, if any.
    fn next_chunk(&mut self) -> Result<Vec<u8>, Closing> {
        if let Some((text, sent_bytes)) = self.partial_event.take() {
            let whole = text.upgrade().ok_or(Closing::TruncatedEvent)?;
            let end = whole.len().min(sent_bytes + CHUNK_BYTES);
            self.partial_event = (end < whole.len()).then_some((text, end));
            return Ok(whole[sent_bytes..end].to_vec());
        }
        let lost_connection_count = self.shared.subscriptions.borrow().lost_connection_count;
        let reset = if lost_connection_count != self.lost_connection_count {
            Reset::Gap
        } else if let Some(reason) = self.shared.close_reason() {
            return Err(Closing::Problem(reason));
        } else if let Some(events) = self.take_events() {
            return Ok(events);
        } else {
            Reset::TooSlow
        };
        // A client reads its state at a reset, so the reset must not precede the subscription.
        if !self.skip_to_end_if_confirmed().map_err(Closing::Problem)? {
            return Ok(Vec::new());
        }
        self.shared.metrics.reset_events_sent.with_label_values(&[reset.label()]).inc();
        Ok(self.format.reset(reset))
    }

    /// Consumes about `CHUNK_BYTES` of events; `None` if unread events were dropped.
    fn take_events(&mut self) -> Option<Vec<u8>> {
        let backlog = &self.shared.subscriptions.borrow().backlog;
        let topic_ids = self.topics.iter().map(|(_, id)| *id);
        let mut chunk = Vec::new();
        for (number, text) in backlog.events_after(topic_ids, self.last_consumed_event_number)? {
            self.last_consumed_event_number = number;
            self.shared.metrics.events_sent.inc();
            chunk.extend_from_slice(&text[..text.len().min(CHUNK_BYTES)]);
            if text.len() > CHUNK_BYTES {
                self.partial_event = Some((Rc::downgrade(text), CHUNK_BYTES));
            }
            if chunk.len() >= CHUNK_BYTES {
                break;
            }
        }
        Some(chunk)
    }

    /// If all topics are confirmed, moves the position to the end of the backlog and returns true.
    /// Fails if a topic is refused, or not confirmed within `CONFIRMATION_TIMEOUT`.
    fn skip_to_end_if_confirmed(&mut self) -> Result<bool, Problem> {
        if let Some(reason) = self.shared.close_reason() {
            return Err(reason);
        }
        let subscriptions = self.shared.subscriptions.borrow();
        let mut is_confirmed = true;
        for (topic, _) in &self.topics {
            is_confirmed &= subscriptions.is_confirmed(topic)?;
        }
        if is_confirmed {
            self.last_consumed_event_number = subscriptions.backlog.last_event_number();
            self.lost_connection_count = subscriptions.lost_connection_count;
            self.confirmation_deadline = None;
            return Ok(true);
        }
        let now = stopwatch();
        if now < *self.confirmation_deadline.get_or_insert(now + CONFIRMATION_TIMEOUT) {
            return Ok(false);
        }
        let timeout = || Problem::new(Kind::NotServed, "no node confirms the subscription: retry");
        Err(subscriptions.connect_problem.clone().unwrap_or_else(timeout))
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let mut subscriptions = self.shared.subscriptions.borrow_mut();
        self.topics.iter().for_each(|(topic, _)| subscriptions.leave(topic, self.id));
        self.shared.remove_client();
    }
}
