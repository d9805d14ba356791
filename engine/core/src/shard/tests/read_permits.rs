//! What waits for a read permit, and what ends one.

use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::settings::Switch;
use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_schema::ids::Slot;

use super::cluster::{A, B, C, Cluster, requests, slot};
use super::messaging::{call, call_at, read};
use crate::shard::Members;

/// `B` holds a permit for the slot, in which `k` exists.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        cluster.set_states(node, [Alive; 3]);
        cluster.shard(node).env.context.settings.local_reads = Switch::ON;
    }
    assert_eq!(call_at(&mut cluster, A, "SET k old"), "+OK");
    assert!((0..5).any(|_| {
        cluster.retry();
        has_permit(&mut cluster)
    }));
    cluster
}

fn has_permit(cluster: &mut Cluster) -> bool {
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
