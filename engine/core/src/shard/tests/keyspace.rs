//! INFO counts the keys of all nodes.

use std::time::Duration;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use crate::shard::runtime::forwarding::SHARD_QUERY_TIMEOUT;

/// The slot of `k` has two keys in database 0 and one in database 3. Returns a client of `C`,
/// which holds no replica.
fn with_keys() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    for command in ["SET k 1", "SET {k}2 2 PX 5000", "SELECT 3", "SET k 3"] {
        cluster.send(client, &command.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(cluster.finish(client), b"+OK\r\n".repeat(4));
    (cluster, client)
}

fn keyspace(cluster: &mut Cluster, client: Connection) -> Vec<String> {
    cluster.send(client, &["INFO", "keyspace"]);
    lines(&cluster.finish(client))
}

fn lines(reply: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(reply).trim_end().lines().skip(2).map(str::to_owned).collect()
}

const COUNTED: [&str; 3] = [
    "db0:keys=2,expires=1,avg_ttl=5000",
    "db3:keys=1,expires=0,avg_ttl=0",
    "piccolo_uncounted_slots:16383",
];

#[test]
fn every_node_counts_each_key_once() {
    let (mut cluster, _) = with_keys();
    for node in [A, B, C] {
        let client = cluster.client(node);
        assert_eq!(keyspace(&mut cluster, client), COUNTED);
    }
}

#[test]
fn the_count_follows_a_leader_transfer() {
    let (mut cluster, client) = with_keys();
    cluster.pause(requests(C, A));
    cluster.send(client, &["INFO", "keyspace"]);
    cluster.transfer(A, B);
    assert_eq!(lines(&cluster.finish(client)), COUNTED);
}

#[test]
fn a_leader_that_does_not_answer_delays_info_by_a_second_and_is_reported() {
    let (mut cluster, client) = with_keys();
    cluster.pause(replies(A, C));
    cluster.send(client, &["INFO", "keyspace"]);
    for _ in 0..(SHARD_QUERY_TIMEOUT + Duration::from_millis(200)).as_millis() / 5 {
        cluster.retry();
    }
    assert_eq!(lines(&cluster.finish(client)), ["piccolo_uncounted_slots:16384"]);
}

#[test]
fn info_does_not_split_a_transaction() {
    let (mut cluster, _) = with_keys();
    let (client, other) = (cluster.client(C), cluster.client(A));
    cluster.pause(requests(C, A));
    for words in [&["MULTI"][..], &["INCR", "k"], &["INFO"], &["INCR", "k"], &["EXEC"]] {
        cluster.send(client, words);
    }
    cluster.pass_one(requests(C, A));
    cluster.send(other, &["GET", "k"]);
    assert_eq!(cluster.finish(other), b"$1\r\n3\r\n");
    assert!(lines(&cluster.finish(client)).contains(&COUNTED[0].to_owned()));
}
