//! The commands of one connection on one slot execute in the order sent, also across a leader
//! transfer, an election or a slot migration.
//!
//! Each test scripts a schedule in which a single mechanism keeps that order, and
//! `tests/checks/mutants` removes each mechanism. Replies always leave in the order of the
//! commands, so the replies to pipelined `INCR`s show the order of execution.

use std::time::Duration;

use piccolo_ring::group::{Lane, Step};
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::kv::{self, Answer, GetKind, Hello, Item, Op, PREFACE, PROTOCOL, Request};
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::link::RequestKind;
use piccolo_schema::slot_message::{Body, SlotMessage};
use piccolo_schema::time::{Moment, Now};

use super::cluster::{A, B, C, Cluster, Connection, KEY, replies, requests, slot};
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::Requester;
use crate::shard::replicas::local_slot::Queueing;
use crate::shard::testing::{NO_REQUEST, connect, leader, send_line, serve, work};
use crate::shard::{LEADER_WAIT_MAX, protocol};

const INCR: &[&str] = &["INCR", KEY];

/// A value that sends its command over the bulk link.
fn large() -> String {
    "x".repeat(ORDINARY_BYTES_MAX)
}

#[track_caller]
fn assert_replies(cluster: &mut Cluster, client: Connection, expected: &[&str]) {
    let received = String::from_utf8(cluster.finish(client)).unwrap();
    assert_eq!(received.lines().collect::<Vec<_>>(), expected);
}

/// The writes from `C` to `A` name no term, like reads.
/// Otherwise `A` would redirect them after any election, whatever the mechanism under test does.
fn cluster_with_writes_for_any_term() -> Cluster {
    let pipes = [requests(C, A), requests(C, A).bulk()];
    let mut cluster = Cluster::with_paused(&pipes);
    cluster.shard(A).env.context.switches.no_link_clocks = true;
    for pipe in pipes {
        cluster.resume(pipe);
    }
    cluster
}

/// A client of `C` has sent two `INCR`s to `A`. `A` has redirected the first while `B` led, and
/// leads again. The redirect and the second `INCR` are in flight.
fn first_of_two_redirected() -> (Cluster, Connection) {
    let mut cluster = cluster_with_writes_for_any_term();
    let client = cluster.client(C);
    cluster.pause(requests(C, A));
    cluster.pause(replies(A, C));
    cluster.send(client, INCR);
    cluster.send(client, INCR);
    cluster.transfer(A, B);
    cluster.pass_one(requests(C, A));
    cluster.transfer(B, A);
    (cluster, client)
}

