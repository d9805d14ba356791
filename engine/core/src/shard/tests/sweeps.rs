//! Commands on all keys ask shards, and send requests only to the slots that need them.

use std::sync::Arc;

use piccolo_ring::group::Step;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;
use piccolo_store::slot_set::SlotSet;

use super::cluster::{A, B, C, Cluster, Connection, KEY, replies, requests, slot};
use crate::lease_grants::{LEASE, PeerLeases};
use crate::shard::protocol::encode_command;
use crate::shard::testing::{connect, exchange, pair};
use crate::simulation::Switches;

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

const ROUNDS_MAX: usize = 2000;
const READS: [&[&str]; 4] = [&["DBSIZE"], &["KEYS", "*"], &["SCAN", "0"], &["RANDOMKEY"]];

fn leader_of(slot: Slot) -> NodeId {
    if slot.number() < Slot::COUNT / 2 { A } else { B }
}

/// `A` and `B` each lead half of the slots. The client is at `C`, which leads none.
fn cluster_of_all_slots() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    for other in Slot::all().filter(|other| *other != slot()) {
        cluster.create_slot(leader_of(other), other);
    }
    cluster.run();
    let client = cluster.client(C);
    (cluster, client)
}

/// The reply, and the most requests to single slots that a node has had in flight.
fn call(cluster: &mut Cluster, client: Connection, words: &[&str]) -> (String, usize) {
    cluster.receive(
        client,
        &encode_command(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>()),
    );
    let mut most = 0;
    for _ in 0..ROUNDS_MAX {
        cluster.run_round();
        for node in [A, B, C] {
            most = most.max(cluster.shard(node).clients.forwarder.pending_count());
        }
    }
    let reply = String::from_utf8(cluster.take_output(client)).unwrap();
    (reply.trim_end().replace("\r\n", " "), most)
}

#[test]
fn reads_of_all_keys_ask_at_most_one_slot_in_a_script_or_in_multi() {
    let (mut cluster, client) = cluster_of_all_slots();
    let mut call = |words: &[&str]| call(&mut cluster, client, words);
    assert_eq!(call(&["SET", "a", "1"]), ("+OK".into(), 1));
    let text = "return redis.call(unpack(ARGV))";
    // The first call stores the script.
    call(&["EVAL", text, "0", "DBSIZE"]);
    // A window of a single slot needs no request to its shard.
    let expected = [(":1", 0), ("*1 $1 a", 0), ("*2 $1 0 *1 $1 a", 1), ("$1 a", 1)];
    for (read, (reply, count)) in READS.into_iter().zip(expected) {
        assert_eq!(call(read), (reply.into(), count));
        let script = [&["EVAL", text, "0"], read].concat();
        let (of_script, requests) = call(&script);
        assert!(of_script == reply && requests <= 1, "{read:?}: {of_script}, {requests}");
        call(&["MULTI"]);
        call(read);
        assert_eq!(call(&["EXEC"]), (format!("*1 {reply}"), count));
    }
}

#[test]
fn a_script_sees_its_own_writes_with_few_steps_even_without_guesses() {
    let (mut cluster, client) = cluster_of_all_slots();
    let script = "redis.call('RENAME', 'a', 'b') redis.call('DEL', 'c') \
        return redis.call(unpack(ARGV))";
    for switches in [Switches::NONE, Switches::NO_GUESSES] {
        cluster.set_switches(switches);
        for (read, expected) in READS.into_iter().zip([":1", "*1 $1 b", "*2 $1 0 *1 $1 b", "$1 b"])
        {
            call(&mut cluster, client, &["MSET", "a", "1", "c", "1"]);
            let (reply, count) =
                call(&mut cluster, client, &[&["EVAL", script, "0"], read].concat());
            assert!(reply == expected && count <= 6, "{read:?}, {switches:?}: {reply}, {count}");
            call(&mut cluster, client, &["DEL", "b"]);
        }
    }
}

