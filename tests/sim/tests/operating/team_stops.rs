//! All nodes of a team stop or leave together. `sim autoscaler` mixes the same with faults.

use piccolo_sim::capacity::FullCluster;
use piccolo_sim::for_seeds;
use piccolo_store::Policy;

use super::*;

const TEAM: [usize; 3] = [0, 1, 2];
const OTHERS: [usize; 3] = [3, 4, 5];

/// Two teams, of which the fuller one uses `percent` of its memory. Odd seeds have disks.
fn two_teams(seed: u64, percent: usize) -> FullCluster {
    let zones = if seed % 4 < 2 { [""; 6] } else { ["a", "b", "c", "a", "b", "c"] };
    // The nodes of these seeds form teams.
    let mut cluster = FullCluster::new(4 * seed + 2, &zones, 6, Policy::Refuse, seed % 2 == 1);
    let teams = cluster.world.instance(0).node.target().placement.teams();
    assert!(TEAM.iter().all(|host| teams[&format!("node-{host}")] == 1), "{teams:?}");
    cluster.fill(percent);
    cluster.world.checkers.allow_slow_replies = true;
    cluster
}

/// The slots of the team, with few steps per second for their migration.
fn slow_down(world: &mut World) -> Vec<Slot> {
    world.set_migration_rate(u64::from(Slot::COUNT) / 8);
    Slot::all().filter(|slot| world.instance(0).probe(*slot).is_some()).collect()
}

/// Runs until other nodes lead these slots. Until then, none may get a second new replica.
fn await_first_replicas(world: &mut World, slots: &[Slot]) {
    world.run_until("other nodes lead all slots", 30 * SECOND, |world| {
        let has_moved = |slot: &Slot| world.server_of(*slot).is_some_and(|it| OTHERS.contains(&it));
        let have_all_moved = slots.iter().all(has_moved);
        for slot in slots.iter().filter(|_| !have_all_moved) {
            let holders = OTHERS.iter().filter(|it| world.instance(**it).probe(*slot).is_some());
            assert!(holders.count() <= 1, "slot {slot}:{}", world.describe_slot(*slot));
        }
        have_all_moved
    });
}

fn assert_served_without_loss(world: &mut World) {
    world.run(6 * SECOND);
    world.audit();
    assert_eq!(world.history.errors, []);
    assert!(!OTHERS.iter().any(|it| world.has_logged(*it, "DATA LOST")), "{}", world.describe());
}

