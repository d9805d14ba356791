//! Placement by teams. `sim autoscaler` mixes the same with faults.

use std::collections::BTreeSet;

use piccolo_ring::placement::Placement;
use piccolo_ring::teams::Teams;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;

use super::read_only::call_until;
use super::*;

const HOSTS: usize = 12;
const GRACE: Duration = Duration::from_secs(2);
/// Longer than a merge waits.
const LONG: Duration = Duration::from_mins(1);

fn hosts(seed: u64, has_disks: bool) -> World {
    let mut world = World::with_replicas(seed, &[1; HOSTS], 3);
    for host in 0..HOSTS {
        world.hosts[host].down_grace = GRACE;
        if has_disks {
            world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
        }
    }
    world.checkers.allow_slow_replies = true;
    world
}

/// Starts the first hosts, and switches to teams while clients write.
fn start_with_teams(world: &mut World, nodes: usize) {
    start_all(world, nodes);
    world.settle(LONG);
    world.add_busy_clients(2, &[0], 10);
    set_placement(world, "teams");
    settle(world);
    world.drain_clients();
    assert!(world.history.errors.is_empty(), "{}", world.describe());
}

fn set_placement(world: &mut World, value: &str) {
    let command = format!("CONFIG SET placement {value}");
    call_until(world, 0, &command, |reply| matches!(reply, Value::Status(_)));
}

/// Returns the placement, on which all nodes must agree.
fn settle(world: &mut World) -> Placement {
    world.run(4 * SECOND);
    world.settle(LONG);
    let all =
        world.running().into_iter().map(|it| world.instance(it).node.target().placement.clone());
    let all: Vec<_> = all.collect();
    assert!(all.iter().all(|it| it.digest() == all[0].digest()), "{}", world.describe());
    all[0].clone()
}

fn teams(world: &mut World) -> Teams {
    settle(world).teams().clone()
}

fn team_sizes(world: &mut World) -> Vec<usize> {
    let teams = teams(world);
    let size = |team: &u32| teams.values().filter(|it| *it == team).count();
    let mut sizes: Vec<_> = teams.values().collect::<BTreeSet<_>>().into_iter().map(size).collect();
    sizes.sort_unstable();
    sizes
}

/// The number of different sets of owners.
fn owner_sets(world: &mut World) -> usize {
    let placement = settle(world);
    let sets = placement.ranges().map(|(_, owners)| BTreeSet::from_iter(owners));
    sets.collect::<BTreeSet<_>>().len()
}

fn join(world: &mut World, host: usize) {
    world.start(host, &StartMode::Join(world.running()));
}

