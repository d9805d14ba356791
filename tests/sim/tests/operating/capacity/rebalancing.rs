//! The pace of rebalancing, and its reported progress.

use piccolo_admin_api::health::MovesReply;
use piccolo_core::node::Persistence;
use piccolo_core::simulation::LowThresholds;
use piccolo_schema::ids::Slot;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::drive::HANGING;
use piccolo_sim::for_seeds;
use piccolo_sim::history::{Kind, Register};
use piccolo_sim::traffic::overwrite;
use piccolo_sim::world::{World, start_all};
use piccolo_store::Policy;
use piccolo_wal::SyncPolicy;

use crate::{SECOND, SEEDS, has_warned};

const KEYS: usize = 1200;
const VALUE_BYTES: usize = 10_000;
const JOINER: usize = 3;
const DISK_BYTES_PER_SECOND: u64 = 1 << 20;

fn fill(world: &mut World, keys: usize) {
    let writer = world.add_scripted_client(0);
    for number in 0..keys {
        let register = Register::new(Kind::Number, &format!("fill-{number}"), VALUE_BYTES);
        let register = world.history.add(register);
        let write = overwrite(world, register);
        world.clients[writer].script.push_back(write);
        world.finish_script(writer);
    }
}

/// A fourth node has just started, whose disk needs about nine seconds for its replicas.
fn begin_join(seed: u64, segment_bytes: u64) -> World {
    let mut world = World::with_replicas(seed, &[1, 2, 1, 1 + 2 * (seed % 2) as u16], 3);
    for host in 0..=JOINER {
        world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
        world.drive(host).segment_bytes = Some(segment_bytes);
        world.hosts[host].memory.0 = (seed as usize % 2) << 30;
    }
    start_all(&mut world, JOINER);
    world.settle(60 * SECOND);
    fill(&mut world, KEYS);
    world.run(2 * SECOND);
    world.drive(JOINER).bytes_per_second = DISK_BYTES_PER_SECOND;
    world.start(JOINER, &StartMode::Join(vec![0]));
    world
}

fn sent_bytes(world: &World) -> u64 {
    let instances = world.hosts.iter().filter_map(|host| host.instance.as_ref());
    instances.flat_map(|it| it.shared.iter()).map(|shard| shard.snapshot_bytes.get()).sum()
}

fn held_bytes(world: &mut World, host: usize) -> u64 {
    world.instance(host).shared.iter().map(|shard| shard.bytes.get()).sum()
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_slow_disk_gets_each_replica_once_and_stays_healthy() {
    for_seeds("a_slow_disk_gets_each_replica_once_and_stays_healthy", SEEDS, |seed| {
        // As in a real node, the limit on unsynced bytes is far above the learners' window of 1 MiB
        // in each shard. The disk needs a second for those windows.
        let mut world = begin_join(seed, 16 << 20);
        world.drive(JOINER).bytes_per_second *= u64::from(world.hosts[JOINER].shards);
        world.run(3 * SECOND);
        world.settle(15 * SECOND);
        assert!(!has_warned(&world, JOINER, "disk"), "{:?}", world.warnings);
        assert!(sent_bytes(&world) <= held_bytes(&mut world, JOINER) * 101 / 100);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_disk_that_hangs_in_a_join_gets_no_more_than_its_window_and_is_reported() {
    for_seeds(
        "a_disk_that_hangs_in_a_join_gets_no_more_than_its_window_and_is_reported",
        SEEDS,
        |seed| {
            let mut world = begin_join(seed, 1 << 20);
            let _thresholds = LowThresholds::enable();
            world.run_until("slots arrive", 10 * SECOND, |world| sent_bytes(world) > 1 << 20);
            world.set_fsync_time(JOINER, HANGING);
            world.run(5 * SECOND);
            assert!(sent_bytes(&world) < 2 << 20, "{} bytes", sent_bytes(&world));
            world.run_until("the alarm", 5 * SECOND, |world| {
                has_warned(world, JOINER, "disk is unhealthy")
            });
            world.run(10 * SECOND);
            world.set_fsync_time(JOINER, std::time::Duration::ZERO);
            world.settle(90 * SECOND);
            world.audit();
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_progress_of_a_join_counts_each_slot_once_and_the_missing_bytes() {
    for_seeds(
        "the_progress_of_a_join_counts_each_slot_once_and_the_missing_bytes",
        SEEDS,
        |seed| {
            let mut world = begin_join(seed, 1 << 20);
            // A leader transfer that times out on a slower disk is repeated, and counts again.
            world.drive(JOINER).bytes_per_second *= 4;
            let (mut total_max, mut replicas_max, mut bytes_max) = (0, 0, 0);
            for _ in 0..200 {
                world.run(SECOND / 10);
                let moves = MovesReply::of(&world.instance(0).status()).total;
                let missing = world.instance(0).node.missing_replicas();
                total_max = total_max.max(u64::from(moves.slots_done + moves.slots_left));
                (replicas_max, bytes_max) =
                    (replicas_max.max(missing.replicas), bytes_max.max(missing.bytes));
            }
            assert_eq!(world.instance(0).node.missing_replicas().replicas, 0);
            let slots =
                Slot::all().filter(|it| world.instance(JOINER).probe(*it).is_some()).count() as u64;
            let bytes = held_bytes(&mut world, JOINER);
            for (shown, actual) in [(total_max, slots), (replicas_max, slots), (bytes_max, bytes)] {
                assert!(shown.abs_diff(actual) <= actual / 10, "{shown} instead of {actual}");
            }
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_node_hands_its_only_replicas_to_full_caches_without_pauses() {
    const LIMIT_BYTES: usize = 12 << 20;
    let mut world = World::cache(0, &[1, 2, 1], false);
    world.hosts.iter_mut().for_each(|host| host.memory = (LIMIT_BYTES, Policy::AllLru));
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    fill(&mut world, 3 * LIMIT_BYTES / VALUE_BYTES);
    world.terminate(2);
    world.run_until("the node has stopped", 5 * SECOND, |world| {
        let bytes = held_bytes(world, 0).max(held_bytes(world, 1));
        assert!(bytes <= LIMIT_BYTES as u64 * 11 / 10, "{bytes} bytes");
        world.running() == [0, 1]
    });
    assert!((0..2).all(|host| held_bytes(&mut world, host) > LIMIT_BYTES as u64 * 95 / 100));
}