#[test]
fn a_script_lists_thousands_of_keys_in_few_round_trips() {
    let (mut cluster, client) = cluster_of_all_slots();
    let script = ["EVAL", "return #redis.call('KEYS', '*')", "0"];
    assert_eq!(call(&mut cluster, client, &script).0, ":0");
    for (count, key_bytes, total, round_trips) in [(2000, 1, 2000, 2), (50, 60_000, 2050, 3)] {
        for number in 0..count {
            let key = format!("{number:0key_bytes$}");
            cluster.receive(client, &encode_command(&[b"SET", key.as_bytes(), b"1"]));
            cluster.run();
        }
        cluster.finish(client);
        let pipes = [A, B].map(|node| requests(C, node));
        let back = [A, B].map(|node| replies(node, C));
        for pipe in pipes {
            cluster.pause(pipe);
        }
        cluster.send(client, &script);
        for _ in 0..round_trips {
            for (closed, open) in [(back, pipes), (pipes, back)] {
                for pipe in closed {
                    cluster.pause(pipe);
                }
                for pipe in open {
                    cluster.resume(pipe);
                }
            }
            (0..3).for_each(|_| cluster.run());
        }
        assert_eq!(cluster.take_output(client), format!(":{total}\r\n").as_bytes());
        cluster.finish(client);
    }
}

#[test]
fn a_slot_that_was_readable_is_not_counted_before_its_next_change_is_committed() {
    let (mut cluster, client) = cluster_of_all_slots();
    assert_eq!(call(&mut cluster, client, &["DBSIZE"]), (":0".into(), 0));
    let writer = cluster.client(A);
    cluster.pause(requests(A, B));
    cluster.send(writer, &["SET", KEY, "1"]);
    assert_eq!(call(&mut cluster, client, &["DBSIZE"]), (String::new(), 1));
    assert_eq!(cluster.finish(client), b":1\r\n");
}

#[test]
fn a_key_counts_once_if_its_leader_changes_between_the_answers_of_two_shards() {
    let (mut cluster, client) = cluster_of_all_slots();
    call(&mut cluster, client, &["SET", KEY, "1"]);
    // Both nodes lead the slot when they answer, and then neither does.
    for (from, to) in [(A, B), (B, A)] {
        cluster.pause(requests(C, B));
        cluster.send(client, &["DBSIZE"]);
        cluster.transfer(from, to);
        assert_eq!(cluster.finish(client), b":1\r\n");
    }
}

#[test]
fn a_count_includes_a_transaction_from_its_reply_on() {
    let (mut cluster, client) = cluster_of_all_slots();
    let reader = cluster.client(A);
    assert_eq!(call(&mut cluster, reader, &["DBSIZE"]).0, ":0");
    cluster.pause(requests(C, A));
    cluster.pause(replies(A, C));
    let other = (0..9).map(|it| it.to_string()).find(|it| leader_of(slot_of(it.as_bytes())) == B);
    cluster.send(client, &["MSETNX", KEY, "1", &other.unwrap(), "1"]);
    while cluster.take_output(client).is_empty() {
        cluster.pass_one(requests(C, A));
        cluster.resume(replies(A, C));
        cluster.pause(replies(A, C));
    }
    assert_eq!(call(&mut cluster, reader, &["DBSIZE"]).0, "", "the intents are not applied");
    assert_eq!(cluster.finish(reader), b":2\r\n");
}

#[test]
fn a_transaction_lists_no_key_that_a_woken_client_is_about_to_empty() {
    let (mut cluster, waiter) = cluster_of_all_slots();
    let client = cluster.client(B);
    cluster.send(waiter, &["BLPOP", KEY, "0"]);
    cluster.pause(requests(C, A));
    assert_eq!(call(&mut cluster, client, &["RPUSH", KEY, "job"]).0, ":1");
    // This lock delays the pop.
    let read = ["GET", &format!("{{{KEY}}}other")];
    for words in [&["MULTI"][..], &read, &["KEYS", "*"]] {
        call(&mut cluster, client, words);
    }
    assert_eq!(call(&mut cluster, client, &["EXEC"]).0, "");
    assert_eq!(cluster.finish(client), b"*2\r\n$-1\r\n*0\r\n");
}

#[test]
fn a_slot_is_readable_only_until_its_lease_ends() {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        let context = &mut cluster.shard(node).env.context;
        Arc::make_mut(&mut context.members).bonds =
            PeerLeases::mutual([A, B, C], context.now.moment);
    }
    cluster.add_learner(C, 2);
    cluster.step(A, Step::Promote(C));
    for expected in [1, 1, 0] {
        let shard = cluster.shard(A);
        assert_eq!(shard.slots.readable_slots(&shard.env.context, &SlotSet::all()).len(), expected);
        cluster.advance_clock(LEASE / 2);
    }
}
