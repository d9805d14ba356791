//! Clusters with data directories. `sim slots` cuts their power at random; these tests cover what
//! it does not check.

mod second_fault;

use piccolo_core::node::{Persistence, Stop};
use piccolo_gossip::Fatal;
use piccolo_schema::ids::Slot;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;
use piccolo_wal::simulated::Disk;

use crate::{SECOND, SEEDS, assert_no_errors};

/// A cluster of `nodes` nodes on four hosts with disks, after clients have written some keys.
fn with_directories(seed: u64, nodes: usize, persistence: Persistence) -> World {
    let mut world = World::with_replicas(seed, &[1, 2, 1, 2], 3);
    (0..4).for_each(|host| world.give_drive(host, persistence, SyncPolicy::Always));
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.add_busy_clients(3, &[0, 1, 2][..nodes], 10);
    world.run(SECOND);
    world.drain_clients();
    world
}

/// Three nodes, and a backup of the first node's disk from when that node was alone.
fn grown_since_a_backup(seed: u64) -> (World, Disk) {
    let mut world = with_directories(seed, 1, Persistence::Keys);
    let backup = world.drive(0).disk.fork();
    (1..3).for_each(|host| world.start(host, &StartMode::Join(vec![0])));
    world.resume_clients();
    world.settle(60 * SECOND);
    world.drain_clients();
    (world, backup)
}

