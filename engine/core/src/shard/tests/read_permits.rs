//! What waits for a read permit, and what ends one.

use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::settings::Switch;
use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::cluster::{A, B, C, Cluster, Connection, requests, slot};
use super::messaging::{call, call_at, read};
use crate::shard::Members;

const BID: &str =
    "EVAL return(redis.call('GET',KEYS[1])and(redis.call('INCR',KEYS[2]))) 2 state {k}n";

/// `B` holds a permit for the slot, in which `k` exists.
pub(super) fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        cluster.set_states(node, [Alive; 3]);
        cluster.shard(node).env.context.settings.local_reads = Switch::ON;
    }
    assert_eq!(call_at(&mut cluster, A, "SET k old"), "+OK");
    assert!(gets_permit(&mut cluster));
    cluster
}

/// `A` also has the key `state` in another slot, and its messages do not reach `B`.
fn auction() -> Cluster {
    let mut cluster = cluster();
    cluster.create_slot(A, slot_of(b"state"));
    assert_eq!(call_at(&mut cluster, A, "SET state open"), "+OK");
    cluster.pause(requests(A, B));
    cluster
}

/// Sends commands to `A`, of which the last must wait.
fn begin(cluster: &mut Cluster, commands: &str) -> Connection {
    let client = cluster.client(A);
    let replies: Vec<_> = commands.split("; ").map(|it| call(cluster, client, it)).collect();
    cluster.retry();
    assert_eq!(replies.last().unwrap(), "", "{commands}");
    client
}

fn finish(cluster: &mut Cluster, client: Connection) -> String {
    cluster.resume(requests(A, B));
    (0..8).for_each(|_| cluster.retry());
    read(cluster, client)
}

fn gets_permit(cluster: &mut Cluster) -> bool {
    (0..5).any(|_| {
        cluster.retry();
        has_permit(cluster)
    })
}

pub(super) fn has_permit(cluster: &mut Cluster) -> bool {
    let shard = cluster.shard(B);
    let (context, slot_index) = (&shard.env.context, shard.slots.slot_index(slot()));
    shard.slots.has_read_permit(context, slot_index, context.now.moment)
}

#[test]
fn a_prefix_is_invalidated_only_when_no_follower_reads_the_old_value() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call(&mut cluster, client, "HELLO 3");
    assert_eq!(call(&mut cluster, client, "CLIENT TRACKING ON BCAST"), "+OK");
    cluster.pause(requests(A, B));
    call_at(&mut cluster, A, "SET k new");
    assert!(has_permit(&mut cluster));
    assert_eq!(read(&mut cluster, client), "");
    cluster.resume(requests(A, B));
    assert_eq!(read(&mut cluster, client), ">2 $10 invalidate *1 $1 k");
}

#[test]
fn a_prefix_is_confirmed_only_when_no_follower_reads_an_old_value() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call(&mut cluster, client, "HELLO 3");
    cluster.pause(requests(A, B));
    call_at(&mut cluster, A, "SET k new");
    assert_eq!(call(&mut cluster, client, "CLIENT TRACKING ON BCAST"), "");
    cluster.resume(requests(A, B));
    assert_eq!(read(&mut cluster, client), "+OK");
}

#[test]
fn a_script_lists_no_key_that_a_follower_would_not_find() {
    let mut cluster = cluster();
    Slot::all().filter(|other| *other != slot()).for_each(|other| cluster.create_slot(A, other));
    let client = cluster.client(A);
    cluster.pause(requests(A, B));
    call_at(&mut cluster, A, "SET {k}new 1");
    assert_eq!(call(&mut cluster, client, "EVAL return(redis.call('KEYS','*new')) 0"), "");
    for expected in ["", "*1 $6 {k}new"] {
        // A sweep takes many turns.
        (0..1000).for_each(|_| cluster.run());
        assert_eq!(read(&mut cluster, client), expected);
        cluster.resume(requests(A, B));
    }
}

/// A slot is recovered because its leader has left or was replaced.
#[test]
fn a_recovery_poll_ends_the_lease_from_a_former_member() {
    let mut cluster = cluster();
    let context = &mut cluster.shard(B).env.context;
    let mut members = Members::clone(&context.members);
    members.nodes.retain(|it| it.id != A);
    context.members = Arc::new(members);
    assert!(has_permit(&mut cluster));
    cluster.shard(B).slots.end_read_lease_for(slot());
    assert!(!has_permit(&mut cluster));
}

