//! The order of messages with the commands of other connections.

use piccolo_command::pubsub::directory;
use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_schema::ids::NodeId;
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
    publish_at(cluster, A, commands, message);
}

fn publish_at(cluster: &mut Cluster, node: NodeId, commands: &[&str], message: u8) {
    let client = cluster.client(node);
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

/// Commits `first` while `B` leads `k` and its deliveries are delayed, then `second` after a
/// transfer to `A`. Returns the messages of a subscriber, or `None` if it is disconnected.
fn across_transfer(first: &[&str], second: &[&str], delay_millis: u128) -> Option<String> {
    let mut cluster = cluster();
    cluster.create_slot(A, slot_of(b"other"));
    let subscriber = cluster.client(C);
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.transfer(A, B);
    cluster.pause(requests(B, C));
    publish_at(&mut cluster, C, first, 1);
    cluster.step(B, Step::Transfer(A));
    publish_after(&mut cluster, second, 2);
    pass(&mut cluster, delay_millis);
    let early = read(&mut cluster, subscriber);
    cluster.resume(requests(B, C));
    pass(&mut cluster, 200);
    cluster.is_open(subscriber).then(|| {
        let messages = format!("{early} {}", read(&mut cluster, subscriber));
        messages.trim().replace("*3 $7 message $4 news $1 ", "")
    })
}

#[test]
fn a_late_message_across_slots_closes_subscribers_only_if_it_is_overtaken() {
    for across in [["INCR k", "INCR a"], ["GET k", "INCR a"]] {
        assert_eq!(across_transfer(&across, &["INCR k"], 50).as_deref(), Some("1 2"));
        assert_eq!(across_transfer(&across, &["INCR k"], 200), None);
    }
    assert_eq!(across_transfer(&["INCR k", "INCR b"], &["INCR k"], 1500), None);
}

#[test]
fn a_late_message_of_a_large_transaction_closes_subscribers() {
    let unheard = vec!["PUBLISH {news} 0"; 2100];
    let across = [&["INCR k", "INCR a"][..], &unheard].concat();
    assert_eq!(across_transfer(&across, &["INCR k"], 200), None);
}

#[test]
fn a_late_message_of_a_former_leader_closes_subscribers_after_one_across_slots() {
    // The first channel makes `A` publish.
    let across = ["INCR k", "INCR a", "PUBLISH other 0"];
    assert_eq!(across_transfer(&["INCR k"], &across, 50).as_deref(), Some("1 2"));
    assert_eq!(across_transfer(&["INCR k"], &across, 1000), None);
}

#[test]
fn a_prepared_slot_stays_locked_for_messages_after_a_transfer_of_the_decision_slot() {
    assert_eq!(across_transfer(&["INCR k", "INCR a"], &["INCR a"], 1500).as_deref(), Some("1 2"));
}

#[test]
fn locks_that_time_out_before_a_message_is_sent_close_subscribers() {
    let mut cluster = cluster();
    cluster.create_slot(C, slot_of(b"other"));
    let (first_subscriber, subscriber) = (cluster.client(A), cluster.client(A));
    call(&mut cluster, first_subscriber, "SUBSCRIBE news");
    // Delays the lookup of the subscribers.
    cluster.pause(requests(C, B));
    publish_after(&mut cluster, &["INCR k", "INCR a", "PUBLISH other 0"], 1);
    pass(&mut cluster, 3400);
    assert!(!cluster.is_open(first_subscriber), "the slots do not wait for the coordinator");
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    publish_after(&mut cluster, &["INCR k"], 2);
    assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 2");
    cluster.resume(requests(C, B));
    pass(&mut cluster, 200);
    assert!(!cluster.is_open(subscriber));
}

#[test]
fn a_committed_message_with_an_unknown_outcome_closes_the_subscribers_of_its_channels() {
    let mut cluster = cluster();
    cluster.create_slot(C, slot_of(b"other"));
    let subscriptions =
        ["SUBSCRIBE news", "PSUBSCRIBE o?her", "SUBSCRIBE new", "PSUBSCRIBE n?", "SUBSCRIBE x"];
    let subscribers = subscriptions.map(|line| {
        let subscriber = cluster.client(A);
        call(&mut cluster, subscriber, line);
        subscriber
    });
    cluster.pause(requests(C, B));
    publish_after(&mut cluster, &["INCR k", "INCR a", "PUBLISH other 0"], 1);
    assert_eq!(subscribers.map(|it| cluster.is_open(it)), [true; 5]);
    cluster.close_link(A, C);
    pass(&mut cluster, 1000);
    assert_eq!(subscribers.map(|it| cluster.is_open(it)), [false, false, true, true, true]);
}

#[test]
fn a_campaign_during_a_slow_transfer_closes_no_subscriber_of_events() {
    let mut cluster = cluster();
    call_at(&mut cluster, A, "CONFIG SET notify-keyspace-events KA");
    let subscriber = cluster.client(C);
    call(&mut cluster, subscriber, "SUBSCRIBE __keyspace@0__:k");
    cluster.pause(requests(A, B));
    cluster.step(A, Step::Transfer(B));
    pass(&mut cluster, 700);
    cluster.resume(requests(A, B));
    cluster.transfer(B, A);
    pass(&mut cluster, 2000);
    assert!(cluster.is_open(subscriber));
    call_at(&mut cluster, A, "SET k v");
    assert!(read(&mut cluster, subscriber).ends_with("$3 set"));
}