fn leave(world: &mut World, host: usize) {
    world.leave(host);
    world.drain(&[host]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn twelve_nodes_switch_to_teams_and_back_without_an_error() {
    for_seeds("twelve_nodes_switch_to_teams_and_back_without_an_error", SEEDS, |seed| {
        let world = &mut hosts(seed, false);
        if seed % 2 == 1 {
            world.hosts.iter_mut().for_each(|it| it.zone = format!("zone-{}", it.index / 4));
        }
        start_with_teams(world, HOSTS);
        assert_eq!(owner_sets(world), 4);
        settle_and_assert_ok(world);

        // Members of different teams share no slot.
        let teams = teams(world);
        let other = (2..HOSTS).find(|it| teams[&format!("node-{it}")] != teams["node-1"]);
        world.kill(1);
        world.kill(other.expect("there are four teams"));
        world.run(SECOND);
        world.run_until("all is served", 10 * SECOND, |world| !world.served_by().contains(&None));
        world.run(10 * SECOND);
        set_placement(world, "ring");
        assert!(settle(world).teams().is_empty() && owner_sets(world) > 20);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_a_new_store_starts_with_teams() {
    for_seeds("only_a_new_store_starts_with_teams", 0..3, |seed| {
        let world = &mut hosts(seed, seed != 2);
        for host in &mut world.hosts {
            (host.creates_teams, host.is_cache) = (seed != 1, seed == 2);
            host.replicas = if host.is_cache { 1 } else { 3 };
        }
        start_all(world, 1);
        if seed == 1 {
            settle(world);
            world.kill(0);
            world.checkers.forget_leaders();
            world.hosts.iter_mut().for_each(|host| host.creates_teams = true);
            world.start(0, &StartMode::Create);
        }
        (1..4).for_each(|host| join(world, host));
        assert_eq!(teams(world).len(), if seed == 0 { 4 } else { 0 });
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn restarts_and_an_outage_change_no_team() {
    for_seeds("restarts_and_an_outage_change_no_team", SEEDS, |seed| {
        let has_disks = seed % 2 == 0;
        let world = &mut hosts(seed, has_disks);
        // By their names alone, the nodes would form other teams.
        world.hosts.iter_mut().for_each(|it| it.name = format!("n{}", it.index * 5 % 12));
        world.hosts.iter_mut().for_each(|it| it.down_grace = 30 * SECOND);
        start_with_teams(world, 3);
        for host in 3..7 {
            let before = teams(world);
            join(world, host);
            let after = teams(world);
            assert_eq!(after.len(), host + 1, "every member has a team");
            assert!(before.iter().all(|(name, team)| after[name] == *team), "{after:?}");
        }
        let before = teams(world);
        for host in [1, 6] {
            world.terminate(host);
            world.drain(&[host]);
            join(world, host);
            assert_eq!(teams(world), before);
        }
        if has_disks {
            (0..7).for_each(|host| world.kill(host));
            world.checkers.forget_leaders();
            (0..7).for_each(|host| world.start(host, &StartMode::Join((0..7).collect())));
            assert_eq!(teams(world), before);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_new_node_replaces_a_dead_one_before_the_grace_period_ends() {
    for_seeds("a_new_node_replaces_a_dead_one_before_the_grace_period_ends", 0..4, |seed| {
        let world = &mut hosts(seed, seed % 2 == 0);
        world.hosts.iter_mut().for_each(|it| it.down_grace = 10 * LONG);
        start_with_teams(world, 6);
        let mut expected = teams(world);
        world.kill(1);
        let await_death = |world: &mut World| {
            world.run_until("it is dead", LONG, |world| status_at(world, 0).1.contains("is dead"));
        };
        if seed / 2 == 0 {
            await_death(world);
        }
        join(world, 6);
        await_death(world);
        let team = expected.remove("node-1").expect("it has a team");
        expected.insert("node-6".into(), team);
        assert_eq!(teams(world), expected);

        join(world, 1);
        expected.insert("node-1".into(), 3);
        assert_eq!(teams(world), expected);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_new_node_replaces_a_stopped_one() {
    for_seeds("a_new_node_replaces_a_stopped_one", SEEDS, |seed| {
        let world = &mut hosts(seed, seed % 2 == 0);
        world.hosts.iter_mut().for_each(|it| it.down_grace = 20 * SECOND);
        start_with_teams(world, 6);
        let mut expected = teams(world);
        world.terminate(1);
        world.drain(&[1]);
        join(world, 6);
        world.run(25 * SECOND);
        let team = expected.remove("node-1").expect("it has a team");
        expected.insert("node-6".into(), team);
        assert_eq!(teams(world), expected);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_reused_name_takes_a_vacancy_instead_of_its_former_team() {
    for_seeds("a_reused_name_takes_a_vacancy_instead_of_its_former_team", SEEDS, |seed| {
        let world = &mut hosts(seed, false);
        start_with_teams(world, 7);
        for host in [6, 1] {
            leave(world, host);
            settle(world);
        }
        join(world, 6);
        assert_eq!(team_sizes(world), [3, 3]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn retired_nodes_return_to_their_former_teams() {
    for_seeds("retired_nodes_return_to_their_former_teams", 0..4, |seed| {
        let world = &mut hosts(seed, seed % 2 == 0);
        start_with_teams(world, 6);
        let before = teams(world);
        let away = if seed < 2 { [3, 0] } else { [0, 3] };
        assert_ne!(before["node-0"], before["node-3"]);
        for host in away {
            world.terminate(host);
        }
        world.drain(&away);
        world.run_until("both are retired", LONG, |world| {
            away.iter().all(|host| world.has_logged(1, &format!("node-{host} is retired")))
        });
        for host in away {
            settle(world);
            join(world, host);
        }
        assert_eq!(teams(world), before);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_retired_node_does_not_displace_its_replacement() {
    for_seeds("a_retired_node_does_not_displace_its_replacement", SEEDS, |seed| {
        let world = &mut hosts(seed, true);
        start_with_teams(world, 6);
        world.kill(0);
        world.run_until("it is retired", LONG, |world| world.has_logged(1, "node-0 is retired"));
        join(world, 6);
        let mut expected = teams(world);
        join(world, 0);
        expected.insert("node-0".into(), 3);
        assert_eq!(teams(world), expected);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn nodes_that_join_together_or_during_a_partition_complete_teams() {
    for_seeds("nodes_that_join_together_or_during_a_partition_complete_teams", 0..4, |seed| {
        let world = &mut hosts(seed, seed % 2 == 0);
        start_with_teams(world, 5);
        world.network.cuts.extend((1..HOSTS).flat_map(|it| [(0, it), (it, 0)]));
        for host in 5..9 {
            world.start(host, &StartMode::Join(vec![1, 2]));
            let span = world.time.random_micros(0..=3_000_000);
            world.run(span);
        }
        world.network.heal();
        world.run(20 * SECOND);
        assert_eq!((team_sizes(world), owner_sets(world)), (vec![3; 3], 3));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn incomplete_teams_merge_only_at_rest_and_then_stay() {
    for_seeds("incomplete_teams_merge_only_at_rest_and_then_stay", SEEDS, |seed| {
        let world = &mut hosts(seed, seed % 2 == 0);
        start_with_teams(world, 9);
        for host in [1, 4, 7] {
            leave(world, host);
        }
        world.instance(0).node.pause_rebalancing(true);
        world.run(LONG);
        assert_eq!(team_sizes(world), [2; 3]);
        world.instance(0).node.pause_rebalancing(false);
        world.run(2 * LONG);
        assert_eq!((team_sizes(world), owner_sets(world)), (vec![3; 2], 2));
        world.log_lines.clear();
        world.run(LONG);
        assert!(world.running().into_iter().all(|host| !world.has_logged(host, "is in team-")));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn teams_keep_apart_the_nodes_of_one_worker() {
    for_seeds("teams_keep_apart_the_nodes_of_one_worker", SEEDS, |seed| {
        let world = &mut hosts(seed, false);
        world.hosts.iter_mut().for_each(|it| it.worker = Some(["a", "b", "c"][it.index / 2 % 3]));
        start_with_teams(world, 4);
        (4..6).for_each(|host| join(world, host));
        assert_eq!((team_sizes(world), owner_sets(world)), (vec![3; 2], 2));
    });
}
