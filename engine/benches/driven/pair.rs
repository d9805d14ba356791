//! A node of two shards without sockets, for commands that need a task.

use std::sync::Arc;

use piccolo_core::shard::{
    ConnectionId, Control, ListenerKind, Shard, ShardConfig, SharedCounters,
};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Now;

/// The first shard has the only client, and reaches half of the slots through its sibling.
#[derive(Debug)]
pub(crate) struct BenchPair {
    shards: [Shard; 2],
    client: ConnectionId,
}

impl BenchPair {
    pub(crate) fn new() -> Self {
        let shared: Arc<[SharedCounters]> = [(); 2].map(|()| SharedCounters::default()).into();
        let mut shards = [0, 1].map(|index| {
            let config = ShardConfig::new(index, NodeId(1), shared.clone());
            let mut shard = Shard::new(&config, Now::default());
            shard.control(Control::Enter { cluster: ClusterId(7), create: true });
            shard
        });
        let client = shards[0].accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        Self { shards, client }
    }

    /// Sends one command, and runs turns until the client has a reply that is no error.
    pub(crate) fn call(&mut self, command: &[u8]) {
        let [first, second] = &mut self.shards;
        first.received(self.client, command);
        loop {
            first.turn();
            if let Some(batch) = first.take_outbound(1) {
                second.receive_batch(0, batch);
            }
            second.turn();
            if let Some(batch) = second.take_outbound(0) {
                first.receive_batch(1, batch);
            }
            while let Some(client) = first.next_with_output() {
                if let reply @ [kind, ..] = first.output(client) {
                    assert!(*kind != b'-', "{}", reply.escape_ascii());
                    let bytes = reply.len();
                    first.sent(client, bytes);
                    return;
                }
            }
        }
    }
}
