//! Piccolo's side of the comparison: one slot, or a shard with a client.

use piccolo_command::{self as command, Executor, docs};
use piccolo_core::shard::{ConnectionId, Control, ListenerKind, Shard, ShardConfig};
use piccolo_resp::{Args, Limits, Parsed, Parser, Reply};
use piccolo_schema::ids::{ClusterId, NodeId, Version};
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::keyspace::Keyspace;
use piccolo_store::{KeyHasher, Tables};

use crate::redis::encoded;

/// Enough turns for a shard to look up its own subscribers and deliver to them.
const TURNS_PER_DELIVERY: usize = 8;
/// Enough turns for a script that visits every slot several times.
const TURNS_PER_REPLY_MAX: usize = 10_000;

/// One Piccolo slot.
pub(crate) struct Slot {
    pub(crate) table: Tables,
    pub(crate) now: UnixMillis,
    pub(crate) version: Version,
    pub(crate) resp3: bool,
}

impl Slot {
    pub(crate) fn send(&mut self, words: &[Vec<u8>]) -> Vec<u8> {
        let (bytes, mut spans) = (encoded(words), Vec::new());
        let parsed = Parser::new(Limits::default()).next(&bytes, 0, &mut spans);
        assert_eq!(parsed, Ok(Parsed::Command { end: bytes.len(), arguments: words.len() }));
        let args = Args::new(&bytes, &spans);
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, self.resp3);
        match command::resolve(&args).map(|command| command.executor) {
            Ok(
                Executor::Slot(handler) | Executor::Across(handler) | Executor::Split(handler, _),
            ) => {
                self.execute(handler, &args, &mut reply);
            }
            Ok(Executor::Sweep(command::Sweep::Keys)) => {
                let handler = internal(b"slot.keys");
                self.execute(handler, &args, &mut reply);
            }
            Ok(Executor::Session(command::SessionCommand::Command) | Executor::Container(_)) => {
                docs::command(&args, &mut reply);
            }
            Ok(place) => panic!("{place:?} is not of one slot"),
            Err(error) => reply.error(&error.to_string()),
        }
        out
    }

    fn execute(&mut self, handler: command::Handler, args: &Args<'_>, reply: &mut Reply<'_>) {
        self.version = self.version.next();
        let hasher = KeyHasher::new(ClusterId(7));
        let mut keyspace = Keyspace::new(&mut self.table, hasher, self.now, self.version, None)
            .with_value_bytes_max(512 << 20);
        handler(args, &mut keyspace, reply);
    }
}

fn internal(name: &[u8]) -> command::Handler {
    match command::find_internal(name).map(|command| command.executor) {
        Some(Executor::Slot(handler)) => handler,
        other => panic!("{other:?} is not of one slot"),
    }
}

/// A Piccolo shard that leads every slot, with one client.
pub(crate) struct Node {
    shard: Shard,
    client: ConnectionId,
}

impl Node {
    pub(crate) fn start(wall: UnixMillis) -> Self {
        let mut shard =
            Shard::new(&ShardConfig::single_shard(NodeId(1)), Now { moment: Moment(1), wall });
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        Self { shard, client }
    }

    /// Connects a further client.
    pub(crate) fn connect(&mut self) -> ConnectionId {
        self.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client)
    }

    pub(crate) fn send(&mut self, words: &[Vec<u8>]) -> Vec<u8> {
        self.send_from(self.client, words)
    }

    pub(crate) fn send_from(&mut self, client: ConnectionId, words: &[Vec<u8>]) -> Vec<u8> {
        self.shard.received(client, &encoded(words));
        for _ in 0..TURNS_PER_REPLY_MAX {
            if !self.shard.output(client).is_empty() {
                break;
            }
            self.shard.turn();
        }
        self.take_output(client)
    }

    /// The messages that a subscriber has got since the last call.
    pub(crate) fn messages(&mut self, subscriber: ConnectionId) -> Vec<u8> {
        for _ in 0..TURNS_PER_DELIVERY {
            self.shard.turn();
        }
        self.take_output(subscriber)
    }

    fn take_output(&mut self, client: ConnectionId) -> Vec<u8> {
        let output = self.shard.output(client).to_vec();
        self.shard.sent(client, output.len());
        output
    }
}
