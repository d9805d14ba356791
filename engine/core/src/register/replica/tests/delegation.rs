//! Leases in a large cluster. Node 0 is their source.

use piccolo_schema::time::{Now, UnixMillis};

use super::cluster::parse;
use super::{Cluster, SECOND, set_user};
use crate::lease_grants::LEASE;
use crate::register::Presence;

const COUNT: usize = 18;

fn large_cluster(count: usize) -> Cluster {
    let mut cluster = Cluster::new(count, 0);
    assert_eq!(cluster.change(3, set_user("u", "on")), Ok(None));
    cluster.run(SECOND);
    cluster
}

fn polls_per_second(cluster: &mut Cluster) -> usize {
    cluster.request_count = 0;
    cluster.run(SECOND);
    cluster.request_count
}

#[test]
fn only_one_node_polls_all_others() {
    for count in [COUNT, 24] {
        let mut cluster = large_cluster(count);
        assert_eq!(polls_per_second(&mut cluster), 10 * (count - 1));
        assert!((0..count).all(|at| cluster.serves(at, "u")));
    }
}

#[test]
fn no_lease_ends_when_the_source_crashes() {
    let mut cluster = large_cluster(COUNT);
    cluster.end(0, Presence::Dead);
    for _ in 0..300 {
        cluster.step();
        assert!((1..COUNT).all(|at| cluster.serves(at, "u")));
    }
    assert!(polls_per_second(&mut cluster) < 10 * COUNT);
}

#[test]
fn a_minority_with_the_source_stops_serving_before_a_change_is_acknowledged() {
    let mut cluster = large_cluster(COUNT);
    cluster.cut = (0..8).collect();
    assert_eq!(cluster.change(9, set_user("v", "on")), Ok(None));
    assert!((0..8).all(|at| !cluster.serves(at, "u")));
    assert!((8..COUNT).all(|at| cluster.serves(at, "v")));
}

#[test]
fn a_member_that_the_source_cannot_reach_serves_and_becomes_a_voter() {
    let mut cluster = large_cluster(COUNT);
    cluster.broken_links.insert((0, COUNT));
    cluster.join(|_| {});
    cluster.run(3 * SECOND);
    assert!(cluster.serves(COUNT, "u"));
    assert_eq!(cluster.disks[5].config.as_ref().unwrap().current.len(), COUNT + 1);
}

#[test]
fn the_source_renews_its_lease_once_for_all_answers_of_a_turn() {
    let mut cluster = large_cluster(COUNT);
    let (before, now) = (cluster.replicas[0].confirmed_until, cluster.now + SECOND / 4);
    for (to, request) in cluster.replicas[0].take_requests(now, |_| true) {
        let peer = cluster.replicas.iter_mut().find(|it| it.voters.me == to).unwrap();
        let answer = peer.on_request(&parse(&request, &mut Vec::new()), now).unwrap();
        cluster.replicas[0].on_answer(&parse(&answer, &mut Vec::new()), now, now);
    }
    assert_eq!(cluster.replicas[0].confirmed_until, before);
    cluster.replicas[0].advance(Now { moment: now, wall: UnixMillis(0) });
    assert_eq!(cluster.replicas[0].confirmed_until, now + LEASE);
}
