//! The users survive every fault that the slots survive.

use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;

use super::read_only::{call, call_until};
use super::*;

const HOSTS: usize = 8;
/// Longer than any test, so that no member loses its vote because of the grace period.
const GRACE: Duration = Duration::from_mins(10);
const LONG: Duration = Duration::from_mins(1);

/// A cluster with teams and a user, on the first hosts. Each letter is the zone of a host.
fn cluster(seed: u64, zones: &str, nodes: usize) -> World {
    let mut world = World::with_replicas(seed, &[1; HOSTS], 3);
    let keeps = if seed.is_multiple_of(2) { Persistence::Keys } else { Persistence::Members };
    for host in 0..HOSTS {
        world.hosts[host].down_grace = GRACE;
        world.hosts[host].zone.extend(zones.chars().nth(host));
        world.give_drive(host, keeps, SyncPolicy::Always);
    }
    (world.hosts[0].creates_teams, world.checkers.allow_slow_replies) = (true, true);
    start_all(&mut world, nodes);
    world.run(4 * SECOND);
    world.settle(LONG);
    world.add_user();
    world
}

fn join(world: &mut World, host: usize) {
    world.start(host, &StartMode::Join((0..HOSTS).collect()));
}

fn stop(world: &mut World, hosts: &[usize]) {
    for host in hosts {
        world.terminate(*host);
    }
    world.drain(hosts);
}

/// Waits until a host serves the user, and can change the users.
fn assert_serves(world: &mut World, host: usize) {
    for command in ["AUTH app secret", "SET k v", "ACL SETUSER other on"] {
        call_until(world, host, command, |reply| matches!(reply, Value::Status(_)));
    }
}

fn voters(world: &mut World, host: usize) -> String {
    world.instance(host).node.service_status().user_voters.concat().replace("node-", "")
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_team_hands_over_its_votes_before_it_exits() {
    for_seeds("a_team_hands_over_its_votes_before_it_exits", SEEDS, |seed| {
        let world = &mut cluster(seed, "", 6);
        // The slots then move sooner than the votes, which the new voters must store.
        (3..6).for_each(|host| world.drive(host).set_failing(true));
        (0..3).for_each(|host| world.terminate(host));
        world.run(4 * SECOND);
        (3..6).for_each(|host| world.drive(host).set_failing(false));
        world.drain(&[0, 1, 2]);
        assert_eq!(voters(world, 3), "345");
        world.kill(3);
        assert_serves(world, 4);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replaced_voter_is_not_needed_at_the_next_crash() {
    for_seeds("a_replaced_voter_is_not_needed_at_the_next_crash", SEEDS, |seed| {
        let world = &mut cluster(seed, "", 3);
        for old in 0..3 {
            world.kill(old);
            assert_serves(world, old + 1);
            join(world, old + 3);
            world.run_until("the new node votes in every slot", LONG, |world| {
                let new = world.instance(old + 3);
                let votes =
                    |slot| new.probe(slot).is_some_and(|it| it.config.has_voter(new.node.me()));
                Slot::all().all(votes)
            });
            world.run(2 * SECOND);
        }
        assert_eq!(voters(world, 5), "345");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_vote_moves_before_the_ring_settles_after_a_grace_period() {
    let mut world = World::with_replicas(0, &[1; 4], 3);
    for host in 0..4 {
        world.hosts[host].down_grace = 5 * SECOND;
        world.give_drive(host, Persistence::Members, SyncPolicy::Always);
    }
    world.checkers.allow_slow_replies = true;
    let world = &mut world;
    start_all(world, 3);
    world.settle(LONG);
    world.add_user();
    world.kill(0);
    world.start(3, &StartMode::Join(vec![1]));
    for count in [4, 3] {
        world.run_until("the ring changes", LONG, |world| {
            world.instance(1).node.target().placement.candidates().len() == count
        });
    }
    world.run_until("the vote has moved", LONG, |world| {
        world.instance(1).node.service_status().user_voters.concat() == "node-1node-2node-3"
    });
    assert!(!world.instance(1).node.target().settled);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_zone_with_most_of_the_nodes_can_fail() {
    for_seeds("a_zone_with_most_of_the_nodes_can_fail", 0..4, |seed| {
        let nodes = 4 + seed as usize / 2;
        let world = &mut cluster(seed, "abcaa", nodes);
        [0].into_iter().chain(3..nodes).for_each(|host| world.kill(host));
        assert_serves(world, 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopped_zone_can_return_after_another_zone_has_failed() {
    for_seeds("a_stopped_zone_can_return_after_another_zone_has_failed", 0..1, |seed| {
        let world = &mut cluster(2 * seed, "abcabc", 6);
        stop(world, &[0, 3]);
        world.run(3 * SECOND);
        for (failed, stopped) in [(1, 0), (4, 3)] {
            world.kill(failed);
            join(world, stopped);
        }
        world.run(5 * SECOND);
        assert_serves(world, 2);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cluster_that_stops_as_a_whole_keeps_its_voters() {
    for_seeds("a_cluster_that_stops_as_a_whole_keeps_its_voters", 0..1, |seed| {
        let world = &mut cluster(2 * seed, "abcabc", 6);
        for host in 0..6 {
            world.terminate(host);
            world.run(SECOND / 10);
        }
        world.drain(&[0, 1, 2, 3, 4, 5]);
        world.checkers.forget_leaders();
        (0..4).for_each(|host| join(world, host));
        call_until(world, 0, "AUTH app secret", |reply| matches!(reply, Value::Status(_)));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_a_vote_stops_serving_a_deleted_user_when_it_is_cut_off() {
    for_seeds(
        "a_node_without_a_vote_stops_serving_a_deleted_user_when_it_is_cut_off",
        SEEDS,
        |seed| {
            let world = &mut cluster(seed, "abcaa", 5);
            assert_eq!(voters(world, 1), "012");
            for (a, b) in [0, 3, 4].into_iter().flat_map(|a| [(a, 1), (a, 2)]) {
                world.network.cuts.extend([(a, b), (b, a)]);
            }
            call_until(world, 1, "ACL DELUSER app", |reply| matches!(reply, Value::Integer(_)));
            for host in [0, 3, 4] {
                assert!(matches!(call(world, host, "AUTH app secret"), Value::Error(_)));
            }
            world.run(10 * SECOND);
            assert_eq!(world.instance(3).node.service_status().users_await, ["node-1", "node-2"]);
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn all_members_vote_while_one_runs_the_previous_release() {
    for_seeds("all_members_vote_while_one_runs_the_previous_release", 0..1, |seed| {
        let world = &mut cluster(seed, "abca", 4);
        for (release, expected) in [("0.7.0".parse().ok(), "0123"), (None, "012")] {
            stop(world, &[1]);
            world.hosts[1].compatible_with = release;
            join(world, 1);
            world.run(5 * SECOND);
            assert_eq!(voters(world, 2), expected);
        }
    });
}
