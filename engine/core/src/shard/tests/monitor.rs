//! MONITOR on a node with two shards.

use std::time::Duration;

use piccolo_schema::time::Now;

use crate::shard::testing::{connect, exchange, pair, send_line, wait};

#[test]
fn a_listener_gets_the_commands_of_all_shards_in_order_until_it_resets() {
    let mut shards = pair(Now::default());
    let (listener, clients) = (connect(&mut shards[0]), shards.each_mut().map(connect));
    assert_eq!(send_line(&mut shards[0], listener, "MONITOR"), "", "the sibling does not know yet");
    exchange(&mut shards);
    exchange(&mut shards);
    assert_eq!(send_line(&mut shards[0], listener, ""), "+OK\r\n");
    for (shard, key) in [(1, "k"), (0, "k1"), (1, "k1")] {
        send_line(&mut shards[shard], clients[shard], &format!("GET {key}"));
    }
    exchange(&mut shards);
    let output = send_line(&mut shards[0], listener, "RESET");
    let last_words: Vec<_> = output.lines().filter_map(|it| it.rsplit(' ').next()).collect();
    assert_eq!(last_words, ["\"k\"", "\"k1\"", "\"k1\"", "+RESET"]);
    for shard in &mut shards {
        wait(shard, Duration::from_millis(50));
        assert!(shard.env.context.skips_checks, "the fast path is back");
    }
    assert_eq!(send_line(&mut shards[0], listener, "PING"), "+PONG\r\n");
}
