//! No write takes effect after its client has got `UNKNOWN` and has read the old value.

use std::time::Duration;

use piccolo_ring::group::Group;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use super::messaging::{call, call_at, read};
use super::read_permits::{self, has_permit};

const STEP: Duration = Duration::from_millis(50);

/// Sends a write to `C`, which does not reach the leader yet.
fn send_delayed_write(cluster: &mut Cluster) -> Connection {
    let client = cluster.client(C);
    cluster.pause(requests(C, A));
    assert_eq!(call(cluster, client, "SET k new"), "");
    client
}

/// Advances the clock until the client has a reply, which must be `UNKNOWN`. Returns the time.
fn await_unknown(cluster: &mut Cluster, client: Connection) -> Duration {
    for steps in 0..200 {
        let reply = read(cluster, client);
        if !reply.is_empty() {
            assert!(reply.starts_with("-UNKNOWN "), "{reply}");
            return STEP * steps;
        }
        cluster.wait(STEP);
    }
    panic!("the client has no reply");
}

#[test]
fn a_write_that_arrives_after_its_timeout_is_not_executed() {
    let mut cluster = Cluster::new();
    let client = send_delayed_write(&mut cluster);
    await_unknown(&mut cluster, client);
    cluster.resume(requests(C, A));
    assert_eq!(call_at(&mut cluster, A, "GET k"), "$-1");
}

#[test]
fn a_write_that_arrives_late_but_in_time_is_executed() {
    let mut cluster = Cluster::new();
    cluster.wait(Duration::from_mins(10));
    let client = send_delayed_write(&mut cluster);
    cluster.wait(Duration::from_secs(4));
    cluster.resume(requests(C, A));
    assert_eq!(read(&mut cluster, client), "+OK");
}

#[test]
fn a_delayed_reading_of_the_clock_fails_no_write() {
    let mut cluster = Cluster::new();
    cluster.shard(C).clients.forwarder.set_leader_wait(Duration::from_millis(200));
    cluster.pause(replies(A, C));
    cluster.wait(Duration::from_secs(1));
    call_at(&mut cluster, C, "GET k");
    cluster.wait(Duration::from_millis(300));
    cluster.resume(replies(A, C));
    let client = cluster.client(C);
    assert_eq!(call(&mut cluster, client, "INCR k"), "");
    assert_eq!(cluster.finish(client), b":1\r\n");
}

#[test]
fn a_write_that_arrives_on_a_broken_link_is_not_executed() {
    let mut cluster = Cluster::new();
    let client = send_delayed_write(&mut cluster);
    let (old_link, bytes) = cluster.abandon_link(C, A);
    assert_eq!(await_unknown(&mut cluster, client), Duration::ZERO);
    cluster.receive(old_link, &bytes);
    assert_eq!(call_at(&mut cluster, A, "GET k"), "$-1");
}

#[test]
fn a_write_that_another_leader_has_canceled_is_not_executed_after_a_reelection() {
    let mut cluster = Cluster::new();
    let client = send_delayed_write(&mut cluster);
    cluster.transfer(A, B);
    let (old_link, bytes) = cluster.abandon_link(C, A);
    assert_eq!(await_unknown(&mut cluster, client), Duration::ZERO);
    cluster.transfer(B, A);
    cluster.receive(old_link, &bytes);
    assert_eq!(call_at(&mut cluster, A, "GET k"), "$-1");
}

#[test]
fn a_write_of_an_earlier_term_is_sent_again_in_order() {
    let mut cluster = Cluster::new();
    let client = send_delayed_write(&mut cluster);
    call(&mut cluster, client, "GET k");
    cluster.transfer(A, B);
    cluster.transfer(B, A);
    assert_eq!(cluster.finish(client), b"+OK\r\n$3\r\nnew\r\n");
}

#[test]
fn a_write_that_cannot_be_canceled_times_out() {
    let mut cluster = Cluster::new();
    let client = send_delayed_write(&mut cluster);
    cluster.close_link(C, A);
    assert_eq!(await_unknown(&mut cluster, client).as_secs(), 5);
}

#[test]
fn a_cancellation_waits_for_the_holder_of_a_permit() {
    let mut cluster = read_permits::cluster();
    let client = cluster.client(C);
    cluster.pause(requests(A, B));
    cluster.pause(replies(A, C));
    call(&mut cluster, client, "SET k new");
    cluster.break_link(C, A);
    assert!(has_permit(&mut cluster));
    assert_eq!(read(&mut cluster, client), "");
    cluster.resume(requests(A, B));
    assert_eq!(await_unknown(&mut cluster, client), Duration::ZERO);
}

#[test]
fn a_deposed_leader_reports_no_unknown_outcome_while_a_permit_lasts() {
    let mut cluster = read_permits::cluster();
    let client = cluster.client(A);
    cluster.pause(requests(A, B));
    call(&mut cluster, client, "SET k new");
    cluster.act(A, Group::step_down);
    await_unknown(&mut cluster, client);
    assert!(!has_permit(&mut cluster));
}

#[test]
fn a_write_with_a_short_timeout_starts_only_without_permits() {
    let mut cluster = read_permits::cluster();
    cluster.shard(A).clients.forwarder.set_leader_wait(Duration::from_millis(200));
    let (client, last) = (cluster.client(A), cluster.group(A).last());
    cluster.pause(requests(A, B));
    call(&mut cluster, client, "SET k new");
    cluster.wait(STEP);
    assert_eq!(cluster.group(A).last(), last);
    assert_eq!(cluster.finish(client), b"+OK\r\n");
}
