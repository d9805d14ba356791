//! A leader whose replica is known to be damaged.

use std::time::Duration;

use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_ring::placement::{Candidate, Placement};
use piccolo_schema::slot_message::Records;

use super::cluster::{A, B, C, Cluster, requests, slot};
use super::messaging::call_at;
use crate::shard::testing::{edit_view, show_members};
use crate::shard::{Members, TargetPlacement};

/// `A` leads, `C` is up to date, and `B` needs a snapshot, which `A` sends with its next turns.
fn cluster_before_snapshot() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.set_states(A, [Alive; 3]);
    cluster.add_learner(C, 2);
    cluster.step(A, Step::Promote(C));
    call_at(&mut cluster, A, "SET k v");
    cluster.act(B, |group, _, out| group.refuse_snapshot(out));
    // The scrub, which starts the transfer, is then not due again for 500 ms.
    cluster.wait(Duration::from_millis(200));
    let candidates = [A, B, C].map(|id| Candidate {
        name: id.0.to_string(),
        id,
        zone: String::new(),
        weight: 1,
    });
    let target = TargetPlacement {
        placement: Placement::new(&candidates, 3),
        settled: true,
        leaving: false,
    };
    edit_view(cluster.shard(A), |view| view.target = target.into());
    cluster
}

fn snapshots_sent_after(cluster: &mut Cluster, millis: u64) -> u64 {
    (0..millis / 20).for_each(|_| cluster.wait(Duration::from_millis(20)));
    cluster.shard(A).env.context.counters.snapshots_sent
}

#[test]
fn a_damaged_leader_sends_no_snapshot_while_it_can_transfer_leadership() {
    for is_damaged in [false, true] {
        let mut cluster = cluster_before_snapshot();
        let shard = cluster.shard(A);
        if is_damaged {
            shard.slots.mark_damaged(&mut shard.env.context, slot());
        }
        let snapshots = snapshots_sent_after(&mut cluster, 20);
        assert_eq!((is_damaged, snapshots), (is_damaged, u64::from(!is_damaged)));
    }
}

#[test]
fn a_damaged_leader_sends_a_snapshot_only_once_the_intact_replica_is_gone() {
    let mut cluster = cluster_before_snapshot();
    // The transfer has to wait for this change.
    cluster.pause(requests(A, C));
    cluster.act(A, |group, _, out| group.append(Records::new(), &mut |_| None, out));
    let shard = cluster.shard(A);
    shard.slots.mark_damaged(&mut shard.env.context, slot());
    shard.slots.request_repair(&mut shard.env, slot());
    assert!(cluster.group(A).is_leader() && !cluster.group(A).serves());
    assert_eq!(snapshots_sent_after(&mut cluster, 2600), 0);
    let mut members = Members::clone(&cluster.shard(A).env.context.members);
    members.gone.insert(C);
    show_members(cluster.shard(A), members);
    assert_eq!(snapshots_sent_after(&mut cluster, 300), 1);
}

#[test]
fn only_a_damaged_leader_gives_a_slow_successor_seconds_before_it_campaigns() {
    for is_damaged in [false, true] {
        let mut cluster = Cluster::new();
        cluster.set_states(A, [Alive; 3]);
        cluster.add_learner(C, 2);
        cluster.step(A, Step::Promote(C));
        cluster.pause(requests(A, B));
        let shard = cluster.shard(A);
        if is_damaged {
            shard.slots.mark_damaged(&mut shard.env.context, slot());
        }
        cluster.step(A, Step::Transfer(B));
        let term = cluster.group(A).term();
        let has_campaigned = [50, 200].map(|ticks| {
            (0..ticks).for_each(|_| cluster.wait(Duration::from_millis(20)));
            cluster.group(A).term() > term
        });
        assert_eq!(has_campaigned, [!is_damaged, true]);
    }
}
