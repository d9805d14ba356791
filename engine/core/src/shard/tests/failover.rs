//! How soon two voters replace a dead leader, whose failure they notice at different times.

use piccolo_ring::group::Step;
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::Records;

use super::cluster::{A, B, C, Cluster, requests};
use crate::shard::context::TICK_INTERVAL;

/// Lease grants to a node expire up to a heartbeat interval apart.
const TICKS_APART_MAX: u32 = 9;

/// The delay of the second rank, a repeated request, and the four messages of an election.
const FAILOVER_TICKS_MAX: u32 = 3 + 1 + 4;

/// `A` dies, and `late` notices it `ticks_apart` after `early`. Each message takes a tick. Returns
/// how many more ticks the election takes, and how many terms.
fn fail_over([early, late]: [NodeId; 2], ticks_apart: u32, is_c_behind: bool) -> (u32, u32) {
    let mut cluster = Cluster::new();
    cluster.add_learner(C, 2);
    cluster.step(A, Step::Promote(C));
    cluster.wait(TICK_INTERVAL);
    cluster.pause(requests(A, C));
    if is_c_behind {
        cluster.act(A, |group, _, out| group.append(Records::new(), &mut |_| None, out));
        cluster.run();
    }
    assert_eq!(cluster.group(C).last() < cluster.group(B).last(), is_c_behind);
    for pipe in [requests(A, B), requests(B, A), requests(C, A)] {
        cluster.pause(pipe);
    }
    let term = cluster.group(A).term();
    // This stands in for the grant to `A`, since the nodes send no heartbeats.
    let context = &mut cluster.shard(late).env.context;
    context.earlier_grants_end = context.now.moment + TICK_INTERVAL * (ticks_apart + 1);
    cluster.remove_peer(early, A);
    for tick in 0..200 {
        if tick == ticks_apart {
            cluster.remove_peer(late, A);
        }
        cluster.advance_clock(TICK_INTERVAL);
        cluster.run_round();
        if let Some(leader) = [B, C].into_iter().find(|node| cluster.group(*node).is_leader()) {
            assert_eq!(elections(&mut cluster, leader), (1, 0));
            return (tick - ticks_apart, cluster.group(leader).term().0 - term.0);
        }
    }
    panic!("no leader is elected");
}

/// The failovers and the transfers that `node` has counted.
fn elections(cluster: &mut Cluster, node: NodeId) -> (u64, u64) {
    let counters = &cluster.shard(node).env.context.counters;
    (counters.failover_elections, counters.transfer_elections)
}

fn assert_prompt_failovers(is_c_behind: bool) {
    let mut slow = Vec::new();
    for survivors in [[B, C], [C, B]] {
        for ticks_apart in 0..=TICKS_APART_MAX {
            let (ticks, terms) = fail_over(survivors, ticks_apart, is_c_behind);
            slow.extend((ticks > FAILOVER_TICKS_MAX).then_some((ticks_apart, ticks, terms)));
        }
    }
    assert_eq!(slow, [], "(ticks apart, ticks, terms)");
}

#[test]
fn simultaneous_campaigns_do_not_split_the_votes() {
    assert_prompt_failovers(false);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_only_voter_that_can_win_does_not_wait_for_its_backoff() {
    assert_prompt_failovers(true);
}

#[test]
fn a_transfer_is_no_failover_and_a_new_slot_has_no_election() {
    let mut cluster = Cluster::new();
    cluster.transfer(A, B);
    assert_eq!([A, B].map(|node| elections(&mut cluster, node)), [(0, 0), (0, 1)]);
}

#[test]
fn the_lag_of_a_follower_grows_until_it_acknowledges() {
    let lag_after = |cluster: &mut Cluster, ticks| {
        (0..ticks).for_each(|_| cluster.wait(TICK_INTERVAL));
        cluster.shard(A).env.context.own_shared_counters().replication_lag_micros.get()
    };
    let mut cluster = Cluster::new();
    cluster.add_learner(C, 2);
    cluster.step(A, Step::Promote(C));
    assert_eq!(lag_after(&mut cluster, 8), 0);
    cluster.pause(requests(A, C));
    cluster.act(A, |group, _, out| group.append(Records::new(), &mut |_| None, out));
    let lag = lag_after(&mut cluster, 12);
    assert!((200_000..=600_000).contains(&lag), "{lag}");
    cluster.resume(requests(A, C));
    assert_eq!(lag_after(&mut cluster, 8), 0);
}
