//! A pipelined connection to a node, shared by small requests. The requests of one event-loop turn
//! are batched into one frame, and so are their answers, which makes each request cheap.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use piccolo_client::{Conversation, Event};
use piccolo_schema::ids::Slot;
use piccolo_schema::kv::{self, Op};
use piccolo_tls::asynchronous::Stream;
use tokio::io::AsyncWrite as _;
use tokio::sync::oneshot;

use super::answer::{Answer, Failure};
use super::batch::answers::{AnswerCollector, PendingRequests, RequestIndexAndSlot};
use super::connector::Connector;
use super::socket::{Socket, queue_request};
use super::transport::poll_receive;
use crate::clock::Clock;
use crate::key::Key;

/// Maximum socket reads per turn, so that a fast node does not starve the HTTP side.
const READS_PER_TURN_MAX: usize = 8;

/// A connection counts as stalled, and gets no new requests, once its oldest request is this old.
/// Far above a healthy node's latency, and far below the 5 s for which a node holds a request that
/// it cannot serve.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);

/// The settings of a connection to a node.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// The node's address, as `HOST:PORT`.
    pub(crate) address: String,
    /// Maximum requests in flight on one connection.
    pub(crate) requests_max: usize,
    /// How long the node may take to answer.
    pub(crate) node_timeout: Duration,
    /// The shared coarse clock.
    pub(crate) clock: Clock,
}

/// A pipelined connection to one node that many small requests share. It never recovers from a
/// failure.
#[derive(Clone, Debug)]
pub(crate) struct Channel(Rc<RefCell<ChannelState>>);

/// Resolves to the answer. Dropping it discards the answer but does not cancel the request.
pub(crate) type Pending = oneshot::Receiver<Result<Answer, Failure>>;

/// The state that the users of a channel share with the task that does its I/O.
#[derive(Debug)]
struct ChannelState {
    endpoint: Endpoint,
    /// The sans-IO protocol state, or why the connection has failed.
    conversation: Result<Conversation, Failure>,
    in_flight: VecDeque<InFlightRequest>,
    /// Whether the channel is retired: it closes once no request is in flight.
    closes_when_drained: bool,
    /// Wakes the I/O task.
    waker: Option<Waker>,
}

/// A request, or a batch of requests, that still awaits answers from the node.
#[derive(Debug)]
struct InFlightRequest {
    queued_at_ms: u64,
    requester: Requester,
}

/// Who gets the answer to a request in flight.
#[derive(Debug)]
enum Requester {
    /// Waits for one answer. Holds the slot of the request's key, if it has a key.
    Single(oneshot::Sender<Result<Answer, Failure>>, Option<Slot>),
    /// Waits for one answer to each of these requests of a batch.
    Batch(PendingRequests),
}

impl Requester {
    fn oldest_request_slot(&self) -> Option<Slot> {
        match self {
            Self::Single(_, slot) => *slot,
            Self::Batch(requests) => requests.oldest_request_slot(),
        }
    }
}

/// Delivers `result` to the requester of the oldest request.
#[expect(clippy::inline_always, reason = "mostly optimized out for a short entry")]
#[inline(always)]
fn complete_oldest_request(
    waiting: &mut VecDeque<InFlightRequest>,
    result: Result<&kv::Answer<'_>, Failure>,
) {
    if let Some(InFlightRequest { requester: Requester::Batch(requests), .. }) = waiting.front_mut()
    {
        requests.complete_next(result);
        if requests.is_complete() {
            waiting.pop_front();
        }
    } else if let Some(InFlightRequest { requester: Requester::Single(sender, _), .. }) =
        waiting.pop_front()
    {
        // The requester may have dropped its receiver.
        drop(sender.send(result.map(Answer::of)));
    }
}

impl Channel {
    /// Connects, completes the handshake, and spawns the task that does the socket's I/O.
    ///
    /// # Errors
    ///
    /// The peer cannot be reached in time, refuses, or is not a node.
    pub(super) async fn connect(
        endpoint: Endpoint,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let Socket { stream, conversation, .. } = connector.open(&endpoint.address, false).await?;
        let state = ChannelState {
            endpoint,
            conversation: Ok(conversation),
            in_flight: VecDeque::new(),
            closes_when_drained: false,
            waker: None,
        };
        let channel = Self(Rc::new(RefCell::new(state)));
        tokio::task::spawn_local(channel.clone().run_socket_io(stream));
        Ok(channel)
    }

