//! Blocked clients and subscribers on real nodes.

use crate::harness::resp::command;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};

/// Enough queues and channels that every node leads some.
const NAMES: usize = 24;

#[test]
fn waiters_and_subscribers_survive_the_death_of_another_node() {
    let mut cluster = Cluster::start("messaging", 3, &["--shards=2"]);
    let names: Vec<String> = (0..NAMES).map(|number| format!("name{number}")).collect();
    let mut subscriber = cluster.nodes[0].connect();
    let waiters = names.iter().map(|name| {
        assert_eq!(subscriber.call(&["SUBSCRIBE", name]).error(), None);
        let mut waiter = cluster.nodes[0].connect();
        waiter.send(&command(&["BRPOP", "empty", name, "0"])).unwrap();
        waiter
    });
    let mut waiters: Vec<_> = waiters.collect();
    until(HANG_TIMEOUT, "all waiters are blocked", || {
        let info = cluster.nodes[0].connect().call(&["INFO", "clients"]).text();
        info.contains(&format!("blocked_clients:{NAMES}")).then_some(()).ok_or(info)
    });
    cluster.nodes[2].kill();

    let mut producer = cluster.nodes[0].connect();
    let array =
        |words: &[&str]| Reply::Array(words.iter().map(|it| Reply::bulk(it.as_bytes())).collect());
    for (name, waiter) in names.iter().zip(&mut waiters) {
        // A read waits for the election, so the push that follows has a known outcome.
        assert_eq!(producer.call_retrying(&["LLEN", name]), Reply::Integer(0));
        assert_eq!(producer.call_retrying(&["LPUSH", name, "job"]), Reply::Integer(1));
        assert_eq!(waiter.receive().unwrap(), array(&[name, "job"]));
        assert_eq!(producer.call_retrying(&["PUBLISH", name, "done"]), Reply::Integer(1));
        assert_eq!(subscriber.receive().unwrap(), array(&["message", name, "done"]));
    }
}

#[test]
fn a_client_that_closes_with_much_input_behind_its_blocking_command_gets_no_element() {
    let node = Node::start_single("messaging-eof", &[]);
    let (mut client, mut producer) = (node.connect(), node.connect());
    let mut wait_for_blocked_clients = |count: usize| {
        until(HANG_TIMEOUT, "the number of blocked clients", || {
            let info = producer.call(&["INFO", "clients"]).text();
            info.contains(&format!("blocked_clients:{count}")).then_some(()).ok_or(info)
        });
    };
    client.send(&command(&["BRPOP", "jobs", "0"])).unwrap();
    wait_for_blocked_clients(1);
    // Slightly more than a node reads from a waiting client.
    client.send(&b"PING\r\n".repeat((1 << 20) / 6 + 1000)).unwrap();
    drop(client);
    wait_for_blocked_clients(0);
    assert_eq!(producer.call(&["LPUSH", "jobs", "job"]), Reply::Integer(1));
    assert_eq!(producer.call(&["LLEN", "jobs"]), Reply::Integer(1));
}
