//! `status` and `/readyz` report the true state of the cluster.

use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;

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
