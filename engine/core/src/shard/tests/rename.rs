//! What followers are sent when a large value is renamed.

use piccolo_ring::group::{ANY_RING, Cursor, Step};
use piccolo_schema::ids::NodeId;

use super::cluster::{A, B, C, Cluster, Connection, slot};
use crate::stats::counters::Proto;

const MEMBERS: usize = 300;
/// The total size of the set's members.
const SET_BYTES: u64 = 100 * MEMBERS as u64;

fn fill(cluster: &mut Cluster, client: Connection, key: &str) {
    let members: Vec<_> = (0..MEMBERS).map(|number| format!("{number:0100}")).collect();
    let words = ["SADD", key].into_iter().chain(members.iter().map(String::as_str));
    cluster.send(client, &words.collect::<Vec<_>>());
}

/// Bytes that `A` sends to other nodes for these semicolon-separated commands.
fn sent_for(cluster: &mut Cluster, client: Connection, commands: &str) -> u64 {
    let sent = |it: &mut Cluster| it.shard(A).env.context.counters.sent_bytes[Proto::Peer as usize];
    let (before, last) = (sent(cluster), cluster.group(A).last());
    for command in commands.split("; ") {
        cluster.send(client, &command.split(' ').collect::<Vec<_>>());
    }
    assert!(cluster.group(A).last() > last, "{commands} changes nothing");
    sent(cluster) - before
}

fn is_equal(cluster: &mut Cluster, node: NodeId) -> bool {
    cluster.shard(A).probe().contents(slot()) == cluster.shard(node).probe().contents(slot())
}

#[test]
fn a_follower_is_sent_the_keys_and_not_the_value() {
    let mut cluster = Cluster::new();
    let client = cluster.client(A);
    fill(&mut cluster, client, "{k}a");
    fill(&mut cluster, client, "{k}b");
    cluster.send(client, &["SETRANGE", "{k}long", "300000", "x"]);
    for commands in [
        "RENAME {k}a {k}b",
        "RENAMENX {k}b {k}c",
        "MULTI; RENAME {k}c {k}d; SADD {k}d new; RENAME {k}d {k}e; EXEC",
        "EVAL redis.call('rename',KEYS[1],KEYS[2]) 2 {k}e {k}f",
        "MOVE {k}f 1",
        "RENAME {k}long {k}g",
    ] {
        assert!(sent_for(&mut cluster, client, commands) < 1000, "{commands}");
        assert!(is_equal(&mut cluster, B), "{commands}");
        assert!([A, B].iter().all(|node| cluster.shard(*node).probe().is_tally_correct()));
    }
}

#[test]
fn a_snapshot_is_sent_the_value_only_if_that_comes_from_ahead_of_its_cursor() {
    for (from, to) in [(0, 1), (0, 2), (2, 3), (2, 0)] {
        let mut cluster = Cluster::new();
        let (client, hasher) = (cluster.client(A), cluster.shard(A).env.context.hasher);
        let mut keys = ["{k}a", "{k}b", "{k}c", "{k}d"];
        keys.sort_by_key(|key| hasher.hash(key.as_bytes()));
        for key in keys {
            fill(&mut cluster, client, key);
        }
        let send_until = |cluster: &mut Cluster, mut cursor: Option<Cursor>, end: u64| {
            while let Some(from) = cursor.filter(|it| it.below <= end || it.place > 0) {
                let (slots, mut records) = (&cluster.shard(A).slots, Vec::new());
                let table = &slots.local_slots[slots.slot_index(slot())].table;
                cursor = table.write_chunk(&hasher, from, 10_000, &mut records);
                cluster.act(A, |group, _, out| {
                    group.send_snapshot_chunk(C, records.into(), cursor, out);
                });
            }
            cursor
        };
        cluster.step(A, Step::Learn(C));
        cluster.act(A, |group, _, out| group.open_snapshot(C, 2, ANY_RING, out));
        let cursor = send_until(&mut cluster, Some(Cursor::START), hasher.hash(keys[1].as_bytes()));
        cluster.run();
        let sent = sent_for(&mut cluster, client, &format!("RENAME {} {}", keys[from], keys[to]));
        assert_eq!(cluster.group(A).snapshots().map(|(.., at)| at).next(), cursor);
        assert_eq!(sent > SET_BYTES, from > to, "{from} to {to}: {sent}");
        send_until(&mut cluster, cursor, u64::MAX);
        cluster.run();
        assert!(is_equal(&mut cluster, C), "{from} to {to}");
    }
}