#[test]
fn the_fence_redirects_a_request_sent_behind_a_redirected_one() {
    let (mut cluster, client) = first_of_two_redirected();
    cluster.pass_one(requests(C, A));
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn the_fence_outlives_every_request() {
    let (mut cluster, client) = first_of_two_redirected();
    // The largest command waits 8 s longer than others.
    let last_deadline = Moment(0) + LEADER_WAIT_MAX + Duration::from_secs(8);
    let slots = &mut cluster.shard(A).slots;
    let slot_index = slots.slot_index(slot());
    slots.local_slots[slot_index].remove_expired_fences(last_deadline);
    cluster.pass_one(requests(C, A));
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn another_node_does_not_lift_the_fence() {
    let (mut cluster, client) = first_of_two_redirected();
    let other = cluster.client(B);
    // If `A` redirected the first of these, its retry and the second would carry a later round.
    for _ in 0..2 {
        cluster.send(other, &["INCR", "{k}other"]);
        cluster.retry();
    }
    cluster.pass_one(requests(C, A));
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_request_on_the_other_link_does_not_lift_the_fence() {
    let (mut cluster, client) = first_of_two_redirected();
    // `C` starts the next round. Its retry queues behind the second INCR.
    cluster.resume(replies(A, C));
    cluster.retry();
    let other = cluster.client(C);
    cluster.send(other, &["SET", "{k}other", &large()]);
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_new_leader_executes_held_requests_before_a_later_one() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    cluster.pause(requests(A, B));
    cluster.step(A, Step::Transfer(B));
    cluster.pass_one(requests(A, B));
    assert!(cluster.group(B).is_leader() && !cluster.group(B).serves());
    cluster.send(client, INCR);
    cluster.send(client, INCR);
    cluster.pause(requests(C, B));
    cluster.send(client, INCR);
    // The acknowledgement that lets `B` serve and the third INCR arrive before the same turn.
    cluster.deliver_one(requests(A, B));
    assert!(cluster.group(B).serves());
    cluster.deliver_one(requests(C, B));
    assert_replies(&mut cluster, client, &[":1", ":2", ":3"]);
}

#[test]
fn a_full_queue_is_executed_before_the_request_that_does_not_fit() {
    let mut shard = leader(Now::default());
    let [first, second] =
        [b'1', b'2'].map(|byte| protocol::encode_command(&[b"SET", b"k", &vec![byte; 33 << 20]]));
    let (slot_index, requester) =
        (shard.slots.slot_index(slot()), Requester { shard: 0, address: NO_REQUEST });
    assert!(shard.slots.local_slots[slot_index].hold_request(
        &work(b"k", RequestKind::Command, &first),
        requester,
        Queueing::InOrder
    ));
    serve(&mut shard, NO_REQUEST, &work(b"k", RequestKind::Command, &second));
    shard.turn();
    let client = connect(&mut shard);
    assert_eq!(send_line(&mut shard, client, "GETRANGE k 0 0"), "$1\r\n2\r\n");
}

#[test]
fn requests_redirected_in_reverse_order_are_retried_in_the_order_sent() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    cluster.pause(requests(B, A));
    cluster.pause(requests(B, C));
    cluster.step(A, Step::Transfer(B));
    assert!(cluster.group(A).should_hold_commands());
    cluster.send(client, INCR);
    cluster.pause(requests(C, A));
    cluster.send(client, INCR);
    // `A` learns of `B`, and redirects the second INCR before its next turn redirects the first.
    cluster.deliver_one(requests(B, A));
    assert_eq!(cluster.group(A).leader(), B);
    cluster.deliver_one(requests(C, A));
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

/// `A` has redirected two `INCR`s of a client of `C`. `C` has retried the first at `B`, the new
/// leader. That retry and the second redirect are in flight.
fn first_of_two_retried() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    for pipe in [requests(C, A), replies(A, C), requests(C, B)] {
        cluster.pause(pipe);
    }
    cluster.send(client, INCR);
    cluster.send(client, INCR);
    cluster.transfer(A, B);
    cluster.pass_one(requests(C, A));
    cluster.resume(requests(C, A));
    cluster.pass_one(replies(A, C));
    (cluster, client)
}

#[test]
fn a_retry_waits_for_an_earlier_request_at_another_node() {
    let (mut cluster, client) = first_of_two_retried();
    cluster.transfer(B, A);
    cluster.resume(replies(A, C));
    cluster.retry();
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_retry_waits_for_an_earlier_request_of_an_earlier_round() {
    let (mut cluster, client) = first_of_two_retried();
    let other = cluster.client(C);
    cluster.pause(requests(C, B).bulk());
    cluster.pause(replies(B, C));
    cluster.send(other, &["SET", "{k}other", &large()]);
    // `B` redirects both. `C` receives only the redirect of the SET, which ends the round.
    cluster.transfer(B, A);
    cluster.resume(requests(C, B));
    cluster.resume(requests(C, B).bulk());
    cluster.transfer(A, B);
    cluster.resume(replies(A, C));
    cluster.retry();
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_small_retry_waits_for_a_large_one() {
    // `C` knows no leader, and parks both commands.
    let mut cluster = Cluster::with_paused(&[requests(A, C)]);
    let client = cluster.client(C);
    cluster.send(client, &["SET", KEY, &large()]);
    cluster.send(client, &["DEL", KEY]);
    cluster.pause(requests(C, A).bulk());
    cluster.resume(requests(A, C));
    cluster.retry();
    assert_replies(&mut cluster, client, &["+OK", ":1"]);
}

#[test]
fn a_small_command_waits_for_a_large_one() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    cluster.pause(requests(C, A).bulk());
    cluster.send(client, &["SET", KEY, &large()]);
    cluster.send(client, &["DEL", KEY]);
    assert_replies(&mut cluster, client, &["+OK", ":1"]);
}

#[test]
fn a_read_is_not_retried_past_a_write() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    cluster.pause(replies(A, C));
    for command in [&["GET", KEY], INCR, &["GET", KEY]] {
        cluster.send(client, command);
    }
    // `A` has executed all three, and `C` gets none of the replies in time.
    let shard = cluster.shard(C);
    shard.clients.forwarder.on_link_lost(
        &mut shard.clients.connections,
        &mut shard.env,
        A,
        Lane::Ordinary,
    );
    cluster.retry();
    let errors =
        [ClusterError::ReadLost, ClusterError::OutcomeUnknown].map(|error| format!("-{error}"));
    assert_replies(&mut cluster, client, &[&errors[0], &errors[1], "$1", "1"]);
}

#[test]
fn a_command_waits_behind_a_parked_one() {
    let mut cluster = Cluster::with_paused(&[requests(C, A)]);
    let client = cluster.client(C);
    cluster.send(client, INCR);
    cluster.resume(requests(C, A));
    cluster.send(client, INCR);
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_command_waits_for_an_earlier_one_at_the_old_leader() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    cluster.pause(requests(C, A));
    cluster.send(client, INCR);
    cluster.transfer(A, B);
    cluster.send(client, INCR);
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

#[test]
fn a_command_waits_for_an_earlier_one_that_was_parked_and_rerouted() {
    let mut cluster = Cluster::with_paused(&[requests(C, A)]);
    let client = cluster.client(C);
    cluster.send(client, INCR);
    cluster.transfer(A, B);
    cluster.pause(requests(C, B));
    cluster.retry();
    // The route is the one that the first INCR had, and nothing has been redirected.
    cluster.transfer(B, A);
    cluster.resume(requests(C, A));
    cluster.send(client, INCR);
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

/// No route changes at `C`: a deposed leader knows no other leader, and then wins the election.
#[test]
fn a_command_waits_for_an_earlier_one_of_an_earlier_round() {
    let mut cluster = cluster_with_writes_for_any_term();
    let (other, client) = (cluster.client(C), cluster.client(C));
    let route = cluster.group(A).route();
    let (era, term) = (route.era, route.term.next());
    let message = SlotMessage { slot: slot(), era, term, body: Body::NOT_HELD };
    cluster.act(A, |group, grants, out| group.receive(B, message, 0, grants, out));
    cluster.pause(replies(A, C));
    cluster.send(other, &["INCR", "{k}other"]);
    cluster.send(client, INCR);
    // The other client's redirect ends the round. The redirect of the first INCR is late.
    cluster.pause(requests(C, A));
    cluster.pass_one(replies(A, C));
    cluster.retry();
    cluster.send(client, INCR);
    cluster.campaign(A);
    assert!(cluster.group(A).serves());
    cluster.resume(requests(C, A));
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

/// No route changes at `B`: its pre-vote fails, and it follows the same leader again.
#[test]
fn a_command_waits_for_an_earlier_one_that_a_local_candidate_held() {
    let mut cluster = Cluster::new();
    let client = cluster.client(B);
    cluster.pause(requests(A, B));
    cluster.campaign(B);
    assert!(cluster.group(B).should_hold_commands());
    cluster.send(client, INCR);
    cluster.deliver_one(requests(A, B));
    assert_eq!(cluster.group(B).leader(), A);
    cluster.send(client, INCR);
    assert_replies(&mut cluster, client, &[":1", ":2"]);
}

/// Migrates the slot to `B` alone, where commands take the fast path. `A` redirects what `send`
/// sends from `B`, and the redirect stays in flight.
fn migrate_past(cluster: &mut Cluster, send: impl FnOnce(&mut Cluster)) {
    cluster.pause(requests(B, A));
    cluster.pause(replies(A, B));
    send(cluster);
    cluster.step(A, Step::Transfer(B));
    cluster.resume(requests(B, A));
    cluster.step(B, Step::Remove(A));
    assert!(cluster.group(B).is_alone());
}

/// A client of `B` whose `INCR` has missed the migration to `B`.
fn migrated_past_an_incr() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    let client = cluster.client(B);
    migrate_past(&mut cluster, |cluster| cluster.send(client, INCR));
    (cluster, client)
}

#[test]
fn a_local_command_waits_for_a_forwarded_one() {
    let (mut cluster, client) = migrated_past_an_incr();
    // The fast path replies at once, so a second INCR would read the same in either order.
    cluster.send(client, &["INCRBY", KEY, "10"]);
    assert_replies(&mut cluster, client, &[":1", ":11"]);
}

#[test]
fn a_multi_slot_command_waits_for_a_forwarded_one() {
    let (mut cluster, client) = migrated_past_an_incr();
    cluster.create_slot(B, slot_of(b"elsewhere"));
    cluster.send(client, &["EXISTS", KEY, "elsewhere"]);
    assert_replies(&mut cluster, client, &[":1", ":1"]);
}

#[test]
fn a_transaction_waits_for_a_forwarded_command() {
    let (mut cluster, client) = migrated_past_an_incr();
    for command in [&["MULTI"], INCR, &["EXEC"]] {
        cluster.send(client, command);
    }
    assert_replies(&mut cluster, client, &[":1", "+OK", "+QUEUED", "*1", ":2"]);
}

/// The numbers that a native client of `B` receives, by request id, when an increment misses the
/// migration to `B` and `second` follows it. A GET that finds the key counts as 1.
fn native_answers(second: Op<'_>) -> Vec<(u64, i64)> {
    let mut cluster = Cluster::new();
    let client = cluster.client(B);
    let mut hello = PREFACE.to_vec();
    kv::write_hello(
        &Hello { protocol: PROTOCOL, features: 0, name: "c", password: b"" },
        &mut hello,
    );
    cluster.receive(client, &hello);
    // A long frame passes both fast paths for reads: that for many requests, and that for one.
    let key = format!("{{k}}{}", "x".repeat(256));
    let send = |cluster: &mut Cluster, id, op| {
        let mut frame = Vec::new();
        kv::write_request(&Request { id, key: key.as_bytes(), op }, &mut frame);
        cluster.receive(client, &frame);
        cluster.run();
    };
    migrate_past(&mut cluster, |cluster| send(cluster, 1, Op::Increment(1)));
    send(&mut cluster, 2, second);
    let (received, mut answers) = (cluster.finish(client), Vec::new());
    let mut unread = received.strip_prefix(&PREFACE[..]).unwrap_or(&received);
    while let Some(bytes) = frame_bytes(unread).unwrap() {
        kv::read(&unread[..bytes], |item| {
            if let Item::Reply(reply) = item {
                let number = match reply.answer {
                    Answer::Number { value, .. } => value,
                    answer => matches!(answer, Answer::Entry(_)).into(),
                };
                answers.push((reply.id, number));
            }
        })
        .unwrap();
        unread = &unread[bytes..];
    }
    answers.sort_unstable();
    answers
}

#[test]
fn a_native_write_waits_for_a_forwarded_one() {
    assert_eq!(native_answers(Op::Increment(1)), [(1, 1), (2, 2)]);
}

#[test]
fn a_native_read_waits_for_a_forwarded_write() {
    assert_eq!(native_answers(Op::Get(GetKind::Whole)), [(1, 1), (2, 1)]);
}