    /// Queues a request for `key`, which is in `slot`, in the frame of this turn.
    ///
    /// # Errors
    ///
    /// Too many requests are in flight, or the connection has failed. Nothing was sent.
    pub(crate) fn send(&self, key: Key<'_>, slot: Slot, op: Op<'_>) -> Result<Pending, Failure> {
        let mut state = self.0.borrow_mut();
        state.encode_request(key, op)?;
        let (sender, pending) = oneshot::channel();
        state.push_in_flight(Requester::Single(sender, (!key.name.is_empty()).then_some(slot)));
        Ok(pending)
    }

    /// Queues a batch; `request` builds each request from its index. Answers and failures go to
    /// `collector`.
    pub(super) fn send_all<'a>(
        &self,
        mut requests: Vec<RequestIndexAndSlot>,
        request: impl Fn(usize) -> (Key<'a>, Op<'a>),
        collector: &AnswerCollector,
    ) {
        let mut state = self.0.borrow_mut();
        requests.retain(|&request_ref| {
            let (key, op) = request(request_ref.index());
            state
                .encode_request(key, op)
                .map_err(|failure| collector.fail(request_ref, failure))
                .is_ok()
        });
        if !requests.is_empty() {
            state.push_in_flight(Requester::Batch(collector.register(requests)));
        }
    }

    /// Whether the channel still accepts requests.
    pub(crate) fn is_open(&self) -> bool {
        self.0.borrow().conversation.is_ok()
    }

    /// Detects head-of-line blocking: the oldest request has waited so long that new ones should
    /// not queue behind it.
    pub(crate) fn is_stalled(&self) -> bool {
        let state = self.0.borrow();
        let oldest = state.in_flight.front();
        oldest.is_some_and(|it| state.endpoint.clock.passed(it.queued_at_ms, STALL_THRESHOLD))
    }

    /// The slot of the oldest request, if that has a key.
    pub(crate) fn oldest_request_slot(&self) -> Option<Slot> {
        self.0.borrow().in_flight.front()?.requester.oldest_request_slot()
    }

    /// Fails the connection if the oldest request has timed out. Answers arrive in order, so the
    /// later requests would get none either.
    pub(crate) fn check(&self) {
        let mut state = self.0.borrow_mut();
        let endpoint = &state.endpoint;
        let timed_out = state.in_flight.front().is_some_and(|oldest| {
            endpoint.clock.passed(oldest.queued_at_ms, endpoint.node_timeout)
        });
        if timed_out {
            state.fail_connection_and_requests(&Failure::Timeout);
        }
    }

    /// Fails the connection at once, as if it had broken, so that reads are retried on other nodes.
    pub(crate) fn abandon(&self) {
        let why = "the cluster reports the node as dead".to_owned();
        self.0.borrow_mut().fail_connection_and_requests(&Failure::Lost { sent: false, why });
    }

    /// Closes the connection once no request is in flight.
    pub(crate) fn retire(&self) {
        let mut state = self.0.borrow_mut();
        state.closes_when_drained = true;
        state.wake();
    }

    /// Moves bytes between the socket and the state until the connection closes. Then logs the
    /// reason, if any, and fails the requests still in flight.
    async fn run_socket_io(self, mut stream: Stream) {
        let mut buffer = bytes::BytesMut::new();
        let closed = poll_fn(|cx| {
            let mut state = self.0.borrow_mut();
            receive(&mut stream, &mut buffer, &mut state, cx)?;
            state.poll_send(&mut stream, cx)
        });
        let why = closed.await.err().map(|error| error.to_string());
        let mut state = self.0.borrow_mut();
        if let Some(why) = &why {
            tracing::warn!("{}: {why}", state.endpoint.address);
        }
        let why = why.unwrap_or_else(|| "the node is no longer a member".to_owned());
        state.fail_connection_and_requests(&Failure::Lost { sent: false, why });
    }
}

