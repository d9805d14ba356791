//! A node that may hold less than the others.

use serde_json::Value;

use crate::harness::{Cluster, HANG_LIMIT, Node, Reply, until};

/// Bytes that the small node may hold.
const SMALL: u64 = 8 << 20;
/// Bytes of a value: a few hundred of them are too much for it.
const VALUE: usize = 50_000;
/// What may be on its way before the others have heard that it is full: writes of some tenths of a
/// second.
const LATE: u64 = 64 << 20;

/// Who follows takes what its leader took: so the leader must know.
#[test]
#[ignore = "needs an optimized build"]
fn a_full_copy_refuses_writes_wherever_the_slot_is_led() {
    let mut cluster = Cluster::start("full", 2, &[]);
    let small = cluster.add(&["--max-memory", "8m"]);
    cluster.settle();
    let mut client = cluster.nodes[0].connect();
    let value = "x".repeat(VALUE);
    // A shard of the small node is full before the other one: at last no slot takes anything.
    let mut refused = 0;
    for at in 0.. {
        assert!(at < 10_000, "500 MB are not refused by a node of 8 MiB");
        let reply = client.call(&["SET", &format!("key:{at}"), &value]);
        let full = reply.error().is_some_and(|text| text.starts_with("OOM"));
        refused = if full { refused + 1 } else { 0 };
        if refused == 50 {
            break;
        }
    }
    let held = bytes(&cluster.nodes[small]);
    assert!((SMALL..SMALL + LATE).contains(&held), "{held} bytes");
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    until(HANG_LIMIT, "there is room again", || {
        let reply = client.call(&["SET", "k", "v"]);
        if reply == Reply::ok() { Ok(()) } else { Err(format!("{reply:?}")) }
    });
}

/// Bytes of everything that a node holds.
fn bytes(node: &Node) -> u64 {
    let (_, body) = node.admin.get("/v1/node").unwrap();
    let status: Value = serde_json::from_str(&body).unwrap();
    let shards = status["shards"].as_array().unwrap();
    shards.iter().map(|shard| shard["bytes"].as_u64().unwrap()).sum()
}
