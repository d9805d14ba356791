//! A node of two shards with one client each. The key `k1` is in the first shard, `k` in the
//! second.

use std::time::Duration;

use piccolo_schema::time::{Moment, Now, UnixMillis};

use crate::shard::Shard;
use crate::shard::testing::{connect, exchange, pair};
use crate::shard::transport::ConnectionId;

pub(super) struct Node {
    pub(super) shards: [Shard; 2],
    clients: [ConnectionId; 2],
    now: Now,
}

impl Node {
    pub(super) fn new() -> Self {
        let now = Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) };
        let mut shards = pair(now);
        let clients = shards.each_mut().map(connect);
        Self { shards, clients, now }
    }

    pub(super) fn call(&mut self, client: usize, line: &str) -> String {
        let connection_id = self.clients[client];
        self.shards[client].received(connection_id, format!("{line}\r\n").as_bytes());
        while self.shards[client].output(connection_id).is_empty() {
            exchange(&mut self.shards);
        }
        let reply = String::from_utf8_lossy(self.shards[client].output(connection_id)).into_owned();
        self.shards[client].sent(connection_id, reply.len());
        reply
    }

    /// Runs semicolon-separated commands on the second client. `SLEEP` advances the clock by a
    /// second.
    pub(super) fn run(&mut self, lines: &str) {
        for line in lines.split("; ").filter(|line| !line.is_empty()) {
            if line == "SLEEP" {
                self.now.moment = self.now.moment + Duration::from_secs(1);
                self.now.wall.0 += 1000;
                self.shards.iter_mut().for_each(|shard| shard.set_now(self.now));
            } else {
                let reply = self.call(1, line);
                assert!(!reply.starts_with('-'), "{line}: {reply}");
            }
        }
    }
}
