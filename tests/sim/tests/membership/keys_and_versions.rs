//! Cluster keys, protocol versions, and the removal of members.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::{Event, Fatal, Keys, RemoveError, Start, State};
use piccolo_schema::ids::ClusterId;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, seconds};
use rand::RngExt;

pub(super) fn keys(text: &str) -> Keys {
    Keys::parse(text).expect("keys")
}

pub(super) const ONE: &str = "00112233445566778899aabbccddeeff";
const OTHER: &str = "ffeeddccbbaa99887766554433221100";

/// Bootstraps a cluster with a key, and returns the addresses of its nodes.
pub(super) fn bootstrap_with_key(world: &mut World, count: u16) -> Vec<SocketAddr> {
    let seeds: Vec<_> = (1..=count).map(address).collect();
    world.keys = Some(keys(ONE));
    for index in 0..usize::from(count) {
        world.add(&format!("n{index}"), &seeds);
        let start = world.bootstrap_start(count);
        world.start(index, start);
    }
    assert!(world.run_until(seconds(30), World::has_converged), "those with the key do not agree");
    seeds
}

/// Nodes that share a key form a cluster despite loss and duplication. A node with another key, or
/// with none, never joins and changes nothing.
#[test]
fn a_node_without_the_key_never_joins() {
    for_seeds("a_node_without_the_key_never_joins", 0..64, |seed| {
        let mut world = World::new(seed, 0.1);
        let seeds = bootstrap_with_key(&mut world, 3);
        let keyless = world.add("stranger", &seeds);
        world.nodes[keyless].keys = (seed % 2 == 0).then(|| keys(OTHER));
        world.start(keyless, JOIN_ONLY);
        world.run(seconds(10));
        assert!(!world.gossip(keyless).cluster().is_some());
        assert!((0..3).all(|by| world.member_seen_by(by, "stranger").is_none()));
        let rejects = |by| world.gossip(by).stats().rejects_unauthentic;
        assert!((0..3).map(rejects).sum::<u64>() > 0, "nothing came: the case shows nothing");
    });
}

/// A key is rotated in three rounds over all nodes, in any order within a round. No node is
/// declared dead meanwhile.
#[test]
fn keys_rotate_in_a_running_cluster() {
    for_seeds("keys_rotate_in_a_running_cluster", 0..64, |seed| {
        let mut world = World::new(seed, 0.05);
        bootstrap_with_key(&mut world, 4);
        world.clear_events();
        let rounds = [format!("{ONE}\n{OTHER}"), format!("{OTHER}\n{ONE}"), OTHER.to_owned()];
        for round in rounds {
            for step in 0..4 {
                let index = (step + seed as usize) % 4;
                world.with_gossip(index, |gossip, _| gossip.set_keys(Some(keys(&round))));
                let pause = world.rng.random_range(0..3000);
                world.run(Duration::from_millis(pause));
            }
        }
        world.run(seconds(10));
        assert_eq!(world.count(piccolo_sim::membership::is_death), 0);
        assert!(world.run_until(seconds(5), World::has_converged));
    });
}

/// A node of version N works with one of N - 1. A node that supports no version common to all
/// members is refused with the reason.
#[test]
fn versions_overlap_or_are_refused() {
    for_seeds("versions_overlap_or_are_refused", 0..64, |seed| {
        let mut world = World::new(seed, 0.1);
        let seeds = [address(1)];
        world.add("old", &[]);
        world.nodes[0].protocol = (1, 1);
        world.start(0, Start::Create(ClusterId(1)));
        let newer = world.add("newer", &seeds);
        world.nodes[newer].protocol = (1, 2);
        world.start(newer, JOIN_ONLY);
        assert!(world.run_until(seconds(20), World::has_converged));
        assert_eq!(world.gossip(newer).versions(), (1, 1));
        let newest = world.add("newest", &seeds);
        world.nodes[newest].protocol = (2, 3);
        world.start(newest, JOIN_ONLY);
        let refused = |world: &World| !world.nodes[newest].events.is_empty();
        assert!(world.run_until(seconds(20), refused));
        let expected = Fatal::Version { theirs: (1, 1), ours: (2, 3) };
        assert_eq!(world.nodes[newest].events, [Event::Fatal(expected)]);
    });
}

/// Bootstrap nodes without a version common to all form no cluster, even if their versions overlap
/// in pairs.
#[test]
fn bootstrap_nodes_without_a_common_version_make_no_cluster() {
    for_seeds("bootstrap_nodes_without_a_common_version_make_no_cluster", 0..64, |seed| {
        let ranges = [[(1, 1), (2, 3), (2, 3)], [(2, 3), (1, 2), (3, 4)]][seed as usize / 2 % 2];
        let mut world = World::with_key_on_odd_seeds(seed, 0.1);
        let seeds = [1, 2, 3].map(address);
        for (index, protocol) in ranges.into_iter().enumerate() {
            world.add(&format!("n{index}"), &seeds);
            world.nodes[index].protocol = protocol;
            let start = world.bootstrap_start(3);
            world.start(index, start);
        }
        world.run(seconds(15));
        assert_eq!(world.clusters(), []);
        // Upgrade the incompatible node.
        let incompatible = usize::from(ranges[0] != (1, 1));
        world.crash(incompatible);
        world.nodes[incompatible].protocol = (3, 3);
        let start = world.bootstrap_start(3);
        world.start(incompatible, start);
        assert!(world.run_until(seconds(30), World::has_converged));
    });
}

#[test]
fn a_removal_survives_a_crash_of_the_node_that_made_it() {
    for_seeds("a_removal_survives_a_crash_of_the_node_that_made_it", 0..16, |seed| {
        let mut world = World::cluster(seed, 4, 0.0);
        world.crash(3);
        let is = |world: &World, by, state| {
            world.member_seen_by(by, "n3").is_some_and(|n| n.state == state)
        };
        assert!(world.run_until(seconds(40), |world| is(world, 0, State::Dead)));
        world.run(seconds(10));
        world.with_gossip(0, |gossip, now| assert_eq!(gossip.remove(now, "n3"), Ok(())));
        world.run(Duration::from_millis(1));
        world.crash(0);
        assert!(world.run_until(seconds(5), |world| is(world, 1, State::Left)));
    });
}

/// A dead member that is removed is gone for all nodes. If it comes back, it learns of the removal
/// and stops. A new instance can then join under its name.
#[test]
fn a_removed_member_never_comes_back() {
    for_seeds("a_removed_member_never_comes_back", 0..64, |seed| {
        let mut world = World::cluster(seed, 4, 0.05);
        world.with_gossip(0, |gossip, now| {
            assert_eq!(gossip.remove(now, "n3"), Err(RemoveError::Live));
        });
        world.nodes[3].side = 1;
        let dead = |world: &World| {
            world.member_seen_by(0, "n3").is_some_and(|member| member.state == State::Dead)
        };
        assert!(world.run_until(seconds(40), dead));
        world.with_gossip(0, |gossip, now| assert_eq!(gossip.remove(now, "n3"), Ok(())));
        world.run(seconds(5));
        world.nodes[3].side = 0;
        let stopped = Event::Fatal(Fatal::Removed);
        let was_notified = |world: &World| world.nodes[3].events.contains(&stopped);
        assert!(world.run_until(seconds(60), was_notified), "it goes on");
        for by in 0..3 {
            assert_eq!(
                world.member_seen_by(by, "n3").map(|member| member.state),
                Some(State::Left)
            );
        }
        world.crash(3);
        world.start(3, JOIN_ONLY);
        assert!(world.run_until(seconds(20), World::has_converged), "its name is not free");
    });
}