/// Cuts the power of all hosts, and restarts the given ones.
fn outage(world: &mut World, restarted: &[usize]) {
    world.running().into_iter().for_each(|host| world.cut_power(host));
    for host in restarted {
        world.start(*host, &StartMode::Join(vec![0]));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_lead_while_a_disk_is_full_and_it_catches_up_afterwards() {
    for_seeds("others_lead_while_a_disk_is_full_and_it_catches_up_afterwards", SEEDS, |seed| {
        let mut world = with_directories(seed, 3, Persistence::Keys);
        world.drive(1).disk.leave_free(Some(0));
        world.run_until("others lead", 20 * SECOND, |world| {
            world.served_by().iter().all(|host| matches!(host, Some(0 | 2)))
        });
        world.resume_clients();
        world.run(SECOND);
        world.drain_clients();
        assert_no_errors(&world);
        world.drive(1).disk.leave_free(None);
        world
            .run_until("it leads again", 30 * SECOND, |world| world.served_by().contains(&Some(1)));
        outage(&mut world, &[1]);
        world.run(3 * SECOND);
        assert_eq!([0, 2].map(|other| world.remove(1, other)), [Ok(()); 2]);
        world.settle(30 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn migrated_slots_are_dropped_from_disk_without_client_errors() {
    for_seeds("migrated_slots_are_dropped_from_disk_without_client_errors", SEEDS, |seed| {
        let mut world = with_directories(seed, 3, Persistence::Keys);
        world.resume_clients();
        world.start(3, &StartMode::Join(vec![0]));
        world.settle(60 * SECOND);
        world.drain_clients();
        world.run_until("all shelves are empty", 10 * SECOND, |world| {
            (0..4).all(|host| {
                world
                    .instance(host)
                    .shards
                    .iter()
                    .all(|it| it.shard.probe().inactive_replicas() == 0)
            })
        });
        outage(&mut world, &[0, 1, 2, 3]);
        world.settle(60 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn data_directories_can_be_added_in_a_rolling_restart() {
    for_seeds("data_directories_can_be_added_in_a_rolling_restart", SEEDS, |seed| {
        let mut world = crate::cluster_with_three_replicas(seed, 3, 3);
        world.drain_clients();
        for host in 0..3 {
            world.terminate(host);
            world.drain(&[host]);
            world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
            world.start(host, &StartMode::Join(vec![0, 1, 2]));
            world.settle(60 * SECOND);
        }
        outage(&mut world, &[0, 1, 2]);
        world.settle(60 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn caches_that_keep_their_members_form_the_same_cluster_again() {
    for_seeds("caches_that_keep_their_members_form_the_same_cluster_again", SEEDS, |seed| {
        let mut world = with_directories(seed, 3, Persistence::Members);
        let cluster = world.instance(0).node.cluster();
        outage(&mut world, &[1, 2]);
        world.run(45 * SECOND);
        assert!(world.has_logged(1, "node-0 is missing, and"), "{}", world.describe());
        assert!(world.served_by().iter().all(Option::is_none));
        world.start(0, &StartMode::Create);
        world.settle(30 * SECOND);
        assert!((0..3).all(|host| world.instance(host).node.cluster() == cluster));
    });
}

/// The restored node would otherwise start a newer era in every slot, with outdated data.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outdated_backup_does_not_replace_the_running_cluster() {
    for_seeds("an_outdated_backup_does_not_replace_the_running_cluster", SEEDS, |seed| {
        let (mut world, backup) = grown_since_a_backup(seed);
        world.kill(0);
        (world.drive(0).disk, world.checkers.allow_split_brain) = (backup, true);
        world.start(0, &StartMode::Create);
        world.run_until("it stops", 30 * SECOND, |world| {
            matches!(world.stops[..], [(0, Stop::Fatal(Fatal::Outdated { .. }))])
        });
        world.start(0, &StartMode::Join(vec![1]));
        world.settle(60 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_others_restart_and_get_their_replicas_while_a_disk_is_full() {
    for_seeds("the_others_restart_and_get_their_replicas_while_a_disk_is_full", SEEDS, |seed| {
        let mut world = with_directories(seed, 3, Persistence::Keys);
        world.drive(2).disk.leave_free(Some(10_000));
        for affected in [&[1][..], &[0, 1, 2]] {
            world.run(3 * SECOND);
            for host in affected {
                world.cut_power(*host);
                world.start(*host, &StartMode::Join(vec![0]));
            }
            world.settle(60 * SECOND);
        }
        world.audit();
        assert_no_errors(&world);
    });
}

/// The restored node starts either before or after the others.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outdated_backup_overwrites_no_other_disk_after_an_outage() {
    for_seeds("an_outdated_backup_overwrites_no_other_disk_after_an_outage", 0..2, |seed| {
        let (mut world, backup) = grown_since_a_backup(seed);
        outage(&mut world, &[]);
        // If the others start first, they are a running cluster, of which the backup knows nothing.
        (world.drive(0).disk, world.checkers.allow_split_brain) = (backup, seed % 2 == 1);
        for host in if seed % 2 == 0 { [0, 1, 2] } else { [1, 2, 0] } {
            world
                .start(host, &if host == 0 { StartMode::Create } else { StartMode::Join(vec![0]) });
            world.run(3 * SECOND);
        }
        let first: &[usize] = if seed % 2 == 0 { &[0] } else { &[1, 2] };
        world.run_until("the later nodes stop", 30 * SECOND, |world| world.running() == first);
        outage(&mut world, &[1, 2]);
        world.give_drive(0, Persistence::Keys, SyncPolicy::Always);
        world.start(0, &StartMode::Join(vec![1]));
        world.settle(60 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cluster_recovers_over_links_too_slow_to_poll_all_slots_at_once() {
    let name = "a_cluster_recovers_over_links_too_slow_to_poll_all_slots_at_once";
    for_seeds(name, SEEDS, |seed| {
        let mut world = with_directories(seed, 3, Persistence::Keys);
        world.network.conditions.delay_micros = (20_000, 20_000);
        world.network.conditions.window_bytes = Slot::all().count();
        outage(&mut world, &[0, 1, 2]);
        world.run_until("all is served", 120 * SECOND, |world| !world.served_by().contains(&None));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outdated_backup_that_has_got_a_new_member_overwrites_no_other_disk() {
    for_seeds(
        "an_outdated_backup_that_has_got_a_new_member_overwrites_no_other_disk",
        SEEDS,
        |seed| {
            let (mut world, backup) = grown_since_a_backup(seed);
            outage(&mut world, &[]);
            (world.drive(0).disk, world.checkers.allow_split_brain) = (backup, true);
            world.start(0, &StartMode::Create);
            world.start(3, &StartMode::Join(vec![0]));
            world.settle(60 * SECOND);
            (1..3).for_each(|host| world.start(host, &StartMode::Join(vec![0])));
            world.run(20 * SECOND);
            outage(&mut world, &[1, 2]);
            world.run_until("the two serve", 10 * SECOND, |world| world.is_served_without(0));
            world.audit();
            assert_no_errors(&world);
        },
    );
}
