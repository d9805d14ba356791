//! Commands on all keys skip the empty slots, and only those.

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Now;

use super::cluster::{A, B, C, Cluster, KEY, requests, slot};
use crate::shard::testing::{connect, exchange, pair};

/// Querying every slot takes more than 64 round trips between the shards.
#[test]
fn a_nearly_empty_store_is_swept_in_few_round_trips() {
    let mut shards = pair(Now::default());
    let client = connect(&mut shards[0]);
    for (line, expected) in [
        ("MSET a 1 b 2", "+OK"),
        ("DBSIZE", ":2"),
        ("KEYS a", "*1 $1 a"),
        ("SCAN 0", "*2 $1 0 *2 $1 b $1 a"),
        ("SELECT 1", "+OK"),
        ("RANDOMKEY", "$-1"),
        ("SET c 3", "+OK"),
        ("RANDOMKEY", "$1 c"),
        ("FLUSHDB", "+OK"),
        ("SCAN 0", "*2 $1 0 *0"),
        ("SET d 4", "+OK"),
        ("FLUSHALL", "+OK"),
        ("EXISTS c d", ":0"),
        ("SELECT 0", "+OK"),
        ("EXISTS a b", ":0"),
    ] {
        shards[0].received(client, format!("{line}\r\n").as_bytes());
        (0..48).for_each(|_| exchange(&mut shards));
        let reply = String::from_utf8_lossy(shards[0].output(client)).into_owned();
        shards[0].sent(client, reply.len());
        assert_eq!(reply.trim_end().replace("\r\n", " "), expected, "{line}");
    }
}

#[test]
fn random_keys_come_from_both_shards() {
    let mut shards = pair(Now::default());
    let client = connect(&mut shards[0]);
    shards[0]
        .received(client, format!("MSET a 1 b 2\r\n{}", "RANDOMKEY\r\n".repeat(24)).as_bytes());
    (0..600).for_each(|_| exchange(&mut shards));
    let replies = shards[0].output(client);
    assert!(replies.contains(&b'a') && replies.contains(&b'b'), "{}", replies.escape_ascii());
}

/// The delete could still be lost in a failover, and the key would outlive the flush.
#[test]
fn a_slot_is_not_empty_before_its_last_delete_is_committed() {
    let mut cluster = Cluster::new();
    Slot::all().filter(|other| *other != slot()).for_each(|other| cluster.create_slot(A, other));
    let (writer, flusher) = (cluster.client(C), cluster.client(A));
    cluster.send(writer, &["SET", KEY, "1"]);
    cluster.pause(requests(A, B));
    cluster.send(writer, &["DEL", KEY]);
    cluster.send(flusher, &["FLUSHALL"]);
    assert_eq!(cluster.take_output(flusher), b"");
    assert_eq!(cluster.finish(flusher), b"+OK\r\n");
}