impl ChannelState {
    /// Selects the key's database and adds the request to the next frame. Fails if the connection
    /// has failed or is full, or the request is too long.
    #[expect(clippy::inline_always, reason = "moving the request costs more than encoding it")]
    #[inline(always)]
    fn encode_request(&mut self, key: Key<'_>, op: Op<'_>) -> Result<(), Failure> {
        let conversation = match &mut self.conversation {
            Ok(conversation) => conversation,
            Err(failure) => return Err(Failure::Lost { sent: false, why: failure.why() }),
        };
        let waiting = conversation.unanswered();
        if waiting >= self.endpoint.requests_max {
            return Err(Failure::Full { waiting });
        }
        queue_request(conversation, key, op)
    }

    /// Appends `requester` to the queue with the current time, and wakes the I/O task.
    fn push_in_flight(&mut self, requester: Requester) {
        self.in_flight
            .push_back(InFlightRequest { queued_at_ms: self.endpoint.clock.millis(), requester });
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Marks the connection as failed, and fails every request in flight. Does nothing if it has
    /// already failed.
    fn fail_connection_and_requests(&mut self, failure: &Failure) {
        let Ok(conversation) = &self.conversation else { return };
        for (_, sent) in conversation.lost() {
            let result = match failure {
                Failure::Timeout if sent => Failure::Timeout,
                other => Failure::Lost { sent, why: other.why() },
            };
            complete_oldest_request(&mut self.in_flight, Err(result));
        }
        self.conversation = Err(failure.clone());
        self.wake();
    }

    /// Decodes `bytes`, and delivers each answer to the oldest request. `Err` says why the
    /// connection must close.
    fn receive(&mut self, bytes: &[u8]) -> Result<(), String> {
        let Self { conversation: Ok(conversation), in_flight, .. } = self else { return Ok(()) };
        let mut unexpected = None;
        let parsed = conversation.received(bytes, |event| match &event {
            Event::Answer { .. } if in_flight.is_empty() => {
                unexpected = Some("a reply without a request");
            }
            Event::Answer { answer, .. } => complete_oldest_request(in_flight, Ok(answer)),
            Event::Welcome | Event::Piece { .. } => unexpected = Some("an unexpected message"),
        });
        parsed.map_err(|error| error.to_string())?;
        unexpected.map_or(Ok(()), |unexpected| Err(format!("the node sent {unexpected}")))
    }

    /// Writes the queued requests. Ready when the connection closes: `Ok` if it was retired.
    fn poll_send(&mut self, stream: &mut Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let conversation = self.conversation.as_mut().map_err(|it| io::Error::other(it.clone()))?;
        while let output @ [_, ..] = conversation.output() {
            let offered = output.len();
            match Pin::new(&mut *stream).poll_write(cx, output) {
                Poll::Ready(Ok(sent)) => conversation.sent(sent),
                Poll::Ready(Err(error)) => {
                    // A failed TLS write may have sent some of its records.
                    if matches!(stream, Stream::Tls(_)) {
                        conversation.sent(offered);
                    }
                    return Poll::Ready(Err(error));
                }
                Poll::Pending => break,
            }
        }
        let _flushed_or_pending = Pin::new(stream).poll_flush(cx)?;
        if self.closes_when_drained && self.in_flight.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Reads from the socket until it would block, and delivers the answers. Yields after
/// `READS_PER_TURN_MAX` reads, and wakes itself. `Err` says why the connection must close.
fn receive(
    stream: &mut Stream,
    buffer: &mut bytes::BytesMut,
    state: &mut ChannelState,
    cx: &mut Context<'_>,
) -> io::Result<()> {
    for _ in 0..READS_PER_TURN_MAX {
        buffer.reserve(super::socket::READ_BYTES);
        let Poll::Ready(()) = poll_receive(stream, cx, buffer)? else { return Ok(()) };
        state.receive(buffer).map_err(io::Error::other)?;
        buffer.clear();
    }
    cx.waker().wake_by_ref();
    Ok(())
}