/// Otherwise a rebalancing would suspend every follower that is over 10 ms away.
#[test]
fn the_round_trip_of_a_revocation_before_a_transfer_is_no_stall() {
    let mut cluster = cluster();
    cluster.pause(requests(B, A));
    cluster.step(A, Step::Transfer(B));
    (0..3).for_each(|_| cluster.wait(Duration::from_millis(10)));
    assert!(cluster.group(A).is_leader());
    cluster.resume(requests(B, A));
    assert!(cluster.group(B).serves());
    assert_eq!(cluster.shard(A).env.context.counters.permit_stall_micros, 0);
}

#[test]
fn a_read_key_stays_locked_while_a_follower_serves_a_written_key() {
    for (commands, reply) in [
        (BID, ":1"),
        ("WATCH state; MULTI; INCR {k}n; EXEC", "*1 :1"),
        // Two written slots commit in parallel.
        ("WATCH state; MULTI; INCR {k}n; INCR total; EXEC", "*2 :1 :1"),
    ] {
        let mut cluster = auction();
        cluster.create_slot(A, slot_of(b"total"));
        let bidder = begin(&mut cluster, commands);
        let closer = begin(&mut cluster, "SET state closed");
        assert!(has_permit(&mut cluster));
        assert_eq!(finish(&mut cluster, bidder), reply);
        assert_eq!(read(&mut cluster, closer), "+OK");
    }
}

#[test]
fn a_read_key_stays_locked_while_a_follower_lacks_a_value_that_was_read() {
    let mut cluster = auction();
    begin(&mut cluster, "SET k new");
    let reader = begin(&mut cluster, "MULTI; GET state; GET k; EXEC");
    begin(&mut cluster, "SET state closed");
    assert!(has_permit(&mut cluster));
    assert_eq!(finish(&mut cluster, reader), "*2 $4 open $3 new");
}

#[test]
fn a_transaction_that_reads_committed_values_awaits_no_permit() {
    let mut cluster = auction();
    let client = cluster.client(A);
    let script = "EVAL return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])} 2 state k";
    assert_eq!(call(&mut cluster, client, script), "*2 $4 open $3 old");
}

#[test]
fn a_pop_confirms_its_empty_keys_only_when_no_follower_serves_its_element() {
    let mut cluster = cluster();
    cluster.create_slot(A, slot_of(b"e"));
    assert_eq!(call_at(&mut cluster, A, "RPUSH {k}list old"), ":1");
    assert!(gets_permit(&mut cluster));
    cluster.pause(requests(A, B));
    let client = begin(&mut cluster, "LMPOP 8 e {e}2 {e}3 {e}4 {e}5 {e}6 {e}7 {k}list LEFT");
    assert_eq!(call_at(&mut cluster, A, "RPUSH e new"), ":1");
    assert!(has_permit(&mut cluster));
    assert_eq!(finish(&mut cluster, client), "*2 $1 e *1 $3 new");
}

#[test]
fn a_read_key_must_not_expire_while_a_follower_serves_a_written_key() {
    let multi = ("MULTI; EXISTS state; INCR {k}n; EXEC", "*2 :0 :1");
    for (commands, reply) in [(BID, "$-1"), multi] {
        let mut cluster = auction();
        assert_eq!(call_at(&mut cluster, A, "PEXPIRE state 2"), ":1");
        let bidder = begin(&mut cluster, commands);
        cluster.advance_wall_clock(Duration::from_millis(5));
        cluster.retry();
        assert_eq!(finish(&mut cluster, bidder), reply);
    }
}

#[test]
fn a_slot_issues_no_permit_from_a_write_until_its_abort() {
    let mut cluster = cluster();
    cluster.create_slot(C, slot_of(b"state"));
    cluster.wait(Duration::from_millis(100));
    let client = cluster.client(A);
    assert_eq!(call(&mut cluster, client, "WATCH state"), "+OK");
    assert_eq!(call_at(&mut cluster, C, "SET state closed"), "+OK");
    cluster.pause(requests(A, C));
    let replies = ["MULTI", "SET k new", "EXEC"].map(|it| call(&mut cluster, client, it));
    assert_eq!(replies, ["+OK", "+QUEUED", ""]);
    cluster.retry();
    assert!(!gets_permit(&mut cluster));
    cluster.resume(requests(A, C));
    assert_eq!(read(&mut cluster, client), "*-1");
    assert!(gets_permit(&mut cluster));
}

#[test]
fn a_holder_stalls_if_it_returns_a_permit_later_than_usual() {
    let mut cluster = auction();
    for (millis, is_stall) in [(30, false), (30, false), (60, true)] {
        cluster.pause(requests(A, B));
        let bidder = begin(&mut cluster, BID);
        (0..millis).for_each(|_| cluster.wait(Duration::from_millis(1)));
        assert!(finish(&mut cluster, bidder).starts_with(':') && gets_permit(&mut cluster));
        assert_eq!(cluster.shard(A).env.context.counters.permit_stall_micros > 0, is_stall);
    }
}
