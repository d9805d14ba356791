//! A shard that runs all commands in one slot, without replicas or faults. Other tests compare its
//! replies with those of Redis.

use piccolo_core::shard::{ConnectionId, Control, ListenerKind, Shard, ShardConfig};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::{Moment, Now};

use crate::cluster::wall;
use crate::reply::{self, Value};

const TURNS_MAX: usize = 100;

pub(super) struct Reference {
    shard: Shard,
    /// For RESP2 and RESP3.
    clients: [ConnectionId; 2],
}

impl Reference {
    pub(super) fn new() -> Self {
        let now = Now { moment: Moment(1), wall: wall(Moment(1), 0) };
        let mut shard = Shard::new(&ShardConfig::single_shard(NodeId(1)), now);
        shard.control(Control::Enter { cluster: ClusterId(1), create: true });
        let clients = [1, 2]
            .map(|port| shard.accept_client(([127, 0, 0, 1], port).into(), ListenerKind::Client));
        let mut reference = Self { shard, clients };
        for (command, is_resp3) in [("SELECT 16", false), ("SELECT 16", true), ("HELLO 3", true)] {
            reference.call(command, is_resp3);
        }
        reference
    }

    pub(super) fn call(&mut self, command: &str, is_resp3: bool) -> Value {
        let client = self.clients[usize::from(is_resp3)];
        self.shard.received(client, &reply::line(command));
        let found = (0..TURNS_MAX).find_map(|_| {
            self.shard.turn();
            reply::read(self.shard.output(client))
        });
        let (reply, length) = found.unwrap_or_else(|| panic!("no reply to {command}"));
        self.shard.sent(client, length);
        reply
    }
}
