//! Piccolo's native protocol, through the client crate's sans-IO [`Conversation`].

use piccolo_client::kv::{self, Condition, Expiry, GetKind, Op, Reason, Set, Value};
use piccolo_client::{Broken, Conversation, Event, Greeting};
use piccolo_schema::identity::Identity;

use super::{Action, Answer, HandshakeSettings, Protocol, ProtocolError, Request};

/// The encoder and decoder of one Cap'n Proto connection. The requests of one event-loop turn share
/// a frame.
#[derive(Debug)]
pub(crate) struct NativeProtocol {
    /// Kept for reconnects.
    setup: HandshakeSettings,
    /// The client's protocol state machine, which buffers requests and decodes replies.
    conversation: Conversation,
    /// Kept apart from the requests, which may have to wait for the reply to it.
    hello: Vec<u8>,
    /// Why the last request could not be encoded, which makes the connection unusable.
    encode_error: Option<String>,
}

impl Protocol for NativeProtocol {
    fn new(setup: &HandshakeSettings) -> Self {
        let mut conversation = new_conversation(setup);
        let hello = conversation.output().to_vec();
        conversation.sent(hello.len());
        Self { setup: setup.clone(), conversation, hello, encode_error: None }
    }

    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.hello);
    }

    fn identity(&self) -> Option<Identity> {
        self.conversation.identity()
    }

    /// Buffers the request in the conversation. If that fails, the next `decode` returns the error.
    fn encode(&mut self, request: &Request<'_>, _out: &mut Vec<u8>) {
        let op = match request.action {
            Action::Get => Op::Get(GetKind::Whole),
            Action::Increment => Op::Increment(1),
            Action::Delete => Op::Delete(Condition::Always),
            Action::Set { value, ttl_seconds } => {
                let in_ms = Expiry::InMs(u64::from(ttl_seconds) * 1000);
                let expiry = if ttl_seconds == 0 { Expiry::Never } else { in_ms };
                let (value, condition) = (Value::Here(value), Condition::Always);
                Op::Set(Set { value, condition, expiry, meta: b"" })
            }
        };
        if let Err(error) = self.conversation.ask(request.key, op) {
            self.encode_error = Some(format!("{error}; lower -P or --value-size"));
        }
    }

    fn flush_requests(&mut self, out: &mut Vec<u8>) {
        let bytes = self.conversation.output();
        out.extend_from_slice(bytes);
        let count = bytes.len();
        self.conversation.sent(count);
    }

    fn reset(&mut self) {
        *self = Self { encode_error: self.encode_error.take(), ..Self::new(&self.setup) };
    }

    /// Consumes all of `input`: the conversation buffers an incomplete frame itself.
    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError> {
        if let Some(error) = self.encode_error.take() {
            return Err(ProtocolError::Malformed(error));
        }
        let done = self.conversation.received(input, |event| {
            if let Event::Answer { answer, .. } = event {
                sink(convert_native_answer(&answer));
            }
        });
        match done {
            Ok(()) => Ok(input.len()),
            Err(Broken::Refused { reason: Reason::Leaving, .. }) => {
                Err(ProtocolError::ShuttingDown)
            }
            Err(Broken::Refused { reason: Reason::Busy, detail }) => {
                Err(ProtocolError::TooManyConnections(detail))
            }
            Err(Broken::Refused { reason: Reason::NotServed, detail }) => {
                Err(ProtocolError::Unavailable(detail))
            }
            Err(Broken::Refused { detail, .. }) => Err(ProtocolError::HandshakeRejected(detail)),
            Err(other) => Err(ProtocolError::Malformed(other.to_string())),
        }
    }
}

/// A conversation whose output starts with the hello.
pub(crate) fn new_conversation(setup: &HandshakeSettings) -> Conversation {
    let password = setup.password.clone().unwrap_or_default().into_bytes();
    let greeting = Greeting { password, name: "loadgen".to_owned(), pieces: false };
    Conversation::for_user(setup.user.as_deref().unwrap_or_default().as_bytes(), greeting)
}

