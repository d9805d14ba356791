//! Clusters that are large enough for long leases, passive peers and lazy bulk links.

use piccolo_core::lease_grants::LEASE;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;

const NODES: usize = 24;
const ALL: usize = Slot::COUNT as usize;

fn hosts(seed: u64) -> World {
    let mut world = World::with_replicas(seed, &[1; NODES], 3);
    world.checkers.allow_slow_replies = true;
    world
}

/// Grows from three nodes with keys to all.
fn grow(world: &mut World) {
    start_all(world, 3);
    world.settle(60 * SECOND);
    world.add_busy_clients(1, &[0], 10);
    world.run(SECOND);
    (3..NODES).for_each(|host| world.start(host, &StartMode::Join(vec![0])));
    world.run(4 * SECOND);
    world.settle(60 * SECOND);
    world.drain_clients();
    world.run(6 * SECOND);
    assert!(world.history.errors.is_empty(), "{}", world.describe());
}

/// How many grants a host holds that last for at least `time` more.
fn grant_count(world: &mut World, host: usize, time: Duration) -> usize {
    let now = world.time.now;
    let instance = world.instance(host);
    instance.node.lease_grant_count(instance.clock(now).moment + time)
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_large_cluster_fails_over_in_three_seconds_and_shrinks_again() {
    for_seeds("a_large_cluster_fails_over_in_three_seconds_and_shrinks_again", 0..1, |seed| {
        let mut world = hosts(seed);
        grow(&mut world);
        world.run(4 * SECOND);
        if cfg!(feature = "few-slots") {
            let fewest = (0..NODES).map(|it| grant_count(&mut world, it, Duration::ZERO)).min();
            assert!(fewest < Some(NODES - 1), "some pairs share no slot");
        }
        assert!(world.network.links().len() < 2 * NODES * (NODES - 1), "some links are lazy");
        settle_and_assert_ok(&mut world);
        assert_eq!(world.warnings, []);

        let (cut, others): (usize, Vec<usize>) = (NODES - 1, (0..NODES - 1).collect());
        world.add_busy_clients(2, &[0, cut], 10);
        world.network.cuts.extend(others.iter().flat_map(|it| [(cut, *it), (*it, cut)]));
        world.run(3 * SECOND);
        assert_eq!((leased_by(&mut world, &[cut]), leased_by(&mut world, &others)), (0, ALL));
        world.network.heal();
        world.drain_clients();
        world.run(4 * SECOND);
        settle_and_assert_ok(&mut world);

        world.leave(cut);
        world.run_until("it leads nothing", 30 * SECOND, |world| {
            !world.served_by().contains(&Some(cut))
        });
        world.run(3 * SECOND / 2);
        assert_eq!(world.running().len(), NODES, "it redirects until the routes have spread");
        (3..cut).for_each(|host| world.leave(host));
        world.run_until("three are left", 60 * SECOND, |world| world.running().len() == 3);
        settle_and_assert_ok(&mut world);
        assert_eq!(grant_count(&mut world, 0, LEASE), 0, "leases are short again");
        world.audit();
    });
}

/// A voter restarts within its long grants, which it has forgotten, while a leader is cut off.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn restarted_voters_respect_their_earlier_long_grants() {
    for_seeds("restarted_voters_respect_their_earlier_long_grants", 0..1, |seed| {
        let mut world = hosts(seed);
        (0..NODES).for_each(|it| world.give_drive(it, Persistence::Keys, SyncPolicy::Always));
        grow(&mut world);
        let others: Vec<usize> = (1..NODES).collect();
        world.network.cuts.extend(others.iter().flat_map(|it| [(0, *it), (*it, 0)]));
        for host in &others {
            world.kill(*host);
            world.start(*host, &StartMode::Join(vec![1, 2]));
        }
        world.run(2 * LEASE);
        assert_eq!(leased_by(&mut world, &others), 0);
        world.run(8 * SECOND);
        assert_eq!(leased_by(&mut world, &others), ALL);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_dead_member_is_dialed_only_every_two_seconds() {
    for_seeds("a_dead_member_is_dialed_only_every_two_seconds", 0..1, |seed| {
        let mut world = hosts(seed);
        world.hosts.iter_mut().for_each(|host| host.down_grace = 600 * SECOND);
        grow(&mut world);
        world.kill(1);
        world.run(15 * SECOND);
        world.network.attempts_to_connect.clear();
        world.run(10 * SECOND);
        let per_peer = world.network.attempts_to_connect[&1] / (NODES as u64 - 1);
        assert!((4..=10).contains(&per_peer), "{per_peer} attempts for at most two links");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_idle_node_soon_notices_that_tcp_to_a_teammate_is_down() {
    for_seeds("an_idle_node_soon_notices_that_tcp_to_a_teammate_is_down", 0..1, |seed| {
        let mut world = hosts(seed);
        // The scrub's queries would probe the same links.
        world.hosts.iter_mut().for_each(|host| host.scrub_bytes_per_second = 0);
        grow(&mut world);
        read_only::call(&mut world, 0, "CONFIG SET placement teams");
        world.run(4 * SECOND);
        settle_and_assert_ok(&mut world);
        world.run(10 * SECOND);
        let teams = world.instance(0).node.target().placement.teams().clone();
        let team_of = |host: usize| teams[&format!("node-{host}")];
        let teammate = |host| (host + 1..NODES).find(|it| team_of(*it) == team_of(host));
        // A node that is cut off from both teammates would notice either.
        let is_first = |it: &usize| (0..*it).all(|earlier| team_of(earlier) != team_of(*it));
        let pairs = (0..NODES).filter(is_first).filter_map(|it| Some((it, teammate(it)?)));
        let pairs: Vec<_> = pairs.collect();
        world.network.tcp_cuts.extend(&pairs);
        let began = world.time.now;
        for &(host, _) in &pairs {
            world.run_until("the link is down", 30 * SECOND, |world| {
                has_warned(world, host, "is down for TCP")
            });
        }
        let elapsed = world.time.now.since(began);
        assert!(elapsed < 14 * SECOND, "{elapsed:?}");
    });
}
