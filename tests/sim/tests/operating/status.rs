//! `status` and `/readyz` report the true state of the cluster.

use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;

use super::read_only::call_until;
use super::*;

/// Part of a finding that the caches of these tests always have.
const NO_LIMIT: &str = "no memory limit";

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn status_and_readyz_report_a_replica_that_is_catching_up() {
    let name = "status_and_readyz_report_a_replica_that_is_catching_up";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        let slot = Slot::all().find(|slot| world.server_of(*slot) == Some(0)).unwrap();
        world.network.tcp_cuts.insert((0, 2));
        world.run(5 * SECOND);
        world.fill_slot(slot, 3 << 20, 0);
        let healthy = world.network.conditions;
        (world.network.conditions.window_bytes, world.network.conditions.delay_micros) =
            (4 << 10, (15_000, 20_000));
        world.network.heal();
        let last = |world: &mut World, host| world.instance(host).probe(slot).unwrap().last;
        let mut seconds = 0;
        while last(&mut world, 2) < last(&mut world, 0) {
            assert!(seconds < 300, "{}", world.describe());
            assert!((0..3).all(|host| status_at(&mut world, host).0 != Grade::Ok));
            assert!(world.instance(2).node.not_ready_because().is_some());
            world.run(SECOND);
            seconds += 1;
        }
        assert!(seconds > 10, "the snapshot took only {seconds} s");
        world.network.conditions = healthy;
        settle_and_assert_ok(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn every_node_reports_lost_writes_for_ten_minutes() {
    for_seeds("every_node_reports_lost_writes_for_ten_minutes", 0..1, |seed| {
        let mut world = cluster(seed, 4, 3, false);
        world.history.mark_slots_lost(|_| true);
        (2..4).for_each(|host| world.kill(host));
        for host in 2..4 {
            world.run_until("it is removed", 60 * SECOND, |world| world.remove(0, host).is_ok());
        }
        world.run(10 * SECOND);
        // This node has logged no loss itself.
        world.start(2, &StartMode::Join(vec![0, 1]));
        settle_and_assert_ok(&mut world);
        let reports = |world: &mut World, host| status_at(world, host).1.contains("DATA LOST");
        assert!((0..3).all(|host| reports(&mut world, host)));
        world.run(600 * SECOND);
        assert!((0..3).all(|host| !reports(&mut world, host)));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn counts_are_fresh_after_each_short_cut() {
    let name = "counts_are_fresh_after_each_short_cut";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        world.add_busy_clients(3, &[0, 1, 2], 10);
        for _ in 0..3 {
            world.network.tcp_cuts.extend([(0, 1), (1, 0), (0, 2), (2, 0)]);
            let span = world.time.random_micros(500_000..=9_000_000);
            world.run(span);
            world.network.heal();
            settle_and_assert_ok(&mut world);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_replays_its_wal_is_not_reported_dead() {
    let name = "a_node_that_replays_its_wal_is_not_reported_dead";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, true);
        world.terminate(2);
        world.drain(&[2]);
        world.hosts[2].replay_duration = 50 * SECOND;
        world.start(2, &StartMode::Join(vec![0, 1]));
        for _ in 0..9 {
            world.run(5 * SECOND);
            let (grade, text) = status_at(&mut world, 0);
            let is_replaying = text.starts_with("node-2 is replaying its WAL");
            assert!(grade == Grade::Degraded && is_replaying, "{text}");
            assert!(!text.contains("dead") && !text.contains("start it"), "{text}");
            let recovery = RecoveryReply::of(&world.instance(0).status());
            assert_eq!((recovery.dead, recovery.starting), (vec![], vec!["node-2".to_owned()]));
        }
        world.run(5 * SECOND);
        settle_and_assert_ok(&mut world);
        assert_eq!(world.warnings, []);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn routine_changes_are_named_and_are_neither_down_nor_advised_on() {
    for_seeds("routine_changes_are_named_and_are_neither_down_nor_advised_on", 0..6, |seed| {
        let nodes = 3 + seed as usize / 3 % 2;
        let is_cache = seed % 3 == 2;
        let mut world =
            if is_cache { cache(seed, nodes) } else { cluster(seed, nodes, 3, seed % 3 == 1) };
        // A cache loses the keys of a crashed node.
        world.history.mark_slots_lost(|_| is_cache);
        world.add_busy_clients(2, &[0], 10);
        let (host, seeds) = (nodes - 1, StartMode::Join(vec![0, 1]));
        let await_replicas = |world: &mut World| {
            if !is_cache {
                world.run_until_first_ok(120 * SECOND);
            }
            settle(world);
        };
        expect_at_most(&mut world, Grade::Degraded);
        for seconds in [0, 1, 8] {
            world.kill(host);
            if seconds == 8 {
                await_finding(&mut world, "failover in progress: ");
            }
            world.run(seconds * SECOND);
            world.start(host, &seeds);
            await_replicas(&mut world);
        }
        world.terminate(host);
        await_finding(&mut world, &format!("node-{host} is stopping for a restart"));
        world.drain(&[host]);
        await_finding(&mut world, &format!("node-{host} is stopped, and expected to restart"));
        world.start(host, &seeds);
        await_finding(&mut world, &format!("node-{host} has restarted"));
        await_replicas(&mut world);
        assert!((0..nodes).all(|host| !world.has_logged(host, "leaving")), "{:?}", world.log_lines);
        if nodes > 3 {
            expect_at_most(&mut world, Grade::Ok);
            // Otherwise few slots migrate before any report shows their progress.
            if Slot::COUNT < 1000 {
                world.set_migration_rate(100);
            }
            world.leave(host);
            await_finding(&mut world, &format!("node-{host} is leaving: "));
            world.drain(&[host]);
            settle(&mut world);
            world.hosts[host].name = "new".into();
            if world.hosts[host].drive.is_some() {
                world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
            }
            world.start(host, &seeds);
            await_finding(&mut world, "new is joining: ");
            settle(&mut world);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outage_is_down_within_five_seconds_and_recovery_is_named_only_for_dead_members() {
    let name = "an_outage_is_down_within_five_seconds_and_recovery_is_named_only_for_dead_members";
    for_seeds(name, 0..8, |seed| {
        let (mut world, lost) = match seed % 4 {
            0 => (cache(seed, 3), 1..3),
            1 => (cluster(seed, 3, 1, false), 2..3),
            _ => (cluster(seed, 3, 3, seed % 4 == 2), 1..3),
        };
        for host in lost {
            if seed % 8 < 4 { world.kill(host) } else { world.pause(host, 100 * SECOND) }
        }
        world.run_until("DOWN", 5 * SECOND, |world| status_at(world, 0).0 == Grade::Down);
        let mut text = String::new();
        for _ in 0..300 {
            world.run(SECOND / 10);
            let grade;
            (grade, text) = status_at(&mut world, 0);
            let has_dead_member = world.instance(0).cluster_reply().members["dead"] > 0;
            assert!(grade == Grade::Down, "{text}");
            assert!(has_dead_member || !text.contains("piccolo recover"), "{text}");
        }
        assert_eq!(text.contains("piccolo recover"), seed % 4 > 0, "{text}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replacement_that_waits_for_the_grace_period_is_no_stalled_repair() {
    for_seeds(
        "a_replacement_that_waits_for_the_grace_period_is_no_stalled_repair",
        SEEDS,
        |seed| {
            let world = &mut World::with_replicas(seed, &[1; 4], 3);
            world.hosts.iter_mut().for_each(|host| host.down_grace = 30 * SECOND);
            world.checkers.allow_slow_replies = true;
            start_all(world, 3);
            world.settle(60 * SECOND);
            if seed % 2 == 0 {
                world.kill(2);
                await_finding(world, "node-2 is dead");
            } else {
                world.terminate(2);
                world.drain(&[2]);
            }
            world.start(3, &StartMode::Join(vec![0]));
            world.run(6 * SECOND);
            for _ in 0..20 {
                world.run(SECOND);
                // A new node does not learn of a member that has stopped before it joined.
                for host in [0, 1].into_iter().chain((seed % 2 == 0).then_some(3)) {
                    let text = status_at(world, host).1;
                    assert!(text.contains("once node-2 is back, or after --down-grace"), "{text}");
                    assert!(!world.instance(host).node.service_status().are_moves_stalled);
                }
            }
            world.run_until("OK", 30 * SECOND, |world| status_at(world, 0).0 == Grade::Ok);
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn each_join_ends_the_warning_of_one_retired_member() {
    for_seeds("each_join_ends_the_warning_of_one_retired_member", 0..3, |seed| {
        let (is_cache, keeps) = [
            (false, Persistence::Keys),
            (false, Persistence::Nothing),
            (true, Persistence::Members),
        ][seed as usize % 3];
        let world = &mut with_two_retired_members(seed, is_cache, keeps);
        await_everywhere(world, Grade::Degraded, "node-0 and node-1 have retired without a");
        join(world, 5);
        await_everywhere(world, Grade::Degraded, "node-0 has retired without a replacement");
        join(world, 6);
        await_everywhere(world, Grade::Ok, "");
        // A restarted node sees the retired members die anew, which is no reason for an alarm.
        world.kill(2);
        join(world, 2);
        expect_at_most(world, Grade::Ok);
        world.leave(6);
        world.drain(&[6]);
        await_everywhere(world, Grade::Ok, "");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_hidden_member_raises_no_warning() {
    for_seeds("a_hidden_member_raises_no_warning", SEEDS, |seed| {
        let world = &mut with_two_retired_members(seed, seed % 2 == 0, Persistence::Members);
        let command = "CONFIG SET hide-retired-after 30";
        call_until(world, 2, command, |reply| matches!(reply, Value::Status(_)));
        await_everywhere(world, Grade::Degraded, "node-0 and node-1 have retired without a");
        world.run(30 * SECOND);
        await_everywhere(world, Grade::Ok, "");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cache_without_directories_warns_of_the_retired_members_that_it_would_await() {
    let name = "a_cache_without_directories_warns_of_the_retired_members_that_it_would_await";
    for_seeds(name, SEEDS, |seed| {
        let world = &mut with_two_retired_members(seed, true, Persistence::Nothing);
        (5..7).for_each(|host| join(world, host));
        await_everywhere(world, Grade::Ok, "node-0 and node-1 have retired, but after a loss");
        (0..2).for_each(|member| world.remove(2, member).expect("the member is dead"));
        await_everywhere(world, Grade::Ok, "");
    });
}

/// Five nodes, of which the first two have crashed and retired. Two more hosts are free.
fn with_two_retired_members(seed: u64, is_cache: bool, keeps: Persistence) -> World {
    let mut world = World::with_replicas(seed, &[1; 7], if is_cache { 1 } else { 3 });
    for host in 0..7 {
        (world.hosts[host].is_cache, world.hosts[host].down_grace) = (is_cache, 5 * SECOND);
        if keeps != Persistence::Nothing {
            world.give_drive(host, keeps, SyncPolicy::Always);
        }
    }
    world.checkers.allow_slow_replies = true;
    start_all(&mut world, 5);
    world.settle(60 * SECOND);
    world.status_check = Some(StatusCheck::default());
    for host in 0..2 {
        world.run(2 * SECOND);
        world.kill(host);
        let line = format!("node-{host} is retired");
        world.run_until(&line, 60 * SECOND, |world| world.has_logged(2, &line));
    }
    world
}

fn join(world: &mut World, host: usize) {
    world.start(host, &StartMode::Join(world.running()));
    world.run(2 * SECOND);
    world.settle(60 * SECOND);
    world.run(5 * SECOND);
}

/// Waits until every node has this grade, and no finding but one that starts with `beginning`.
fn await_everywhere(world: &mut World, grade: Grade, beginning: &str) {
    let until = world.time.now + 5 * SECOND;
    for host in world.running() {
        loop {
            let (got, text) = status_at(world, host);
            let findings: Vec<_> = text.lines().filter(|it| !it.contains(NO_LIMIT)).collect();
            let count = usize::from(!beginning.is_empty());
            if got == grade && findings.len() == count && findings.concat().starts_with(beginning) {
                break;
            }
            assert!(world.time.now < until, "host {host} says {got:?}: {text}");
            world.run(SECOND / 10);
        }
    }
}

/// A settled cache whose status is checked from now on.
fn cache(seed: u64, nodes: usize) -> World {
    let mut world = World::cache(seed, &vec![1; nodes], false);
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.status_check = Some(StatusCheck::default());
    world.checkers.allow_slow_replies = true;
    world.run(2 * SECOND);
    world
}

fn expect_at_most(world: &mut World, grade: Grade) {
    world.status_check.as_mut().expect("the status is checked").routine_grade_max = Some(grade);
}

fn await_finding(world: &mut World, part: &str) {
    world.run_until(part, 10 * SECOND, |world| status_at(world, 0).1.contains(part));
}

/// Also waits until no node remembers the change.
fn settle(world: &mut World) {
    world.run(2 * SECOND);
    world.settle(120 * SECOND);
    world.run(4 * SECOND);
    for host in world.running() {
        assert_eq!(status_at(world, host).0, Grade::Ok);
    }
}