/// Converts an answer of the native protocol to loadgen's own. An entry without its value, or an
/// answer that no request of loadgen can get, becomes a refusal.
fn convert_native_answer<'a>(answer: &kv::Answer<'a>) -> Answer<'a> {
    match answer {
        kv::Answer::Entry(entry) => match entry.value {
            Some(Value::Here(value)) => Answer::Value(value),
            _ => Answer::Refused(b"an entry without its value"),
        },
        kv::Answer::Absent => Answer::Absent,
        kv::Answer::Written { .. } | kv::Answer::Number { .. } => Answer::Done,
        kv::Answer::Refused(refusal) => Answer::Refused(refusal.detail.as_bytes()),
        kv::Answer::Unknown(why) => Answer::Unknown(why.as_bytes()),
        kv::Answer::Unmet(_) | kv::Answer::Page { .. } | kv::Answer::Topology(_) => {
            Answer::Refused(b"a reply of the wrong type")
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_client::kv::{Entry, Item, PREFACE, Refusal, Reply, Welcome};
    use piccolo_schema::ids::ClusterId;

    use super::*;
    use proptest::prelude::*;

    fn welcome() -> Vec<u8> {
        let mut stream = Vec::new();
        let (cluster, node) = (ClusterId(5), "a");
        let welcome = Welcome { protocol: 1, features: 0, cluster, node, value_bytes_max: 1 << 20 };
        kv::write_welcome(&welcome, &mut stream);
        stream
    }

    /// A connection that has sent `count` gets, and the bytes that a node sends back.
    fn with_pending_gets(count: u64) -> (NativeProtocol, Vec<u8>) {
        let mut native = NativeProtocol::new(&HandshakeSettings::default());
        let mut stream = welcome();
        for id in 1..=count {
            native.encode(&Request { key: b"k", action: Action::Get }, &mut Vec::new());
            let long = vec![b'x'; 100_000];
            let answer = match id % 4 {
                0 => kv::Answer::Absent,
                1 => kv::Answer::Entry(entry(b"value")),
                2 => kv::Answer::Unknown("gone"),
                _ => kv::Answer::Entry(entry(&long)),
            };
            kv::write_reply(&Reply { id, answer }, &mut stream);
        }
        native.flush_requests(&mut Vec::new());
        (native, stream)
    }

    fn entry(value: &[u8]) -> Entry<'_> {
        let value_bytes = value.len() as u32;
        let value = Some(Value::Here(value));
        Entry { version: 1, expires_at_ms: 0, meta: b"", value_bytes, value }
    }

    fn answers(native: &mut NativeProtocol, chunks: &[&[u8]]) -> Vec<String> {
        let mut found = Vec::new();
        for chunk in chunks {
            let consumed = native.decode(chunk, &mut |answer| found.push(format!("{answer:?}")));
            assert_eq!(consumed, Ok(chunk.len()));
        }
        found
    }

    #[test]
    fn requests_of_one_turn_share_a_frame_after_the_handshake() {
        let mut native = NativeProtocol::new(&HandshakeSettings::default());
        let mut out = Vec::new();
        native.write_handshake(&mut out);
        let hello_bytes = out.len();
        native.encode(
            &Request { key: b"a", action: Action::Set { value: b"v", ttl_seconds: 9 } },
            &mut out,
        );
        native.encode(&Request { key: b"a", action: Action::Get }, &mut out);
        assert_eq!(out.len(), hello_bytes);
        native.flush_requests(&mut out);
        let mut rest = out.strip_prefix(&PREFACE[..]).unwrap();
        let mut frames = Vec::new();
        while let Some(extent) = kv::extent(rest, 1 << 16).unwrap() {
            let mut items = Vec::new();
            kv::read(&rest[..extent.frame], |item| items.push(matches!(item, Item::Request(_))))
                .unwrap();
            frames.push(items);
            rest = &rest[extent.frame..];
        }
        assert_eq!(frames, [vec![false], vec![true, true]]);
        native.reset();
        out.clear();
        native.write_handshake(&mut out);
        assert!(out.starts_with(&PREFACE), "a new connection is greeted again");
    }

    #[test]
    fn a_leaving_node_is_distinguished_from_a_refusing_node() {
        for (reason, fault) in [
            (Reason::Leaving, ProtocolError::ShuttingDown),
            (Reason::NotServed, ProtocolError::Unavailable("no".to_owned())),
            (Reason::Unauthorised, ProtocolError::HandshakeRejected("no".to_owned())),
        ] {
            let mut stream = Vec::new();
            kv::write_refusal(&Refusal { reason, detail: "no" }, &mut stream);
            let (mut native, _) = with_pending_gets(0);
            assert_eq!(native.decode(&stream, &mut |_| ()), Err(fault));
        }
    }

    #[test]
    fn a_leaving_or_full_node_is_not_a_permanent_error() {
        for line in ["-ERR this node is leaving\r\n", "-ERR max number of clients reached\r\n"] {
            let mut native = NativeProtocol::new(&HandshakeSettings::default());
            let fault = native.decode(line.as_bytes(), &mut |_| ()).unwrap_err();
            assert!(!fault.is_permanent(), "{fault}");
        }
        let mut native = NativeProtocol::new(&HandshakeSettings::default());
        let fault = native.decode(b"-ERR unknown command\r\n", &mut |_| ()).unwrap_err();
        assert!(fault.is_permanent(), "{fault}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn any_chunking_gives_the_same_replies(
            cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..40),
        ) {
            let (mut native, stream) = with_pending_gets(8);
            let whole = answers(&mut native, &[&stream]);
            prop_assert_eq!(whole.len(), 8);
            let mut cuts: Vec<usize> = cuts.iter().map(|at| at.index(stream.len())).collect();
            cuts.extend([0, stream.len()]);
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|two| &stream[two[0]..two[1]]).collect();
            prop_assert_eq!(answers(&mut with_pending_gets(8).0, &chunks), whole);
        }
    }
}
