//! A change of leader: the writes that are in flight, and the replicas that are behind.

use std::time::Duration;

use piccolo_gossip::State::{Alive, Leaving, Suspect};
use piccolo_ring::group::ANY_RING;
use piccolo_schema::ids::{NodeId, Term};
use piccolo_schema::slot_message::Route;
use piccolo_schema::slot_message::{Body, SlotMessage};

use super::cluster::{A, B, C, Cluster, KEY, requests, slot};

#[test]
fn a_deposed_leader_does_not_acknowledge_an_uncommitted_write() {
    let mut cluster = Cluster::new();
    let client = cluster.client(A);
    cluster.pause(requests(A, B));
    cluster.send(client, &["SET", KEY, "v"]);
    cluster.act(A, |group, grants, out| {
        let (era, term) = (group.era(), group.term().next());
        let message = SlotMessage { slot: slot(), era, term, body: Body::NOT_HELD };
        group.receive(B, message, ANY_RING, grants, out);
    });
    let reply = String::from_utf8(cluster.finish(client)).unwrap();
    assert!(reply.starts_with("-UNKNOWN "), "{reply}");
}

/// `C` misses a change of `A`, and then `B` leads. Returns how many snapshots `B` has to send.
fn snapshots_after_a_missed_change(slot_bytes: usize) -> usize {
    let mut cluster = Cluster::new();
    cluster.add_learner(C, 2);
    let client = cluster.client(A);
    for part in 0..slot_bytes / 100_000 {
        cluster.send(client, &["SETRANGE", &format!("{{k}}{part}"), "100000", "x"]);
    }
    assert_eq!(cluster.group(C).last(), cluster.group(A).last());
    cluster.pause(requests(A, C));
    cluster.send(client, &["SET", KEY, "missed"]);
    assert!(cluster.group(C).last() < cluster.group(B).last());
    cluster.transfer(A, B);
    let snapshots = cluster.group(B).followers_needing_snapshot().count()
        + cluster.group(B).snapshots().count();
    let [leader, follower] = [B, C].map(|node| cluster.shard(node).probe().contents(slot()));
    assert_eq!(leader == follower, snapshots == 0);
    snapshots
}

#[test]
fn a_follower_of_a_large_slot_that_is_one_change_behind_needs_no_snapshot() {
    assert_eq!([200_000, 1_200_000].map(snapshots_after_a_missed_change), [1, 0]);
}

#[test]
fn a_leader_checks_its_slots_again_when_a_suspect_turns_out_to_be_leaving() {
    let mut cluster = Cluster::new();
    for (state, is_marked) in [(Suspect, false), (Leaving, true)] {
        cluster.shard(A).slots.pending_checks.slots_to_check_for_migration.remove(slot());
        cluster.set_states(A, [Alive, state, Alive]);
        let marked = &cluster.shard(A).slots.pending_checks.slots_to_check_for_migration;
        assert_eq!(marked.contains(slot()), is_marked, "{state:?}");
    }
}

#[test]
fn a_leader_steps_down_when_it_learns_of_a_successor_outside_its_config() {
    let mut cluster = Cluster::new();
    let own = cluster.group(A).route();
    let shard = cluster.shard(A);
    let later = Route { term: Term(own.term.0 + 1), leader: NodeId(4), ..own };
    shard.slots.learn_route(&mut shard.env, &later, true);
    cluster.wait(Duration::from_secs(1));
    assert!(!cluster.group(A).is_leader());
}
