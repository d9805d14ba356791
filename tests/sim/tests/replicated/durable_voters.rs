//! A majority of disks serves without an operator, and nothing else replaces its data.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_core::shard::{Gauge, SharedCounters};
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy::{self, Always, EverySecond, Never};
use piccolo_wal::backup::Backup;
use piccolo_wal::simulated::Disk;
use piccolo_wal::{StoredVotes, WalLoader};

use crate::{SECOND, SEEDS, assert_no_errors};

const RECOVERY_MAX: Duration = Duration::from_secs(10);
const KEYS: usize = 50;

/// A settled cluster whose clients are writing.
fn cluster(seed: u64, nodes: usize, sync: SyncPolicy) -> World {
    cluster_with_replicas(seed, nodes, sync, 3)
}

fn cluster_with_replicas(seed: u64, nodes: usize, sync: SyncPolicy, replicas: usize) -> World {
    let mut world = World::with_replicas(seed, &[1, 2, 1, 2, 1][..nodes], replicas);
    (0..nodes).for_each(|host| world.give_drive(host, Persistence::Keys, sync));
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.checkers.allow_slow_replies = true;
    world.add_busy_clients(3, &[0, 1, 2][..nodes.min(3)], 10);
    world.run(SECOND / 2);
    world
}

fn restart(world: &mut World, hosts: &[usize]) {
    let all: Vec<usize> = (0..world.hosts.len()).collect();
    for host in hosts {
        world.start(*host, &StartMode::Join(all.clone()));
    }
}

fn cut_power(world: &mut World, hosts: &[usize]) {
    for host in hosts {
        world.cut_power(*host);
    }
}

fn stop(world: &mut World, host: usize) {
    world.terminate(host);
    world.run_until("it exits", 10 * SECOND, |world| !world.running().contains(&host));
}

/// Asserts that every acknowledged write can be read, and every key written, without `absent`.
fn assert_served_without(world: &mut World, absent: usize) {
    world.run_until("all is served", RECOVERY_MAX, |world| world.is_served_without(absent));
    world.drain_clients();
    world.history.errors.clear();
    world.audit();
    world.overwrite_all(world.running()[0]);
    assert_no_errors(world);
}

fn total(world: &World, gauge: fn(&SharedCounters) -> &Gauge) -> u64 {
    let instances = world.hosts.iter().filter_map(|host| host.instance.as_ref());
    instances.flat_map(|instance| instance.shared.iter()).map(|shared| gauge(shared).get()).sum()
}

/// Runs a command on each of [`KEYS`] keys through host 0, and returns the errors.
fn on_each_key(world: &mut World, command: &str, argument: &str) -> Vec<String> {
    let client = world.add_scripted_client(0);
    let line = |key| (format!("{command} key{key} {argument}\r\n").into_bytes(), Expected::Any);
    world.clients[client].script.extend((0..KEYS).map(line));
    world.finish_script(client);
    world.history.errors.drain(..).map(|(.., error)| error).collect()
}

