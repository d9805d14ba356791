//! The order of messages with the commands of other connections.

use piccolo_command::pubsub::directory;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;

use super::cluster::{A, B, C, Cluster, replies};
use super::messaging::{call, call_at, read};
use crate::shard::testing::{connect, exchange, pair};

/// `B` leads the slot and the directory slot of `news`, and `A` the rest of the directory.
fn cluster() -> Cluster {
    let mut cluster = super::transactions::cluster();
    for slot in directory::slots() {
        cluster.create_slot(if slot == directory::slot_of_channel(b"news") { B } else { A }, slot);
    }
    cluster.create_slot(B, slot_of(b"news"));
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
