//! The sans-IO state of one connection to a node: bytes in, bytes out.

use std::collections::VecDeque;

use piccolo_resp::client::{Cause, ServerError};
use piccolo_schema::database::Database;
use piccolo_schema::features::FLAT_READS;
use piccolo_schema::framing;
use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;
use piccolo_schema::kv::{
    self, Answer, Entry, Item, Malformed, Op, PROTOCOL, Reason, Reply, Request, RequestBatch, Set,
    Value,
};
use piccolo_schema::limits::{
    FRAME_BYTES_MAX, HELLO_BYTES_MAX, KEY_BYTES_MAX, META_BYTES_MAX, VALUE_BYTES_MAX,
};

use crate::greeting::Greeting;

/// The maximum number of requests in flight. A node has the same limit per connection.
pub const UNANSWERED_MAX: usize = 4096;

/// The maximum bytes of requests in flight, unless a single request is longer. A node has the same
/// limit per connection.
pub const UNANSWERED_BYTES_MAX: usize = 16 << 20;

/// Bytes of an emptied buffer that stay allocated.
const RETAINED_BUFFER_BYTES: usize = 64 << 10;

/// What a node reports about itself in the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    /// Its name.
    pub node: String,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its maximum value length.
    pub value_bytes_max: usize,
}

/// An event decoded from the node's bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event<'a> {
    /// The node has accepted the connection. Comes once, before any answer.
    Welcome,
    /// The reply to the oldest unanswered request. With [`Greeting::pieces`] the value of a long
    /// entry is [`Value::Behind`], and its chunks follow.
    Answer {
        /// The id that [`Conversation::ask`] returned.
        id: u64,
        /// The result.
        answer: Answer<'a>,
    },
    /// A chunk of the value of the preceding entry.
    Piece {
        /// The id of its request.
        id: u64,
        /// The bytes, in order.
        bytes: &'a [u8],
        /// This is the last chunk.
        last: bool,
    },
}

/// Why a request cannot be sent on this connection, now or ever. Nothing was sent.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unasked {
    /// Backpressure: too many requests are in flight. Retry after a reply.
    #[error("{requests} requests of {bytes} bytes are already in flight")]
    Full {
        /// The number of requests in flight.
        requests: usize,
        /// Their size in bytes.
        bytes: usize,
    },
    /// The caller has not finished sending the previous request's value.
    #[error("{bytes} bytes of the previous value are still unsent")]
    Owing {
        /// The number of unsent bytes.
        bytes: u64,
    },
    /// An argument exceeds its size limit.
    #[error("{what} of {bytes} bytes; the limit is {max}")]
    TooLong {
        /// The argument.
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
}

/// A fatal connection error. Close the connection, and call [`Conversation::lost`].
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// The node refused the connection.
    #[error("refused: {detail}")]
    Refused {
        /// The machine-readable reason.
        reason: Reason,
        /// The human-readable explanation.
        detail: String,
    },
    /// The node sent bytes that are not a valid frame.
    #[error("the node sent {0}")]
    Malformed(#[from] Malformed),
    /// The node sent a valid frame that is not allowed at this point. Holds a description of it.
    #[error("the node sent {0}")]
    OutOfPlace(&'static str),
}

/// The sans-IO state of one connection to a node. It turns requests into bytes to send, and
/// received bytes into replies, in request order.
///
/// ```
/// use piccolo_client::{Conversation, Greeting};
/// use piccolo_schema::kv::{GetKind, Op};
///
/// let mut conversation = Conversation::new(Greeting::default());
/// let id = conversation.ask(b"key", Op::Get(GetKind::Whole)).unwrap();
/// // The preface, the hello and the request: write them to a socket, tell how many went.
/// let bytes = conversation.output().len();
/// conversation.sent(bytes);
/// assert_eq!(conversation.unanswered(), 1);
/// // What comes back goes into `conversation.received(bytes, |event| ...)`.
/// assert_eq!(id, 1);
/// ```
pub struct Conversation {
    delivers_values_in_chunks: bool,
    /// What the node has reported about itself; `None` until the handshake is complete.
    host: Option<Host>,
    cluster_name: Option<String>,
    /// The queued requests that are not yet encoded into `outbox`.
    batch: RequestBatch,
    /// The encoded handshake and requests, of which the first `outbox_sent_bytes` are sent.
    outbox: Vec<u8>,
    /// Bytes of the outbox that are sent.
    outbox_sent_bytes: usize,
    /// The total number of bytes sent on the connection.
    total_sent_bytes: u64,
    /// The unsent bytes of a value that the caller sends itself.
    value_bytes_unsent: u64,
    /// Received bytes that do not yet make a whole frame, with the long value that may follow it.
    inbox: Vec<u8>,
    in_flight: VecDeque<InFlightRequest>,
    in_flight_bytes: usize,
    last_request_id: u64,
    /// The request id and the missing bytes of the value that is being received in chunks.
    chunked_reply_id_and_bytes_left: Option<(u64, usize)>,
    /// The node has sent a refusal, and executes nothing more.
    was_refused: bool,
}

/// Omits the buffers, because the handshake in the outbox holds the password.
impl std::fmt::Debug for Conversation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Conversation")
            .field("host", &self.host)
            .field("in_flight", &self.in_flight)
            .field("refused", &self.was_refused)
            .finish_non_exhaustive()
    }
}

