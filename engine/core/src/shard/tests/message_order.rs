//! The order of messages with the commands of other connections.

use piccolo_command::pubsub::directory;
use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;

use super::cluster::{A, B, C, Cluster, replies, requests};
use super::messaging::{call, call_at, read};
use super::sentinel::pass;
use crate::shard::testing::{connect, exchange, pair};

/// `B` leads the slot and the directory slot of `news`, and `A` the rest of the directory.
fn cluster() -> Cluster {
    let mut cluster = super::transactions::cluster();
    for slot in directory::slots() {
        cluster.create_slot(if slot == directory::slot_of_channel(b"news") { B } else { A }, slot);
    }
    cluster.create_slot(B, slot_of(b"news"));
    for node in [A, B, C] {
        cluster.set_states(node, [Alive; 3]);
    }
    cluster.run();
    cluster
}

#[test]
fn only_a_matching_message_waits_for_an_unconfirmed_subscription_of_its_node() {
    for node in [B, C] {
        let mut cluster = cluster();
        let [subscriber, publisher] = [node; 2].map(|node| cluster.client(node));
        cluster.pause(replies(A, node));
        assert_eq!(call(&mut cluster, subscriber, "PSUBSCRIBE n*"), "");
        assert_eq!(call(&mut cluster, publisher, "PUBLISH news 1"), "");
        assert_eq!(call_at(&mut cluster, node, "PUBLISH {news} 2"), ":0");
        cluster.resume(replies(A, node));
        assert_eq!(read(&mut cluster, publisher), ":1");
        assert!(read(&mut cluster, subscriber).ends_with("$4 news $1 1"));
    }
}

#[test]
fn a_subscription_that_has_reached_one_shard_covers_the_publishers_of_another() {
    for (first, second, is_read) in [(0, 1, true), (1, 0, true), (0, 1, false), (1, 0, false)] {
        let mut shards = pair(Now::default());
        let clients = shards.each_mut().map(connect);
        for (at, line) in [(first, "SUBSCRIBE news\r\n"), (second, "PUBLISH news 1\r\n")] {
            shards[at].received(clients[at], line.as_bytes());
            if is_read || at == second {
                shards[at].turn();
            }
        }
        (0..10).for_each(|_| exchange(&mut shards));
        assert_eq!(shards[second].output(clients[second]), b":1\r\n");
    }
}

/// Sends a transaction that ends with a message to `news`.
fn publish_after(cluster: &mut Cluster, commands: &[&str], message: u8) {
    let client = cluster.client(A);
    for line in [&["MULTI"], commands, &[&format!("PUBLISH news {message}"), "EXEC"]].concat() {
        call(cluster, client, line);
    }
}

#[test]
fn the_messages_of_conflicting_transactions_arrive_in_commit_order() {
    // The slot of `k` decides, is prepared, or is only read.
    for across in [["INCR k", "INCR a"], ["INCR k", "INCR b"], ["GET k", "INCR a"]] {
        let mut cluster = cluster();
        let subscriber = cluster.client(C);
        call(&mut cluster, subscriber, "SUBSCRIBE news");
        cluster.pause(requests(B, C));
        publish_after(&mut cluster, &across, 1);
        publish_after(&mut cluster, &["INCR k"], 2);
        pass(&mut cluster, 2000);
        cluster.resume(requests(B, C));
        cluster.run_held_requests();
        let messages = read(&mut cluster, subscriber).replace("*3 $7 message $4 news $1 ", "");
        assert_eq!(messages, "1 2", "{across:?}");
        pass(&mut cluster, 100);
        assert!(cluster.is_open(subscriber));
    }
}

#[test]
fn a_transaction_across_slots_publishes_after_the_earlier_messages_of_its_slots() {
    let mut cluster = cluster();
    let subscriber = cluster.client(B);
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.pause(requests(C, B));
    publish_after(&mut cluster, &["INCR a"], 1);
    publish_after(&mut cluster, &["INCR a", "INCR k"], 2);
    cluster.resume(requests(C, B));
    assert_eq!(read(&mut cluster, subscriber).replace("*3 $7 message $4 news $1 ", ""), "1 2");
}

#[test]
fn a_message_that_is_not_delivered_locks_keys_for_a_limited_time() {
    let mut cluster = cluster();
    call_at(&mut cluster, C, "SUBSCRIBE news");
    cluster.pause(requests(B, C));
    publish_after(&mut cluster, &["INCR k", "INCR a", "GET b"], 1);
    pass(&mut cluster, 3100);
    assert_eq!(call_at(&mut cluster, A, "MGET k a b"), "*3 $1 1 $1 1 $-1");
}

#[test]
fn a_message_does_not_wait_for_the_locks_of_another_transaction() {
    let mut cluster = cluster();
    let [subscriber, other] = [A, B].map(|node| cluster.client(node));
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.pause(requests(B, C));
    for line in ["MULTI", "INCR news", "INCR b", "EXEC"] {
        call(&mut cluster, other, line);
    }
    assert_eq!(call_at(&mut cluster, B, "GET news"), "");
    publish_after(&mut cluster, &["INCR k", "INCR a"], 1);
    assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 1");
}

#[test]
fn a_leader_transfer_loses_no_message_and_keeps_the_order_of_prompt_ones() {
    for delay_millis in [50, 200] {
        let mut cluster = cluster();
        let subscriber = cluster.client(C);
        call(&mut cluster, subscriber, "SUBSCRIBE news");
        cluster.transfer(A, B);
        cluster.pause(requests(B, C));
        publish_after(&mut cluster, &["INCR k", "INCR a"], 1);
        cluster.step(B, Step::Transfer(A));
        publish_after(&mut cluster, &["INCR k"], 2);
        pass(&mut cluster, delay_millis);
        cluster.resume(requests(B, C));
        pass(&mut cluster, 200);
        assert!(cluster.is_open(subscriber));
        let messages = read(&mut cluster, subscriber).replace("*3 $7 message $4 news $1 ", "");
        assert!(messages == "1 2" || delay_millis > 100 && messages == "2 1", "{messages}");
    }
}
