//! A node with a lower memory limit than its peers.

use serde_json::Value;

use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};

/// The memory limit of the small node, in bytes.
const SMALL_LIMIT_BYTES: u64 = 8 << 20;
/// The size of a value in bytes. A few hundred values exceed the small node's limit.
const VALUE_BYTES: usize = 50_000;
/// Bytes that may be written before the other nodes learn that the small node is full: a few tenths
/// of a second of writes.
const OVERSHOOT_BYTES_MAX: u64 = 64 << 20;

/// A follower must accept whatever its leader accepted, so the leader must know that it is full.
#[test]
#[ignore = "needs an optimized build"]
fn a_full_follower_makes_every_leader_refuse_writes() {
    let mut cluster = Cluster::start("full", 2, &[]);
    let small = cluster.add(&["--max-memory", "8m"]);
    cluster.settle();
    let mut client = cluster.nodes[0].connect();
    let value = "x".repeat(VALUE_BYTES);
    // The small node's shards fill up one after the other. Eventually every slot refuses writes.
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
    let used = used_bytes(&cluster.nodes[small]);
    assert!(
        (SMALL_LIMIT_BYTES..SMALL_LIMIT_BYTES + OVERSHOOT_BYTES_MAX).contains(&used),
        "{used} bytes"
    );
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    until(HANG_TIMEOUT, "there is room again", || {
        let reply = client.call(&["SET", "k", "v"]);
        if reply == Reply::ok() { Ok(()) } else { Err(format!("{reply:?}")) }
    });
}

/// The bytes that a node stores.
fn used_bytes(node: &Node) -> u64 {
    let (_, body) = node.admin.get("/v1/node").unwrap();
    let status: Value = serde_json::from_str(&body).unwrap();
    let shards = status["shards"].as_array().unwrap();
    shards.iter().map(|shard| shard["bytes"].as_u64().unwrap()).sum()
}
