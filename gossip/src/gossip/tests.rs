//! Fixtures for the tests of the protocol steps, and tests of the state machine as a whole.

use super::merge::UpdateSource;
use super::*;
use crate::member::tests::member;

/// A node that has created a cluster by itself and is serving.
pub(super) fn single_node_cluster(name: &str) -> Gossip {
    let mut gossip = started(name, Start::Create(ClusterId(1)));
    gossip.advance(Moment(0));
    gossip.ready(Moment(0));
    while gossip.next_action().is_some() {}
    gossip
}

/// A node that is looking for two others to bootstrap a cluster with.
pub(super) fn bootstrap_node(name: &str) -> Gossip {
    started(name, Start::Join { expect: 3, cluster_if_created: ClusterId(1) })
}

fn started(name: &str, start: Start) -> Gossip {
    let member = member(name, 200);
    let Member { id, generation, peer, client, cluster_client, admin, .. } = member;
    let Member { name, zone, weight, shards, copies, .. } = member;
    let me = Me {
        name,
        id,
        generation,
        peer,
        client,
        cluster_client,
        admin,
        zone,
        weight,
        shards,
        copies,
        protocol: piccolo_schema::limits::PROTOCOL,
        features: piccolo_schema::features::SUPPORTED,
    };
    Gossip::new(me, start, Config::default(), Moment(0), 1).unwrap()
}

#[test]
fn datagrams_beyond_the_limit_of_actions_are_dropped_and_counted() {
    let mut gossip = single_node_cluster("me");
    let address = member("x", 1).peer;
    let limit = gossip.config.actions_max;
    for _ in 0..limit + 10 {
        gossip.ping(Moment(1), address, NodeId(3));
    }
    assert_eq!(std::iter::from_fn(|| gossip.next_action()).count(), limit);
    assert_eq!(gossip.stats().datagrams_dropped, 10);
}

#[test]
fn a_node_that_has_stopped_runs_no_timer() {
    let mut gossip = single_node_cluster("me");
    gossip.merge(Moment(0), NodeId(9), vec![member("x", 1)], UpdateSource::Gossip);
    gossip.finish_leave(Moment(0));
    while gossip.next_action().is_some() {}
    gossip.advance(Moment(0) + Duration::from_mins(1));
    assert!(gossip.next_action().is_none());
}
