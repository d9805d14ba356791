//! WATCH across changes of the leader: a transfer aborts nothing, and no write is missed.

use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::shard_message::WatchedKeys;

use super::cluster::{A, B, C, Cluster, slot};

/// Whether a transaction is executed that watches `k` from the step `WATCH` on. Steps in lowercase
/// are events, and the others are commands of another client.
fn commits(steps: &str) -> bool {
    let mut cluster = Cluster::new();
    let (watcher, writer) = (cluster.client(C), cluster.client(C));
    let (mut delayed, index) = (None, cluster.shard(A).slots.slot_index(slot()));
    for step in steps.split("; ") {
        let (leader, follower) = if cluster.group(A).is_leader() { (A, B) } else { (B, A) };
        match step {
            "WATCH" => cluster.send(watcher, &["WATCH", "k"]),
            "transfer" => cluster.transfer(leader, follower),
            "failover" => {
                cluster.act(leader, Group::step_down);
                cluster.run();
                cluster.campaign(follower);
                assert!(cluster.group(follower).serves());
            }
            "expire" => {
                cluster.advance_wall_clock(Duration::from_secs(2));
                cluster.retry();
            }
            "delay records" => {
                let (era, last) = (cluster.group(leader).era(), cluster.group(leader).last());
                let table = &mut cluster.shard(leader).slots.local_slots[index].table;
                let records = table.watches_mut().take().unwrap().export(last.term);
                delayed = Some(WatchedKeys { era, last, records });
            }
            "deliver records" => {
                cluster.shard(leader).slots.receive_watch_records(index, &delayed.take().unwrap());
            }
            command => {
                cluster.send(writer, &command.split(' ').collect::<Vec<_>>());
                assert_ne!(cluster.finish(writer)[0], b'-', "{command}");
            }
        }
    }
    for words in [&["MULTI"][..], &["DEL", "{k}absent"], &["EXEC"]] {
        cluster.send(watcher, words);
    }
    match String::from_utf8(cluster.finish(watcher))
        .unwrap()
        .strip_prefix("+OK\r\n+OK\r\n+QUEUED\r\n")
    {
        Some("*1\r\n:0\r\n") => true,
        Some("*-1\r\n") => false,
        other => panic!("{steps}: {other:?}"),
    }
}

#[test]
fn a_transfer_aborts_no_watch_of_an_unmodified_key() {
    for steps in [
        "WATCH; transfer",
        "WATCH; transfer; transfer; transfer",
        "WATCH; SET {k}j 1; DEL {k}j; transfer; SET {k}j 1; DEL {k}j",
        "XADD k 1 a 1; WATCH; XGROUP CREATE k g 0; transfer; XGROUP SETID k g 1",
        "WATCH; delay records; transfer; deliver records",
    ] {
        assert!(commits(steps), "{steps}");
    }
}

#[test]
fn a_watch_misses_no_write_around_a_change_of_the_leader() {
    for steps in [
        "WATCH; SET k 1; transfer",
        "WATCH; SET k 1; DEL k; transfer",
        "WATCH; SET k 1; transfer; DEL k",
        "WATCH; transfer; SET k 1; DEL k; WATCH k; transfer",
        "WATCH; SET k 1 EX 1; transfer; expire",
        "WATCH; SET k 1 EX 1; expire; transfer",
        "XADD k 1 a 1; WATCH; transfer; XADD k 2 a 2",
        "WATCH; failover; SET k 1; DEL k; transfer; transfer",
        "WATCH; transfer; failover; SET k 1; DEL k; failover",
        "WATCH; delay records; transfer; SET k 1; DEL k; deliver records",
    ] {
        assert!(!commits(steps), "{steps}");
    }
}