fn fullest_percent(cluster: &FullCluster) -> usize {
    OTHERS.iter().map(|host| cluster.percent_used(*host)).max().unwrap_or(0)
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_the_first_new_replica_exceeds_the_memory_limit() {
    for_seeds("only_the_first_new_replica_exceeds_the_memory_limit", 0..8, |seed| {
        let (percent, percent_max) = if seed < 4 { (65, 99) } else { (80, 120) };
        let mut cluster = two_teams(seed, percent);
        for host in TEAM {
            cluster.world.terminate(host);
        }
        cluster.world.drain(&TEAM);
        assert_served_without_loss(&mut cluster.world);
        assert!(fullest_percent(&cluster) <= percent_max, "{} %", fullest_percent(&cluster));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_staggered_stop_leaves_a_quorum_and_overfills_no_node() {
    for_seeds("a_staggered_stop_leaves_a_quorum_and_overfills_no_node", 0..16, |seed| {
        let mut cluster = two_teams(seed, if seed % 8 < 4 { 80 } else { 10 });
        let world = &mut cluster.world;
        for host in TEAM {
            world.terminate(host);
            let delay = world.time.random_micros(0..=2_000_000);
            world.run(delay);
        }
        world.drain(&TEAM);
        assert_served_without_loss(world);
        assert!(fullest_percent(&cluster) <= 120, "{} %", fullest_percent(&cluster));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_new_replica_serves_its_slot_when_the_stopping_team_is_killed() {
    for_seeds("one_new_replica_serves_its_slot_when_the_stopping_team_is_killed", 0..4, |seed| {
        let world = &mut two_teams(seed, 10).world;
        let slots = slow_down(world);
        for host in TEAM {
            world.terminate(host);
            if seed % 2 == 1 {
                world.instance(host).node.on_slow_drain();
            }
        }
        await_first_replicas(world, &slots);
        for host in TEAM {
            world.kill(host);
        }
        assert_served_without_loss(world);
        world.overwrite_all(OTHERS[0]);
        assert_eq!(world.history.errors, []);
    });
}

/// The other nodes may stop too, and then any majority of the voters must suffice for a restart.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_team_with_disks_keeps_three_voters_until_time_is_short() {
    let mut cluster = two_teams(1, 30);
    let slots = slow_down(&mut cluster.world);
    for host in TEAM {
        cluster.world.terminate(host);
    }
    await_first_replicas(&mut cluster.world, &slots);
    assert_eq!(cluster.short_slots(), []);
    for host in TEAM {
        cluster.world.instance(host).node.on_slow_drain();
    }
    // The steps are rate-limited, but must fit into the second half of the drain.
    cluster.world.run_until("no slot needs the team for a majority", 10 * SECOND, |world| {
        let team = TEAM.map(|it| world.hosts[it].instance.as_ref().map(|it| it.node.me()));
        slots.iter().all(|slot| {
            let leader = world.server_of(*slot).filter(|it| OTHERS.contains(it));
            leader.and_then(|it| world.instance(it).probe(*slot)).is_some_and(|it| {
                let stopping = it.config.voters.iter().filter(|id| team.contains(&Some(**id)));
                it.committed == it.last && stopping.count() <= 1
            })
        })
    });
    for host in TEAM {
        cluster.world.kill(host);
    }
    assert_served_without_loss(&mut cluster.world);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_team_keeps_on_its_disks_the_slots_that_lack_replicas() {
    for is_leaving in [false, true] {
        let mut cluster = two_teams(1, 80);
        let world = &mut cluster.world;
        slow_down(world);
        for host in TEAM {
            if is_leaving {
                world.leave(host);
            }
            world.terminate(host);
        }
        let (mut kept, until) = ([0; 3], world.time.now + 25 * SECOND);
        while world.time.now < until {
            world.run(SECOND / 10);
            for host in world.running().into_iter().filter(|it| TEAM.contains(it)) {
                kept[host] = world.instance(host).node.departure().unwrap().slots_left as usize;
            }
        }
        world.drain(&TEAM);
        let short = cluster.short_slots().len();
        assert!(short > 0 && kept.iter().all(|it| *it >= short), "{kept:?} of {short} slots");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_third_node_of_a_team_serves_although_no_substitute_has_room() {
    for_seeds("the_third_node_of_a_team_serves_although_no_substitute_has_room", SEEDS, |seed| {
        let world = &mut two_teams(seed, 85).world;
        world.terminate(0);
        world.terminate(1);
        world.drain(&[0, 1]);
        assert_served_without_loss(world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leaving_team_gives_each_slot_one_replica_first_and_keeps_three_voters() {
    let name = "a_leaving_team_gives_each_slot_one_replica_first_and_keeps_three_voters";
    for_seeds(name, 0..4, |seed| {
        let mut cluster = two_teams(seed, 30);
        let slots = slow_down(&mut cluster.world);
        for host in TEAM {
            cluster.world.leave(host);
        }
        await_first_replicas(&mut cluster.world, &slots);
        assert_eq!(cluster.short_slots(), []);
        cluster.world.run_until("the team has left", 60 * SECOND, |it| it.running() == OTHERS);
        assert_served_without_loss(&mut cluster.world);
        assert_eq!(cluster.short_slots(), []);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leaving_team_waits_for_room_until_it_is_stopped() {
    for_seeds("a_leaving_team_waits_for_room_until_it_is_stopped", 0..4, |seed| {
        let mut cluster = two_teams(seed, 80);
        for host in TEAM {
            cluster.world.leave(host);
        }
        cluster.world.run(15 * SECOND);
        assert!(fullest_percent(&cluster) <= 90);
        assert_eq!(cluster.short_slots(), []);
        for host in TEAM {
            cluster.world.terminate(host);
        }
        cluster.world.drain(&TEAM);
        assert_served_without_loss(&mut cluster.world);
        assert!(fullest_percent(&cluster) <= 120, "{} %", fullest_percent(&cluster));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_a_disk_reports_the_slots_that_it_takes_with_it() {
    for_seeds("a_node_without_a_disk_reports_the_slots_that_it_takes_with_it", SEEDS, |seed| {
        let world = &mut two_teams(seed, 10).world;
        slow_down(world);
        for host in TEAM {
            world.terminate(host);
        }
        world.run(SECOND);
        assert_eq!(TEAM.map(|host| world.expire_drain(host) > 0), [seed == 0; 3]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn of_nodes_that_stop_without_a_drain_only_the_last_of_a_team_loses_slots() {
    let world = &mut two_teams(0, 10).world;
    let lost = [TEAM, OTHERS].concat().into_iter().map(|host| {
        world.run(SECOND / 2);
        world.terminate(host);
        let lost = world.expire_drain(host);
        world.kill(host);
        lost > 0
    });
    // No member stays after the last one.
    assert_eq!(lost.collect::<Vec<_>>(), [false, false, true, false, false, false]);
}