fn restore_from_copy(world: &mut World, host: usize) {
    let (disk, mut copy) = (&mut world.drive(host).disk, Disk::default());
    Backup::verify(disk).expect("an intact directory").copy(disk, &mut copy).expect("a copy");
    *disk = copy;
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn any_two_of_three_serve_after_a_power_cut() {
    for_seeds("any_two_of_three_serve_after_a_power_cut", SEEDS, |seed| {
        for (absent, sync) in [(0, Always), (1, EverySecond), (2, Always)] {
            let mut world = cluster(seed, 3, sync);
            if sync == EverySecond {
                world.drain_clients();
                world.run(2 * SECOND);
            }
            cut_power(&mut world, &[0, 1, 2]);
            restart(&mut world, &[(absent + 1) % 3, (absent + 2) % 3]);
            assert_served_without(&mut world, absent);
            assert_eq!(total(&world, |it| &it.slots_lost) > 0, sync == EverySecond);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn readiness_advises_recover_only_without_a_majority_of_disks() {
    for_seeds("readiness_advises_recover_only_without_a_majority_of_disks", SEEDS, |seed| {
        let mut world = cluster(seed, 3, EverySecond);
        let reason_after = |world: &mut World, host| {
            restart(world, &[host]);
            world.run(2 * SECOND);
            world.instance(0).node.not_ready_because().expect("no slot has a leader")
        };
        // With `everysec`, a power cut of all nodes may lose the last 2 s of writes.
        world.drain_clients();
        world.run(2 * SECOND);
        cut_power(&mut world, &[0, 1, 2]);
        world.resume_clients();
        let reasons = [0, 1].map(|host| reason_after(&mut world, host));
        assert!(reasons[0].contains("piccolo recover"), "{reasons:?}");
        assert!(reasons[1].contains("elects leaders"), "{reasons:?}");
        assert!((0..2).all(|host| world.instance(host).node.is_electing()));
        world.run(30 * SECOND);
        world.cut_power(1);
        world.hosts[1].replay_duration = 20 * SECOND;
        restart(&mut world, &[1]);
        world.run_until("it elects", 25 * SECOND, |world| world.instance(1).node.is_electing());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn crashes_beside_a_long_dead_node_lose_nothing() {
    for_seeds("crashes_beside_a_long_dead_node_lose_nothing", SEEDS, |seed| {
        let mut world = cluster(seed, 3, Never);
        world.cut_power(2);
        world.drain_clients();
        world.run(45 * SECOND);
        for crashed in [&[1][..], &[0, 1]] {
            world.resume_clients();
            world.run(2 * SECOND);
            cut_power(&mut world, crashed);
            restart(&mut world, crashed);
            assert_served_without(&mut world, 2);
            assert_eq!(total(&world, |it| &it.slots_lost), 0);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outage_after_a_dead_node_has_returned_loses_nothing_or_says_so() {
    for_seeds("an_outage_after_a_dead_node_has_returned_loses_nothing_or_says_so", SEEDS, |seed| {
        let is_reported = [0, 300, 700, 1100, 3000].map(|millis| {
            let mut world = cluster(seed, 3, Never);
            world.drain_clients();
            world.cut_power(2);
            world.run(10 * SECOND);
            world.resume_clients();
            restart(&mut world, &[2]);
            world.run(Duration::from_millis(millis));
            cut_power(&mut world, &[0, 1, 2]);
            let votes = [0, 1].map(|host| {
                WalLoader::new(world.drive(host).disk.fork(), "").expect("it opens").stored_votes()
            });
            // This is the state in which `any_two_of_three_serve_after_a_power_cut` sees a report.
            if votes == [StoredVotes::AfterCrash; 2] {
                return true;
            }
            restart(&mut world, &[0, 1]);
            assert_served_without(&mut world, 2);
            total(&world, |it| &it.slots_lost) > 0
        });
        assert!(!is_reported[0] && is_reported[4], "{is_reported:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn two_crashed_voters_yield_to_the_one_that_kept_running() {
    for_seeds("two_crashed_voters_yield_to_the_one_that_kept_running", SEEDS, |seed| {
        let mut world = cluster(seed, 3, Never);
        cut_power(&mut world, &[0, 1]);
        restart(&mut world, &[0, 1]);
        world.drain_clients();
        world.settle(30 * SECOND);
        world.audit();
        assert_eq!(total(&world, |it| &it.slots_lost), 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_first_two_nodes_to_stop_serve_without_the_last() {
    for_seeds("the_first_two_nodes_to_stop_serve_without_the_last", SEEDS, |seed| {
        let mut world = cluster(seed, 3, Never);
        (0..3).for_each(|host| stop(&mut world, host));
        restart(&mut world, &[0, 1]);
        assert_served_without(&mut world, 2);
        assert_eq!(total(&world, |it| &it.slots_lost), 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn two_of_five_nodes_stop_without_a_client_error() {
    for_seeds("two_of_five_nodes_stop_without_a_client_error", SEEDS, |seed| {
        let mut world = cluster(seed, 5, EverySecond);
        (3..5).for_each(|host| stop(&mut world, host));
        world.drain_clients();
        assert_no_errors(&world);
        assert_served_without(&mut world, 4);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stop_fails_no_transaction_across_slots() {
    for_seeds("a_stop_fails_no_transaction_across_slots", SEEDS, |seed| {
        const SCRIPT: &str = "redis.call('incr',KEYS[1]);return(redis.call('incr',KEYS[2]))";
        let mut world = cluster(seed, 3, EverySecond);
        let clients: Vec<_> = (0..40).map(|it| world.add_scripted_client(it % 2)).collect();
        for &client in &clients {
            let command = format!("EVAL {SCRIPT} 2 from:{client} to:{client}");
            let commands = (0..50).map(|_| (line(&command), Expected::Recorded));
            world.clients[client].script.extend(commands);
            world.schedule_client(client, 0);
        }
        world.run(SECOND / 50);
        stop(&mut world, 2);
        world.run_until("all are answered", 30 * SECOND, |world| {
            clients.iter().all(|it| world.clients[*it].replies.len() == 50)
        });
        for reply in clients.iter().flat_map(|it| &world.clients[*it].replies) {
            assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_empty_or_restored_directory_does_not_outvote_an_intact_one() {
    for_seeds("an_empty_or_restored_directory_does_not_outvote_an_intact_one", SEEDS, |seed| {
        for is_restored in [false, true] {
            let mut world = cluster(seed, 3, Always);
            stop(&mut world, 1);
            let earlier = world.drive(1).disk.fork();
            world.drain_clients();
            world.network.cuts.extend([(0, 2), (2, 0), (1, 2), (2, 1)]);
            restart(&mut world, &[1]);
            world.run_until("two serve", RECOVERY_MAX, |world| world.is_served_without(2));
            world.overwrite_all(0);
            cut_power(&mut world, &[0, 1]);
            world.network.cuts.clear();
            world.drive(1).disk = if is_restored { earlier } else { Disk::default() };
            if is_restored {
                restore_from_copy(&mut world, 1);
            }
            restart(&mut world, &[1]);
            world.run(60 * SECOND);
            assert!(!world.is_served_without(0));
            restart(&mut world, &[0]);
            world.settle(60 * SECOND);
            world.audit();
            assert_eq!(total(&world, |it| &it.slots_lost), 0);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn two_empty_directories_do_not_make_a_stale_one_serve() {
    for_seeds("two_empty_directories_do_not_make_a_stale_one_serve", SEEDS, |seed| {
        let mut world = cluster(seed, 3, Always);
        world.drain_clients();
        world.network.cuts.extend([(0, 2), (2, 0), (1, 2), (2, 1)]);
        world.run_until("two serve", RECOVERY_MAX, |world| world.is_served_without(2));
        world.overwrite_all(0);
        cut_power(&mut world, &[0, 1]);
        let disks = [0, 1].map(|host| std::mem::take(&mut world.drive(host).disk));
        world.network.cuts.clear();
        restart(&mut world, &[0, 1]);
        world.run(60 * SECOND);
        let (now, stale) = (world.time.now, &*world.instance(2));
        let mut replicas = Slot::all().filter_map(|slot| stale.probe(slot));
        assert!(!replicas.any(|it| it.serves && it.leased_until > stale.clock(now).moment));
        cut_power(&mut world, &[0, 1]);
        (0..).zip(disks).for_each(|(host, disk)| world.drive(host).disk = disk);
        restart(&mut world, &[0, 1]);
        world.settle(60 * SECOND);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replaced_disk_loses_its_vote_with_fewer_nodes_than_replicas() {
    for_seeds("a_replaced_disk_loses_its_vote_with_fewer_nodes_than_replicas", SEEDS, |seed| {
        let mut world = cluster_with_replicas(seed, 3, Always, 5);
        world.cut_power(2);
        world.give_drive(2, Persistence::Keys, Always);
        restart(&mut world, &[2]);
        world.settle(90 * SECOND);
        world.cut_power(1);
        assert_served_without(&mut world, 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_transaction_keeps_its_locks_for_a_majority_of_disks() {
    for_seeds("a_transaction_keeps_its_locks_for_a_majority_of_disks", SEEDS, |seed| {
        let mut world = cluster(seed, 3, EverySecond);
        world.drain_clients();
        let is_led_by_first = |key: &String| world.server_of(slot_of(key.as_bytes())) == Some(0);
        let keys: Vec<_> = (0..KEYS).map(|it| format!("key{it}")).filter(is_led_by_first).collect();
        let stalled_until = world.time.now + SECOND;
        (1..3).for_each(|host| world.set_fsync_time(host, SECOND));
        let client = world.add_scripted_client(0);
        let commands = [("SET", "v"), ("RENAME", &keys[1]), ("EXISTS", "")];
        let is_answered_in_stall = commands.map(|(name, argument)| {
            let line = format!("{name} {} {argument}\r\n", keys[0]);
            world.clients[client].script.push_back((line.into_bytes(), Expected::Any));
            world.finish_script(client);
            world.time.now < stalled_until
        });
        assert_eq!(is_answered_in_stall, [true, true, false]);
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_get_misconf_while_two_disks_are_full_and_deletions_commit() {
    for_seeds("writes_get_misconf_while_two_disks_are_full_and_deletions_commit", SEEDS, |seed| {
        let mut world = cluster(seed, 3, Always);
        world.drain_clients();
        for host in [1, 2] {
            assert_eq!(on_each_key(&mut world, "SET", &"x".repeat(2000)), [""; 0]);
            // Less than a rewrite needs, and more than the leader transfers do.
            world.drive(host).disk.leave_free(Some(100_000 + 200 * usize::from(Slot::COUNT)));
            world.run(5 * SECOND);
        }
        let errors = on_each_key(&mut world, "SET", "refused");
        assert!(
            errors.len() == KEYS && errors.iter().all(|it| it.starts_with("MISCONF")),
            "{errors:?}"
        );
        assert_eq!(on_each_key(&mut world, "GET", ""), [""; 0]);
        assert_eq!(on_each_key(&mut world, "DEL", ""), [""; 0]);
        world.drive(1).disk.leave_free(None);
        world.run(2 * SECOND);
        assert_eq!(on_each_key(&mut world, "SET", "accepted"), [""; 0]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_others_lead_and_commit_while_a_disk_is_stalled() {
    for_seeds("the_others_lead_and_commit_while_a_disk_is_stalled", SEEDS, |seed| {
        let mut world = cluster(seed, 3, EverySecond);
        world.drive(0).stalled_until = world.time.now + 1000 * SECOND;
        assert_served_without(&mut world, 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn waitaof_counts_no_follower_that_a_leader_has_continued_without() {
    for_seeds("waitaof_counts_no_follower_that_a_leader_has_continued_without", SEEDS, |seed| {
        let mut world = cluster_with_replicas(seed, 2 + seed as usize % 2, Always, 2);
        let followers = |world: &mut World| {
            let client = world.add_scripted_client(0);
            world.clients[client].script.push_back((line("WAITAOF 1 1 0"), Expected::Recorded));
            world.finish_script(client);
            let Value::Array(Some(counts)) = &world.clients[client].replies[0] else { panic!() };
            counts[1].number()
        };
        assert_eq!(followers(&mut world), Some(1));
        world.cut_power(1);
        world.run(3 * SECOND);
        assert_eq!(followers(&mut world), Some(0));
        restart(&mut world, &[1]);
        world.settle(60 * SECOND);
        world.run(2 * SECOND);
        assert_eq!(followers(&mut world), Some(1));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_of_two_nodes_stays_ready_while_the_other_has_no_space_to_hand_over() {
    let name = "one_of_two_nodes_stays_ready_while_the_other_has_no_space_to_hand_over";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_replicas(seed, 2, EverySecond, 2);
        world.drain_clients();
        world.drive(1).disk.leave_free(Some(100 * usize::from(Slot::COUNT)));
        world.run(20 * SECOND);
        assert!(world.served_by().contains(&Some(1)));
        assert_eq!(world.instance(0).node.not_ready_because(), None);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_of_two_nodes_accepts_writes_while_the_disk_of_the_other_is_full() {
    for_seeds(
        "one_of_two_nodes_accepts_writes_while_the_disk_of_the_other_is_full",
        SEEDS,
        |seed| {
            let mut world = cluster(seed, 2, EverySecond);
            world.drain_clients();
            world.drive(1).disk.leave_free(Some(400 * usize::from(Slot::COUNT)));
            world.run(10 * SECOND);
            assert_eq!(on_each_key(&mut world, "SET", "accepted"), [""; 0]);
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn two_intact_replicas_repair_a_damaged_one_after_an_outage() {
    for_seeds("two_intact_replicas_repair_a_damaged_one_after_an_outage", SEEDS, |seed| {
        // Copies of the directories recover by a poll instead of an election.
        for are_copies in [false, true] {
            let mut world = cluster(seed, 3, Always);
            world.drain_clients();
            on_each_key(&mut world, "SET", "intact");
            world.run(SECOND);
            let contents = |world: &mut World, host| -> Vec<u64> {
                Slot::all().map(|slot| world.instance(host).contents_hash(slot)).collect()
            };
            let intact = contents(&mut world, 0);
            cut_power(&mut world, &[0, 1, 2]);
            (0..3).filter(|_| are_copies).for_each(|host| restore_from_copy(&mut world, host));
            (world.drive(0).damaged_text, world.checkers.allow_damage) =
                (Some(&b"intact"[..]), true);
            restart(&mut world, &[0, 1, 2]);
            world.run(RECOVERY_MAX);
            assert!(
                (0..3).all(|host| contents(&mut world, host) == intact),
                "copies: {are_copies}"
            );
            assert!(total(&world, |it| &it.comparisons.damaged) >= KEYS as u64 / 2);
        }
    });
}
