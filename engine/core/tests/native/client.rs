//! A test client that speaks the native protocol to one shard and renders replies as text.

use piccolo_core::shard::{ConnectionId, Control, ListenerKind, Shard, ShardConfig};
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::kv::{
    self, Answer, Condition, Entry, Expiry, Extent, GetKind, Hello, Item, Node, Op, PREFACE,
    PROTOCOL, Reply, Request, Set, Topology, Value,
};
use piccolo_schema::limits::FRAME_BYTES_MAX;
use piccolo_schema::time::{Moment, Now, UnixMillis};

pub(crate) const WALL: u64 = 1_700_000_000_000;

pub(crate) struct Client {
    pub(crate) shard: Shard,
    pub(crate) connection_id: ConnectionId,
    last_id: u64,
    pub(crate) closed: bool,
}

/// A client that has completed the handshake with a new node.
pub(crate) fn client() -> Client {
    let mut client = client_before_hello(None, Limits::default());
    assert!(client.send_hello(b"").starts_with("welcome"));
    client
}

pub(crate) fn client_before_hello(password: Option<&str>, limits: Limits) -> Client {
    let now = Now { moment: Moment(1), wall: UnixMillis(WALL) };
    let password = password.map(Into::into);
    let config = ShardConfig { password, limits, ..ShardConfig::single_shard(NodeId(1 << 96)) };
    let mut shard = Shard::new(&config, now);
    shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    let connection_id = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
    Client { shard, connection_id, last_id: 0, closed: false }
}

impl Client {
    /// Sends bytes, and returns the bytes received within 300 turns.
    pub(crate) fn exchange(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.shard.received(self.connection_id, bytes);
        let mut received = Vec::new();
        for _ in 0..300 {
            self.shard.turn();
            let output = self.shard.output(self.connection_id).to_vec();
            received.extend_from_slice(&output);
            self.closed |= self.shard.sent(self.connection_id, output.len());
        }
        received
    }

    pub(crate) fn send_hello(&mut self, password: &[u8]) -> String {
        let mut bytes = PREFACE.to_vec();
        let hello = Hello { protocol: PROTOCOL, features: 0, password, name: "test" };
        kv::write_hello(&hello, &mut bytes);
        self.replies(&bytes)
    }

    /// Sends `bytes`, and returns the replies as text.
    pub(crate) fn replies(&mut self, bytes: &[u8]) -> String {
        let received = self.exchange(bytes);
        let mut replies = Vec::new();
        for_each_item(&received, |item, _| {
            replies.push(match item {
                Item::Welcome(welcome) => format!("welcome by {}; ", welcome.node),
                Item::Refuse(refusal) => format!("{:?}: {}; ", refusal.reason, refusal.detail),
                Item::Reply(reply) => format!("{}; ", text(reply)),
                other => panic!("{other:?}"),
            });
        });
        replies.concat()
    }

    pub(crate) fn request(&mut self, key: &str, op: Op<'_>) -> String {
        self.last_id += 1;
        let mut bytes = Vec::new();
        let request = Request { id: self.last_id, key: key.as_bytes(), op };
        kv::write_request(&request, &mut bytes);
        let replies = self.replies(&bytes);
        let id = format!("{} ", self.last_id);
        replies.strip_prefix(&id).and_then(|s| s.strip_suffix("; ")).unwrap().to_owned()
    }

    pub(crate) fn set(
        &mut self,
        key: &str,
        value: &[u8],
        condition: Condition,
        expiry: Expiry,
    ) -> String {
        let value = Value::Here(value);
        self.request(key, Op::Set(Set { value, condition, expiry, meta: b"text/plain" }))
    }

    pub(crate) fn put(&mut self, key: &str, value: &[u8]) -> String {
        self.set(key, value, Condition::Always, Expiry::Never)
    }

    pub(crate) fn get(&mut self, key: &str) -> String {
        self.request(key, Op::Get(GetKind::Whole))
    }
}

/// Renders a reply's id and answer. Long values, and values after the frame, appear as their
/// length.
pub(crate) fn text(reply: Reply<'_>) -> String {
    let Reply { id, answer } = reply;
    match answer {
        Answer::Entry(Entry { version, expires_at_ms, meta, value_bytes, value }) => {
            let meta = String::from_utf8_lossy(meta);
            let value = match value {
                Some(Value::Here(value)) if value.len() < 100 => {
                    format!("'{}'", String::from_utf8_lossy(value))
                }
                Some(Value::Here(value)) => format!("{} bytes", value.len()),
                Some(Value::Behind(bytes)) => format!("{bytes} bytes behind"),
                None => "head".to_owned(),
            };
            let ttl_ms = if expires_at_ms == 0 { 0 } else { expires_at_ms - WALL };
            format!("{id} entry v{version} ends {ttl_ms} {meta} {value_bytes} {value}")
        }
        Answer::Written { version, created } => format!("{id} written v{version} new {created}"),
        Answer::Number { value, version } => format!("{id} number {value} v{version}"),
        Answer::Unmet(version) => format!("{id} unmet v{version}"),
        Answer::Page { cursor, mut keys } => {
            keys.sort_unstable();
            let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
            format!("{id} page {cursor} {}", keys.join(" "))
        }
        Answer::Refused(refusal) => format!("{id} {:?}: {}", refusal.reason, refusal.detail),
        Answer::Topology(Topology { nodes, .. }) if nodes.is_empty() => {
            format!("{id} topology: nobody")
        }
        Answer::Topology(Topology { nodes, leaders }) => {
            let node =
                |node: &Node| format!("{} {} {} {}", node.name, node.client, node.state, node.zone);
            let nodes: Vec<_> = nodes.iter().map(node).collect();
            let leaders =
                leaders.iter().map(|r| format!("{} to {} at {}", r.first, r.last, r.node));
            let leaders: Vec<_> = leaders.collect();
            format!("{id} topology: {}; {}", nodes.join(", "), leaders.join(", "))
        }
        other => format!("{id} {other:?}"),
    }
}

/// Decodes a byte stream, and calls `visit` with each item and the raw bytes after its frame.
pub(crate) fn for_each_item(mut input: &[u8], mut visit: impl FnMut(Item<'_>, &[u8])) {
    while !input.is_empty() {
        let Extent { frame, behind } = kv::extent(input, FRAME_BYTES_MAX).unwrap().unwrap();
        let (head, rest) = input.split_at(frame);
        let (raw, rest) = rest.split_at(behind);
        kv::read(head, |item| visit(item, raw)).unwrap();
        input = rest;
    }
}

/// The version in a rendered reply.
pub(crate) fn version(reply: &str) -> u64 {
    let word = reply.split(' ').find(|word| word.starts_with('v') && word.len() > 1).unwrap();
    word[1..].parse().unwrap()
}
