//! A connection closes after the end of its input, wherever that is.

use super::{ConnectionId, Node};

/// Most of these pause the connection until they are answered.
const FIRST_COMMANDS: [&str; 13] = [
    "GET k",
    "SUBSCRIBE c",
    "PSUBSCRIBE c*",
    "KEYS *",
    "INFO",
    "RENAME a b",
    "HELLO 3\r\nCLIENT TRACKING ON BCAST",
    "EVAL \"redis.call('INCR','a') redis.call('INCR','b')\" 2 a b",
    "MULTI\r\nINCR a\r\nINCR b\r\nEXEC",
    "CLIENT REPLY OFF\r\nKEYS *",
    "CLIENT PAUSE 20 ALL\r\nSET k v",
    "BLPOP empty 0",
    "MONITOR",
];

impl Node {
    /// Runs like a reactor, which writes only to the connections that the shard names.
    fn closes(&mut self, client: ConnectionId) -> bool {
        for _ in 0..100 {
            self.wait(1);
            self.shard.turn();
            while let Some(id) = self.shard.next_with_output() {
                if self.shard.sent(id, self.shard.output(id).len()) && id == client {
                    self.shard.closed(id);
                    return true;
                }
            }
        }
        false
    }
}

#[test]
fn a_connection_closes_after_eof_at_any_byte() {
    let mut node = Node::new(None);
    for first in FIRST_COMMANDS {
        let pipeline = format!("{first}\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\nKEYS *\r\nPI");
        for (end, turns) in (0..=pipeline.len()).flat_map(|end| [(end, 0), (end, 1)]) {
            let client = node.connect();
            node.shard.received(client, &pipeline.as_bytes()[..end]);
            (0..turns).for_each(|_| node.shard.turn());
            let is_closed = node.shard.received_eof(client) || node.closes(client);
            assert!(is_closed, "{:?}, with EOF after {turns} turns", &pipeline[..end]);
        }
    }
    node.shard.turn();
    assert_eq!(node.call(node.client, "PUBSUB NUMSUB c"), "*2 $1 c :0");
}
