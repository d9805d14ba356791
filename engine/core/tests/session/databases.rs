//! Tests of databases, where Piccolo differs from Redis.

use piccolo_core::shard::ListenerKind;

use crate::Node;

#[test]
fn commands_pipelined_after_select_use_its_database() {
    let mut node = Node::new(None);
    let set = "*3\n$3\nSET\n$1\na\n$1\n1\n";
    node.send(&format!("*2\n$6\nSELECT\n$2\n16\n{set}*1\n$5\nRESET\n{set}"));
    assert_eq!(node.send("GET a\nSELECT 16\nRENAME a b\n").0, "$1\n1\n+OK\n+OK\n");
}

#[test]
fn the_cluster_port_serves_only_spread_databases() {
    let mut node = Node::new(None);
    let client = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    let replies = node.send_as(client, "SELECT 15\nSELECT 16\n").0;
    assert!(replies.starts_with("+OK\n-ERR") && replies.contains("client port"), "{replies}");
}

#[test]
fn keys_of_each_database_are_counted_and_expire_actively() {
    let mut node = Node::new(None);
    node.send(
        "SCRIPT LOAD return\nSET a 1\nSELECT 5\nSET a 1 PX 9\nSELECT 20\nSET a 1 PX 9\nSET b 1\n",
    );
    let counts = |node: &mut Node| node.send("INFO keyspace\n").0;
    let replies = counts(&mut node);
    let lines = "db0:keys=1,expires=0,avg_ttl=0\ndb5:keys=1,expires=1,avg_ttl=9\n\
                 db20:keys=2,expires=1,avg_ttl=9\n\n";
    assert!(replies.ends_with(lines), "{replies}");
    assert!(node.send("MULTI\nINFO\nEXEC\n").0.ends_with(lines));
    node.now.wall.0 += 100;
    node.wait(100);
    node.shard.turn();
    let lines = "db0:keys=1,expires=0,avg_ttl=0\ndb20:keys=1,expires=0,avg_ttl=0\n\n";
    assert!(counts(&mut node).ends_with(lines));
}

#[test]
fn a_large_database_is_listed_and_scanned_to_its_end() {
    let mut node = Node::new(None);
    node.send("SELECT 16\nEVAL \"for i = 1, 9000 do redis.call('set', i, i) end\" 0\n");
    assert!(node.send("KEYS *\n").0.starts_with("*9000\n"));
    let clear = "local at, n = '0', 0 repeat local page = redis.call('scan', at, 'count', 500) \
        at, n = page[1], n + redis.call('unlink', '', unpack(page[2])) until at == '0' return n";
    assert_eq!(node.send(&format!("EVAL \"{clear}\" 0\nDBSIZE\n")).0, ":9000\n:0\n");
}
