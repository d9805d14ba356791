//! PUBLISH and PUBSUB inside scripts, with subscribers on other nodes.

use std::time::Duration;

use piccolo_command::pubsub::directory;
use piccolo_gossip::State::Alive;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::cluster::{A, B, C, Cluster, requests};
use super::messaging::{call_at, read, submit};

const COUNT: &str = "EVAL return(redis.call('publish','news',redis.call('incr',KEYS[1])))";

/// A message to `news` has three receivers, of which one is at `C`.
fn cluster() -> Cluster {
    let mut cluster = super::transactions::cluster();
    for slot in directory::slots().chain([slot_of(b"news"), Slot::default()]) {
        cluster.create_slot(A, slot);
    }
    for node in [A, B, C] {
        cluster.set_states(node, [Alive; 3]);
    }
    cluster.run();
    for (node, line) in [(B, "SUBSCRIBE news"), (C, "SUBSCRIBE news"), (B, "PSUBSCRIBE n* x*")] {
        call_at(&mut cluster, node, line);
    }
    cluster
}

fn pipeline(cluster: &mut Cluster, lines: &[&str]) -> String {
    let client = cluster.client(B);
    for line in lines {
        submit(cluster, client, line);
    }
    for _ in lines {
        cluster.run_held_requests();
    }
    read(cluster, client)
}

#[test]
fn a_script_gets_the_number_of_receivers_and_takes_effect_once_and_in_order() {
    for keys in ["1 k", "2 k a"] {
        let (mut cluster, script) = (cluster(), &format!("{COUNT} {keys}")[..]);
        assert_eq!(pipeline(&mut cluster, &[script, "INCR k", script, "INCR k"]), ":3 :2 :3 :4");
        let subscriber = cluster.client(A);
        cluster.send(subscriber, &["SUBSCRIBE", "news"]);
        read(&mut cluster, subscriber);
        let replies = pipeline(&mut cluster, &["MULTI", "INCR k", script, "EXEC"]);
        assert_eq!(replies, "+OK +QUEUED +QUEUED *2 :5 :4");
        assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 6");
    }
}

#[test]
fn a_script_that_names_another_channel_in_each_run_ends() {
    let script = "EVAL return(redis.call('publish','z'..redis.call('time')[2],1)) 1 k";
    assert_eq!(pipeline(&mut cluster(), &[script]), ":0");
}

#[test]
fn pubsub_replies_in_a_script_as_outside() {
    let mut cluster = cluster();
    for words in ["NUMSUB news x", "NUMPAT", "CHANNELS", "CHANNELS x*", "SHARDNUMSUB news"] {
        let expected = call_at(&mut cluster, B, &format!("PUBSUB {words}"));
        for keys in ["0", "1 k", "2 k a"] {
            let script = format!("EVAL return(redis.call('pubsub',unpack(ARGV))) {keys} {words}");
            assert_eq!(pipeline(&mut cluster, &[&script]), expected, "{script}");
        }
    }
}

#[test]
fn a_script_that_ignores_the_number_waits_for_no_other_node() {
    let mut cluster = cluster();
    cluster.pause(requests(A, C));
    assert_eq!(pipeline(&mut cluster, &["EVAL redis.call('publish','z',1) 1 k"]), "$-1");
}

#[test]
fn a_script_fails_without_effect_if_a_live_node_does_not_count() {
    for keys in ["1 k", "2 k news"] {
        let mut cluster = cluster();
        let client = cluster.client(A);
        cluster.pause(requests(A, C));
        submit(&mut cluster, client, &format!("{COUNT} {keys}"));
        submit(&mut cluster, client, "INCR k");
        cluster.run();
        cluster.wait(Duration::from_secs(2));
        cluster.run_held_requests();
        let replies = read(&mut cluster, client);
        assert!(replies.starts_with("-CLUSTERDOWN ") && replies.ends_with(" :1"), "{replies}");
    }
}

#[test]
fn a_script_counts_a_node_whose_link_has_broken_but_none_that_has_left() {
    for (has_left, count) in [(false, ":2"), (true, ":1")] {
        let mut cluster = cluster();
        let client = cluster.client(B);
        cluster.pause(requests(A, C));
        cluster.send(client, &["EVAL", "return redis.call('pubsub','numsub','news')[2]", "1", "k"]);
        if has_left {
            cluster.remove_peer(A, C);
        } else {
            cluster.break_link(A, C);
        }
        cluster.wait(Duration::from_millis(50));
        cluster.run_held_requests();
        assert_eq!(read(&mut cluster, client), count);
    }
}

#[test]
fn a_script_that_waits_for_the_number_runs_once_at_the_next_leader() {
    let mut cluster = cluster();
    let client = cluster.client(B);
    cluster.pause(requests(A, C));
    submit(&mut cluster, client, &format!("{COUNT} 1 k"));
    submit(&mut cluster, client, "GET k");
    cluster.run();
    cluster.transfer(A, B);
    assert_eq!(cluster.finish(client), b":3\r\n$1\r\n1\r\n");
}