/// A request that is queued or sent, and has no reply yet.
#[derive(Clone, Copy, Debug)]
struct InFlightRequest {
    id: u64,
    /// What the request counts toward the limit on bytes in flight.
    bytes: usize,
    /// A lower bound of the request's offset in the connection's output.
    output_offset_min: u64,
}

impl Conversation {
    /// Starts with the handshake in the output. Requests may be queued at once.
    pub fn new(greeting: Greeting) -> Self {
        Self::for_user(b"", greeting)
    }

    /// As [`Self::new`], and logs in as an ACL user; empty for the default user.
    pub fn for_user(user: &[u8], greeting: Greeting) -> Self {
        let delivers_values_in_chunks = greeting.pieces;
        let outbox = greeting.hello(user, FLAT_READS);
        Self {
            delivers_values_in_chunks,
            host: None,
            cluster_name: None,
            batch: RequestBatch::default(),
            outbox,
            outbox_sent_bytes: 0,
            total_sent_bytes: 0,
            value_bytes_unsent: 0,
            inbox: Vec::new(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            last_request_id: 0,
            chunked_reply_id_and_bytes_left: None,
            was_refused: false,
        }
    }

    /// What the node has reported about itself, once the handshake is complete.
    pub fn host(&self) -> Option<&Host> {
        self.host.as_ref()
    }

    /// The node's cluster, once the handshake is complete.
    #[doc(hidden)]
    pub fn identity(&self) -> Option<Identity> {
        let cluster = self.host.as_ref()?.cluster;
        Some(Identity::Node { cluster, cluster_name: self.cluster_name.clone() })
    }

    /// Selects the database of later requests. Always returns true.
    pub fn select(&mut self, database: Database) -> bool {
        self.batch.select(database);
        true
    }

    /// Requests that wait for their answers.
    pub fn unanswered(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether a request of about `bytes` (key and value) may be queued now. Never while a value is
    /// partly sent; otherwise always if no request is in flight.
    pub fn has_room(&self, bytes: usize) -> bool {
        let few = self.in_flight.len() < UNANSWERED_MAX;
        let small = self.in_flight_bytes + bytes <= UNANSWERED_BYTES_MAX;
        self.value_bytes_unsent == 0 && (self.in_flight.is_empty() || (few && small))
    }

    /// Queues a request and returns its id, which the reply echoes. Ids count up from 1.
    ///
    /// With [`Value::Behind`] the caller sends the value itself, directly after the next
    /// [`Self::output`] and before any further request, and reports it with [`Self::value_sent`].
    ///
    /// # Errors
    ///
    /// The request was not queued; the error says why.
    #[expect(clippy::inline_always, reason = "moving the request costs more than encoding it")]
    #[inline(always)]
    pub fn ask(&mut self, key: &[u8], op: Op<'_>) -> Result<u64, Unasked> {
        let bytes = key.len() + self.check_sizes(key, &op)?;
        if self.value_bytes_unsent > 0 {
            return Err(Unasked::Owing { bytes: self.value_bytes_unsent });
        }
        if !self.has_room(bytes) {
            let (requests, bytes) = (self.in_flight.len(), self.in_flight_bytes);
            return Err(Unasked::Full { requests, bytes });
        }
        let id = self.last_request_id + 1;
        let request = Request { id, key, op };
        let output_offset_min =
            self.total_sent_bytes + (self.outbox.len() - self.outbox_sent_bytes) as u64;
        self.batch.push(&request, &mut self.outbox);
        if let Op::Set(Set { value: Value::Behind(bytes), .. }) = op {
            self.value_bytes_unsent = u64::from(bytes);
        }
        self.last_request_id = id;
        self.in_flight_bytes += bytes;
        self.in_flight.push_back(InFlightRequest { id, bytes, output_offset_min });
        Ok(id)
    }

    /// Checks the size limits of a request, and returns its payload size without the key.
    #[inline]
    fn check_sizes(&self, key: &[u8], op: &Op<'_>) -> Result<usize, Unasked> {
        let value_max = self.host.as_ref().map_or(VALUE_BYTES_MAX, |host| host.value_bytes_max);
        check_length("a key", key.len(), KEY_BYTES_MAX)?;
        match op {
            Op::Set(set) => {
                check_length("metadata", set.meta.len(), META_BYTES_MAX)?;
                check_length("a value", set.value.bytes(), value_max)?;
                Ok(set.value.bytes() + set.meta.len())
            }
            Op::Append(value) => {
                check_length("a value", value.len(), value_max)?;
                Ok(value.len())
            }
            Op::Scan(scan) => {
                check_length("a prefix", scan.prefix.len(), KEY_BYTES_MAX)?;
                check_length("a pattern", scan.pattern.len(), KEY_BYTES_MAX)?;
                Ok(scan.prefix.len() + scan.pattern.len())
            }
            _ => Ok(0),
        }
    }

    /// The bytes to send now. The requests queued since the last call become one frame, so queue
    /// all available requests first.
    pub fn output(&mut self) -> &[u8] {
        self.batch.write(&mut self.outbox);
        &self.outbox[self.outbox_sent_bytes..]
    }

    /// Reports that `bytes` bytes of the output were sent. Panics if that is more than was queued.
    pub fn sent(&mut self, bytes: usize) {
        self.outbox_sent_bytes += bytes;
        self.total_sent_bytes += bytes as u64;
        assert!(self.outbox_sent_bytes <= self.outbox.len(), "more bytes sent than were queued");
        if self.outbox_sent_bytes == self.outbox.len() {
            self.outbox_sent_bytes = 0;
            self.outbox.clear();
            self.outbox.shrink_to(RETAINED_BUFFER_BYTES);
        }
    }

    /// Bytes of a value that the caller has to send itself, once the output is sent.
    pub fn value_owing(&self) -> u64 {
        self.value_bytes_unsent
    }

    /// Reports that `bytes` bytes of that value were sent. Panics if that is more than was left.
    pub fn value_sent(&mut self, bytes: u64) {
        assert!(bytes <= self.value_bytes_unsent, "more bytes sent than were announced");
        self.value_bytes_unsent -= bytes;
        self.total_sent_bytes += bytes;
    }

    /// Consumes received bytes, and passes each completed event to `take`, in order.
    ///
    /// # Errors
    ///
    /// The connection cannot be used any more.
    pub fn received(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(Event<'_>),
    ) -> Result<(), Broken> {
        // Only the bytes that complete a partial frame need to be copied.
        let partial_frame_bytes = framing::frame_bytes(&self.inbox).ok().flatten().unwrap_or(0);
        let (end, rest) =
            bytes.split_at(partial_frame_bytes.saturating_sub(self.inbox.len()).min(bytes.len()));
        [end, rest]
            .into_iter()
            .filter(|part| !part.is_empty())
            .try_for_each(|part| self.decode_or_buffer_bytes(part, &mut take))
    }

    /// Passes the events that `bytes` complete to `take`, and keeps the rest in the inbox.
    fn decode_or_buffer_bytes(
        &mut self,
        mut bytes: &[u8],
        take: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Broken> {
        if self.inbox.is_empty() {
            // Most frames arrive whole, and are decoded in place.
            let used = self.decode_frames(bytes, take)?;
            bytes = &bytes[used..];
            self.inbox.extend_from_slice(bytes);
            return Ok(());
        }
        self.inbox.extend_from_slice(bytes);
        let mut inbox = std::mem::take(&mut self.inbox);
        let used = self.decode_frames(&inbox, take)?;
        inbox.drain(..used);
        if inbox.is_empty() {
            inbox.shrink_to(RETAINED_BUFFER_BYTES);
        }
        self.inbox = inbox;
        Ok(())
    }

    /// After the connection has failed: the unanswered requests, each with whether the node may
    /// have executed it. It has not if no byte of the request was sent, or if the node closed with
    /// a refusal, before which it answers everything that it accepted.
    pub fn lost(&self) -> impl Iterator<Item = (u64, bool)> + '_ {
        let executed = |in_flight: &InFlightRequest| {
            !self.was_refused && self.total_sent_bytes > in_flight.output_offset_min
        };
        self.in_flight.iter().map(move |in_flight| (in_flight.id, executed(in_flight)))
    }

    /// Decodes the complete frames at the start of `buffer`, and returns their length.
    fn decode_frames(
        &mut self,
        buffer: &[u8],
        take: &mut impl FnMut(Event<'_>),
    ) -> Result<usize, Broken> {
        let mut at = 0;
        loop {
            let rest = &buffer[at..];
            if let Some((id, missing)) = self.chunked_reply_id_and_bytes_left {
                let chunk = &rest[..missing.min(rest.len())];
                let last = chunk.len() == missing;
                if !chunk.is_empty() {
                    take(Event::Piece { id, bytes: chunk, last });
                }
                self.chunked_reply_id_and_bytes_left =
                    (!last).then_some((id, missing - chunk.len()));
                at += chunk.len();
                if !last {
                    return Ok(at);
                }
                continue;
            }
            if self.host.is_none() && rest.first() == Some(&b'-') {
                let refusal = parse_resp_refusal(rest);
                self.was_refused |= refusal.is_some();
                return refusal.map_or(Ok(at), Err);
            }
            let max = if self.host.is_some() { FRAME_BYTES_MAX } else { HELLO_BYTES_MAX };
            let Some(extent) = kv::extent(rest, max)? else { return Ok(at) };
            let (frame, after_frame) = rest.split_at(extent.frame);
            if extent.behind == 0 || self.delivers_values_in_chunks {
                self.read_frame(frame, None, take)?;
                at += extent.frame;
            } else if let Some(value) = after_frame.get(..extent.behind) {
                self.read_frame(frame, Some(value), take)?;
                at += extent.frame + extent.behind;
            } else {
                return Ok(at);
            }
        }
    }

    /// Decodes one frame and handles its messages, up to the first error. `value` is the long value
    /// that follows the frame, unless it is delivered in chunks.
    fn read_frame(
        &mut self,
        frame: &[u8],
        value: Option<&[u8]>,
        take: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Broken> {
        if self.host.is_none() {
            self.cluster_name = kv::read_welcome_cluster_name(frame)?;
        }
        let mut result = Ok(());
        kv::read(frame, |item| {
            if result.is_ok() {
                result = self.handle_message(item, value, take);
            }
        })?;
        result
    }

    /// Handles one message of the node: a welcome records its limits and features, and a reply is
    /// passed to `take`. A refusal, or a message out of place, is an error.
    fn handle_message(
        &mut self,
        item: Item<'_>,
        value: Option<&[u8]>,
        take: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Broken> {
        match item {
            Item::Refuse(refusal) => {
                let (reason, detail) = (refusal.reason, refusal.detail.to_owned());
                self.was_refused = true;
                Err(Broken::Refused { reason, detail })
            }
            Item::Welcome(welcome) if self.host.is_none() => {
                if !(PROTOCOL.0..=PROTOCOL.1).contains(&welcome.protocol) {
                    return Err(Broken::OutOfPlace("an unsupported protocol version"));
                }
                self.host = Some(Host {
                    node: welcome.node.to_owned(),
                    cluster: welcome.cluster,
                    value_bytes_max: (welcome.value_bytes_max as usize).min(VALUE_BYTES_MAX),
                });
                if welcome.features & FLAT_READS != 0 {
                    self.batch.allow_flat();
                }
                take(Event::Welcome);
                Ok(())
            }
            Item::Reply(reply) if self.host.is_some() => self.handle_reply(reply, value, take),
            Item::Welcome(_) => Err(Broken::OutOfPlace("a second welcome")),
            Item::Reply(_) => Err(Broken::OutOfPlace("a reply before its welcome")),
            Item::Hello(_) | Item::Request(_) => {
                Err(Broken::OutOfPlace("a message that only clients send"))
            }
        }
    }

    /// Completes the oldest request, and passes its answer to `take`; fails if the ids differ. An
    /// entry gets `value` as its long value, or else chunked delivery of that value starts.
    fn handle_reply(
        &mut self,
        reply: Reply<'_>,
        value: Option<&[u8]>,
        take: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Broken> {
        let id = reply.id;
        match self.in_flight.pop_front() {
            Some(in_flight) if in_flight.id == id => self.in_flight_bytes -= in_flight.bytes,
            Some(in_flight) => {
                self.in_flight.push_front(in_flight);
                return Err(Broken::OutOfPlace("a reply out of order"));
            }
            None => return Err(Broken::OutOfPlace("a reply without a request")),
        }
        let Answer::Entry(entry) = &reply.answer else {
            take(Event::Answer { id, answer: reply.answer });
            return Ok(());
        };
        let value = match (entry.value, value) {
            (Some(Value::Here(value)), _) | (Some(_), Some(value)) => Some(Value::Here(value)),
            (Some(Value::Behind(bytes)), None) => {
                self.chunked_reply_id_and_bytes_left = Some((id, bytes as usize));
                Some(Value::Behind(bytes))
            }
            (None, _) => None,
        };
        take(Event::Answer { id, answer: Answer::Entry(Entry { value, ..*entry }) });
        Ok(())
    }
}

/// Parses the RESP error with which a node refuses a connection before it knows the client's
/// protocol. `None` while the line is incomplete.
pub(crate) fn parse_resp_refusal(text: &[u8]) -> Option<Broken> {
    let end = text.iter().position(|byte| *byte == b'\r' || *byte == b'\n');
    if end.is_none() && text.len() < HELLO_BYTES_MAX {
        return None;
    }
    let line = &text[1..end.unwrap_or(text.len()).max(1)];
    let detail = String::from_utf8_lossy(line.strip_prefix(b"ERR ").unwrap_or(line));
    let reason = match ServerError::of(line) {
        ServerError::Generic(Cause::Leaving) => Reason::Leaving,
        ServerError::Generic(Cause::TooManyClients) => Reason::Busy,
        _ => Reason::Malformed,
    };
    Some(Broken::Refused { reason, detail: detail.into_owned() })
}

fn check_length(what: &'static str, bytes: usize, max: usize) -> Result<(), Unasked> {
    if bytes > max { Err(Unasked::TooLong { what, bytes, max }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::kv::{Condition, Expiry, GetKind, Refusal, Welcome};

    use super::*;
    use proptest::prelude::*;

    fn welcome() -> Vec<u8> {
        let mut buffer = Vec::new();
        let cluster = ClusterId(5);
        let welcome =
            Welcome { protocol: 1, features: 0, cluster, node: "a", value_bytes_max: 1 << 20 };
        kv::write_welcome(&welcome, &mut buffer);
        buffer
    }

    fn entry(id: u64, value: &[u8]) -> Reply<'_> {
        let value_bytes = value.len() as u32;
        let value = Some(Value::Here(value));
        let entry = Entry { version: 1, expires_at_ms: 0, meta: b"", value_bytes, value };
        Reply { id, answer: Answer::Entry(entry) }
    }

    fn opened(pieces: bool) -> Conversation {
        let mut conversation = Conversation::new(Greeting { pieces, ..Greeting::default() });
        let mut events = 0;
        conversation.received(&welcome(), |_| events += 1).unwrap();
        assert_eq!(events, 1);
        conversation
    }

    proptest! {
        /// Holds for any split of the bytes, with whole values and with chunks.
        #[test]
        fn answers_come_in_order_however_the_stream_is_cut(
            lengths in prop::collection::vec(prop_oneof![0..50_usize, 65_000..70_000_usize], 1..12),
            cuts in prop::collection::vec(1..40_000_usize, 1..30), pieces: bool,
        ) {
            let mut conversation = opened(pieces);
            let mut buffer = Vec::new();
            let value = vec![b'v'; 70_000];
            for length in &lengths {
                let id = conversation.ask(b"k", Op::Get(GetKind::Whole)).unwrap();
                kv::write_reply(&entry(id, &value[..*length]), &mut buffer);
            }
            let mut got: Vec<(u64, usize)> = Vec::new();
            let (mut rest, mut cuts) = (&buffer[..], cuts.iter().cycle());
            while !rest.is_empty() {
                let (now, later) = rest.split_at((*cuts.next().unwrap()).min(rest.len()));
                rest = later;
                conversation.received(now, |event| match event {
                    Event::Answer { id, answer: Answer::Entry(entry) } => {
                        got.push((id, match entry.value {
                            Some(Value::Here(bytes)) => bytes.len(),
                            _ => 0,
                        }));
                    }
                    Event::Piece { id, bytes, .. } => {
                        assert!(pieces && got.last().unwrap().0 == id);
                        got.last_mut().unwrap().1 += bytes.len();
                    }
                    other => panic!("{other:?}"),
                }).unwrap();
            }
            let expected: Vec<_> = (1..).zip(lengths).collect();
            prop_assert_eq!(got, expected);
            prop_assert_eq!(conversation.unanswered(), 0);
        }

        #[test]
        fn any_bytes_break_it_at_most(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            drop(Conversation::new(Greeting::default()).received(&bytes, |_| ()));
            drop(opened(true).received(&bytes, |_| ()));
        }
    }

    #[test]
    fn requests_are_bounded_in_number_and_bytes() {
        let mut conversation = opened(false);
        for _ in 0..UNANSWERED_MAX {
            conversation.ask(b"k", Op::Increment(1)).unwrap();
        }
        let full = conversation.ask(b"k", Op::Increment(1)).unwrap_err();
        assert!(matches!(full, Unasked::Full { requests: UNANSWERED_MAX, .. }));
        let mut conversation = opened(false);
        let value = vec![0; (1 << 20) - 1];
        while conversation.has_room(value.len()) {
            conversation.ask(b"k", Op::Append(&value)).unwrap();
        }
        assert_eq!(conversation.unanswered(), 16);
        let long = vec![0; (1 << 20) + 1];
        let error = conversation.ask(b"k", Op::Append(&long)).unwrap_err();
        assert_eq!(error.to_string(), "a value of 1048577 bytes; the limit is 1048576");
    }

    #[test]
    fn an_unsent_request_is_known_not_to_be_executed() {
        let mut conversation = opened(false);
        conversation.ask(b"first", Op::Increment(1)).unwrap();
        let bytes = conversation.output().len();
        conversation.sent(bytes - 1);
        conversation.ask(b"second", Op::Increment(1)).unwrap();
        assert_eq!(conversation.lost().collect::<Vec<_>>(), [(1, true), (2, false)]);
        conversation.sent(1);
        assert_eq!(conversation.lost().collect::<Vec<_>>(), [(1, true), (2, false)]);
        assert!(!conversation.output().is_empty());
        conversation.sent(1);
        assert_eq!(conversation.lost().collect::<Vec<_>>(), [(1, true), (2, true)]);
    }

    #[test]
    fn a_request_unanswered_at_a_refusal_is_known_not_to_be_executed() {
        let mut conversation = opened(false);
        for key in [b"first", b"later"] {
            conversation.ask(key, Op::Increment(1)).unwrap();
        }
        let bytes = conversation.output().len();
        conversation.sent(bytes);
        let mut buffer = Vec::new();
        let answer = Answer::Written { version: 1, created: true };
        kv::write_reply(&Reply { id: 1, answer }, &mut buffer);
        kv::write_refusal(&Refusal { reason: Reason::Leaving, detail: "bye" }, &mut buffer);
        assert!(matches!(conversation.received(&buffer, |_| ()), Err(Broken::Refused { .. })));
        assert_eq!(conversation.lost().collect::<Vec<_>>(), [(2, false)]);
    }

    #[test]
    fn a_refusal_in_resp_instead_of_a_greeting_is_understood_however_it_is_cut() {
        for (line, wanted, text) in [
            ("-ERR this node is leaving\r\n", Reason::Leaving, "this node is leaving"),
            (
                "-ERR max number of clients reached\r\n",
                Reason::Busy,
                "max number of clients reached",
            ),
            ("-NOAUTH first\r\n", Reason::Malformed, "NOAUTH first"),
        ] {
            for cut in 0..line.len() - 1 {
                let mut conversation = Conversation::new(Greeting::default());
                let (head, rest) = line.as_bytes().split_at(cut);
                conversation.received(head, |_| ()).unwrap();
                let error = conversation.received(rest, |_| ()).unwrap_err();
                let Broken::Refused { reason, detail } = error else { panic!("{error}") };
                assert_eq!((reason, &*detail), (wanted, text), "cut at {cut}");
            }
        }
    }

    #[test]
    fn a_value_left_to_the_caller_blocks_later_requests() {
        let mut conversation = opened(false);
        let value = Value::Behind(100_000);
        let (condition, expiry) = (Condition::Always, Expiry::Never);
        let set = Op::Set(Set { value, condition, expiry, meta: b"" });
        conversation.ask(b"k", set).unwrap();
        assert_eq!(conversation.ask(b"k", Op::Topology), Err(Unasked::Owing { bytes: 100_000 }));
        let bytes = conversation.output().len();
        conversation.sent(bytes);
        conversation.value_sent(100_000);
        assert_eq!(conversation.ask(b"k", Op::Topology), Ok(2));
    }

    #[test]
    fn the_hello_names_the_user() {
        let mut conversation = Conversation::for_user(b"alice", Greeting::default());
        let hello = &conversation.output()[kv::PREFACE.len()..];
        assert_eq!(kv::read_hello_user(hello).unwrap(), b"alice");
    }

    #[test]
    fn the_debug_output_omits_the_password() {
        let greeting = Greeting { password: vec![231; 8], ..Greeting::default() };
        assert!(!format!("{:?}", Conversation::new(greeting)).contains("231"));
    }

    #[test]
    fn answers_out_of_place_break_the_conversation() {
        let mut buffer = Vec::new();
        kv::write_reply(&entry(1, b"v"), &mut buffer);
        let mut before_welcome = Conversation::new(Greeting::default());
        assert!(matches!(before_welcome.received(&buffer, |_| ()), Err(Broken::OutOfPlace(_))));
        assert!(matches!(opened(false).received(&buffer, |_| ()), Err(Broken::OutOfPlace(_))));
        let mut conversation = opened(false);
        conversation.ask(b"k", Op::Get(GetKind::Whole)).unwrap();
        conversation.received(&buffer, |_| ()).unwrap();
        assert!(matches!(conversation.received(&welcome(), |_| ()), Err(Broken::OutOfPlace(_))));
    }
}
