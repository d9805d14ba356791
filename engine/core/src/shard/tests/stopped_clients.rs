//! The reply to CLIENT KILL or CLIENT PAUSE follows all commands that it forbids. `sim
//! administration` covers the changes of users.

use std::time::Duration;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use super::messaging::{call, call_at, read};
use super::transactions::{begin_increments, cluster};

const TICK: Duration = Duration::from_millis(50);

fn wait_ticks(cluster: &mut Cluster, count: usize) {
    (0..count).for_each(|_| cluster.wait(TICK));
}

/// Sends a write to `C`, which does not reach the leader yet. Returns an administrator at `C`.
fn send_delayed_write(cluster: &mut Cluster) -> (Connection, Connection) {
    let (client, administrator) = (cluster.client(C), cluster.client(C));
    cluster.pause(requests(C, A));
    assert_eq!(call(cluster, client, "SET k new"), "");
    (client, administrator)
}

/// Begins a transaction at `C` that has not got its lock from `A` yet.
fn begin_delayed_transaction(cluster: &mut Cluster) -> Connection {
    cluster.pause(replies(A, C));
    begin_increments(cluster, C, "a", 4)
}

#[test]
fn the_reply_waits_for_a_write_in_flight() {
    for (command, reply) in [("CLIENT KILL TYPE normal", ":1"), ("CLIENT PAUSE 9 WRITE", "+OK")] {
        let mut cluster = cluster();
        let (_, administrator) = send_delayed_write(&mut cluster);
        assert_eq!(call(&mut cluster, administrator, command), "");
        cluster.resume(requests(C, A));
        cluster.wait(TICK);
        assert_eq!(read(&mut cluster, administrator), reply);
        assert_eq!(call_at(&mut cluster, A, "GET k"), "$3 new");
    }
}

#[test]
fn the_reply_is_unknown_if_a_write_has_not_ended_in_five_seconds_and_a_repeat_waits_again() {
    let mut cluster = cluster();
    cluster.shard(C).clients.forwarder.set_leader_wait(Duration::from_secs(10));
    let (_, administrator) = send_delayed_write(&mut cluster);
    call(&mut cluster, administrator, "CLIENT KILL TYPE normal");
    wait_ticks(&mut cluster, 98);
    assert_eq!(read(&mut cluster, administrator), "");
    wait_ticks(&mut cluster, 3);
    assert!(read(&mut cluster, administrator).starts_with("-UNKNOWN the change is in force"));
    assert_eq!(call(&mut cluster, administrator, "CLIENT KILL TYPE normal"), "");
    cluster.resume(requests(C, A));
    cluster.wait(TICK);
    assert_eq!(read(&mut cluster, administrator), ":0");
}

#[test]
fn a_pause_of_writes_does_not_wait_for_a_read() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    cluster.pause(requests(C, A));
    call(&mut cluster, client, "GET k");
    assert_eq!(call_at(&mut cluster, C, "CLIENT PAUSE 1000 WRITE"), "+OK");
    assert_eq!(call_at(&mut cluster, C, "CLIENT PAUSE 1000 ALL"), "");
}

#[test]
fn the_timeout_of_a_pause_counts_from_its_reply() {
    let mut cluster = cluster();
    let (_, administrator) = send_delayed_write(&mut cluster);
    call(&mut cluster, administrator, "CLIENT PAUSE 500 WRITE");
    let writer = cluster.client(C);
    call(&mut cluster, writer, "SET a 1");
    wait_ticks(&mut cluster, 20);
    cluster.resume(requests(C, A));
    cluster.wait(TICK);
    assert_eq!(read(&mut cluster, administrator), "+OK");
    wait_ticks(&mut cluster, 8);
    assert_eq!(read(&mut cluster, writer), "");
    wait_ticks(&mut cluster, 3);
    assert_eq!(read(&mut cluster, writer), "+OK");
}

#[test]
fn the_transaction_of_a_killed_client_aborts_if_it_lacks_a_lock() {
    let mut cluster = cluster();
    begin_delayed_transaction(&mut cluster);
    assert_eq!(call_at(&mut cluster, C, "CLIENT KILL TYPE normal"), ":1");
    cluster.resume(replies(A, C));
    wait_ticks(&mut cluster, 4);
    assert_eq!(call_at(&mut cluster, C, "MGET a k"), "*2 $-1 $-1");
}

#[test]
fn the_transaction_of_a_client_that_has_gone_commits_unless_a_kill_comes_first() {
    for (kills, values) in [(false, "*2 $1 1 $1 1"), (true, "*2 $-1 $-1")] {
        let mut cluster = cluster();
        let client = begin_delayed_transaction(&mut cluster);
        cluster.disconnect(client);
        if kills {
            assert_eq!(call_at(&mut cluster, C, "CLIENT KILL TYPE normal"), ":0");
        }
        cluster.resume(replies(A, C));
        wait_ticks(&mut cluster, 4);
        assert_eq!(call_at(&mut cluster, C, "MGET a k"), values);
    }
}

#[test]
fn a_paused_transaction_releases_its_locks_and_commits_after_the_pause() {
    let mut cluster = cluster();
    let client = begin_delayed_transaction(&mut cluster);
    assert_eq!(call_at(&mut cluster, C, "CLIENT PAUSE 60000 WRITE"), "+OK");
    cluster.resume(replies(A, C));
    wait_ticks(&mut cluster, 4);
    assert_eq!(call_at(&mut cluster, B, "MGET a k"), "*2 $-1 $-1");
    call_at(&mut cluster, C, "CLIENT UNPAUSE");
    wait_ticks(&mut cluster, 4);
    assert_eq!(read(&mut cluster, client), "*2 :1 :1");
}

#[test]
fn a_pause_waits_for_a_commit_that_has_begun_after_its_client_has_gone() {
    let mut cluster = cluster();
    let client = begin_delayed_transaction(&mut cluster);
    cluster.disconnect(client);
    cluster.pause(requests(C, A));
    cluster.resume(replies(A, C));
    let administrator = cluster.client(C);
    assert_eq!(call(&mut cluster, administrator, "CLIENT PAUSE 60000 WRITE"), "");
    cluster.resume(requests(C, A));
    wait_ticks(&mut cluster, 4);
    assert_eq!(read(&mut cluster, administrator), "+OK");
    assert_eq!(call_at(&mut cluster, B, "MGET a k"), "*2 $1 1 $1 1");
}

#[test]
fn a_paused_pop_leaves_an_element_to_the_client_of_another_node() {
    let mut cluster = cluster();
    let (paused, other) = (cluster.client(C), cluster.client(B));
    call(&mut cluster, paused, "BLPOP k 0");
    call(&mut cluster, other, "BLPOP k 0");
    assert_eq!(call_at(&mut cluster, C, "CLIENT PAUSE 60000 WRITE"), "+OK");
    call_at(&mut cluster, A, "RPUSH k first second");
    wait_ticks(&mut cluster, 4);
    assert_eq!(read(&mut cluster, paused), "");
    assert_eq!(read(&mut cluster, other), "*2 $1 k $5 first");
    call_at(&mut cluster, C, "CLIENT UNPAUSE");
    wait_ticks(&mut cluster, 2);
    assert_eq!(read(&mut cluster, paused), "*2 $1 k $6 second");
}
