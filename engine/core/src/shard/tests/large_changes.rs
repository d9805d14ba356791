//! A follower stages a large change over several turns.

use piccolo_ring::group::ANY_RING;
use piccolo_schema::ids::{NodeId, Term, Version};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::slot_message::{Body, DiskInfo, SlotMessage};

use super::cluster::{A, B, C, Cluster, Connection, requests, slot};
use super::messaging::{call_at, read, submit};

fn large_push() -> String {
    format!("RPUSH k{}", " 0123456789012345678901234567890".repeat(10_000))
}

/// `B` has received a large change, and has begun to stage it.
fn cluster_while_staging() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    cluster.create_slot(B, slot_of(b"other"));
    call_at(&mut cluster, A, "RPUSH k first");
    let (writer, before) = (cluster.client(A), replica(&mut cluster, B));
    submit(&mut cluster, writer, &large_push());
    cluster.run();
    assert!(is_staging(&mut cluster));
    assert_eq!(replica(&mut cluster, B), before);
    (cluster, writer)
}

fn is_staging(cluster: &mut Cluster) -> bool {
    !cluster.shard(B).slots.large_changes.is_empty()
}

fn finish_staging(cluster: &mut Cluster) {
    assert!((0..100).any(|_| {
        cluster.run();
        !is_staging(cluster)
    }));
}

/// The position of a node's replica, and a digest of its entries.
fn replica(cluster: &mut Cluster, node: NodeId) -> (Version, u64) {
    let (last, shard) = (cluster.group(node).last(), cluster.shard(node));
    let tables = &shard.slots.local_slots[shard.slots.slot_index(slot())].table;
    (last, tables.digest(&shard.env.context.hasher))
}

#[test]
fn a_follower_serves_other_slots_before_it_acknowledges_a_large_change() {
    let (mut cluster, writer) = cluster_while_staging();
    assert_eq!(call_at(&mut cluster, B, "INCR other"), ":1");
    assert_eq!(read(&mut cluster, writer), "");
    finish_staging(&mut cluster);
    assert_eq!(read(&mut cluster, writer), ":10001");
    assert_eq!(replica(&mut cluster, B), replica(&mut cluster, A));
}

#[test]
fn later_changes_follow_a_staged_change() {
    let (mut cluster, writer) = cluster_while_staging();
    for line in ["LPOP k", &large_push(), "RPUSH k last"] {
        submit(&mut cluster, writer, line);
    }
    finish_staging(&mut cluster);
    assert_eq!(read(&mut cluster, writer), ":10001 $5 first :20000 :20001");
    assert_eq!(replica(&mut cluster, B), replica(&mut cluster, A));
}

#[test]
fn a_large_change_among_the_changes_from_a_backlog_is_staged() {
    let mut cluster = Cluster::new();
    call_at(&mut cluster, A, "SETRANGE {k}for-a-long-backlog 4000000 x");
    cluster.pause(requests(A, B));
    let writer = cluster.client(A);
    for line in ["RPUSH k first", &large_push(), "LPOP k"] {
        submit(&mut cluster, writer, line);
    }
    cluster.run();
    cluster.break_link(A, B);
    assert!(is_staging(&mut cluster));
    finish_staging(&mut cluster);
    assert_eq!(read(&mut cluster, writer), ":1 :10001 $5 first");
    assert_eq!(replica(&mut cluster, B), replica(&mut cluster, A));
}

/// A leader that is probing would conclude that the change is lost, and send a snapshot.
#[test]
fn a_follower_does_not_report_its_position_while_it_stages_a_change() {
    let (mut cluster, _) = cluster_while_staging();
    cluster.act(B, |group, grants, out| group.report_position_to(A, grants, out));
    assert!(!cluster.run_round());
}

/// Under `--sync always`, the only acknowledgement is sent in a later turn, after the fsync.
#[test]
fn a_follower_acknowledges_a_large_change_while_it_stages_the_next() {
    let (mut cluster, writer) = cluster_while_staging();
    let before = cluster.group(B).last();
    submit(&mut cluster, writer, &large_push());
    assert!((0..100).any(|_| !cluster.run_round() && cluster.group(B).last() > before));
    cluster.act(B, |group, grants, out| group.report_position_to(A, grants, out));
    assert!(cluster.run_round() && is_staging(&mut cluster));
}

#[test]
fn the_staged_change_of_a_leader_that_is_no_member_any_more_is_discarded() {
    let (mut cluster, _) = cluster_while_staging();
    let before = replica(&mut cluster, B);
    cluster.remove_peer(B, A);
    finish_staging(&mut cluster);
    assert_eq!(replica(&mut cluster, B), before);
}

#[test]
fn a_new_term_or_a_snapshot_discards_a_staged_change() {
    let canvass = Body::Canvass { pre: false, last: Version::ZERO, given_up: Term(0) };
    let open = Body::Open { snapshot: 9, ring: ANY_RING };
    for (from, later_terms, body) in [(C, 1, canvass), (A, 0, open)] {
        let (mut cluster, _) = cluster_while_staging();
        let (before, group) = (replica(&mut cluster, B), cluster.group(B));
        let (era, term) = (group.era(), Term(group.term().0 + later_terms));
        let (shard, message) =
            (cluster.shard(B), &mut SlotMessage { slot: slot(), era, term, body });
        shard.slots.receive_message(&mut shard.env, from, message, DiskInfo::None);
        shard.turn();
        assert!(!is_staging(&mut cluster));
        assert_eq!(replica(&mut cluster, B), before);
    }
}
