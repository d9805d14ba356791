//! What `status`, `/readyz` and `remove` report while nodes join.

use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;

/// A settled cluster with three replicas and `--sync always`, and spare hosts that can join it.
fn cluster_with_spares(seed: u64, nodes: usize, spares: usize) -> World {
    let hosts = 0..nodes + spares;
    let shards: Vec<u16> = hosts.clone().map(|host| 1 + ((seed >> host) % 2) as u16).collect();
    let mut world = World::with_replicas(seed, &shards, 3);
    for host in hosts {
        world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
    }
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.checkers.allow_slow_replies = true;
    world
}

fn is_ready(world: &mut World, host: usize) -> bool {
    world.instance(host).node.not_ready_because().is_none()
}

/// The number of slots in which any replica lists a host as a voter. The leader does so before the
/// host knows.
fn held_by(world: &mut World, host: usize) -> usize {
    let node = world.instance(host).node.me();
    let is_held = |slot: &Slot| {
        let instances = world.hosts.iter().filter_map(|host| host.instance.as_ref());
        instances
            .filter_map(|instance| instance.probe(*slot))
            .any(|probe| probe.config.has_voter(node))
    };
    Slot::all().filter(is_held).count()
}

/// One failure costs no slot its majority, even during rebalancing, so `piccolo remove` must not
/// refuse.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_dies_during_a_join_after_a_leave_can_be_removed() {
    let name = "a_node_that_dies_during_a_join_after_a_leave_can_be_removed";
    for_seeds(name, 0..4, |seed| {
        let nodes = if seed % 4 < 2 { 5 } else { 4 };
        let (mut world, newcomer) = (cluster_with_spares(seed, nodes, 1), nodes);
        world.status_check = Some(StatusCheck::default());
        world.add_busy_clients(2, &[2, 3], 10);
        world.leave(1);
        world.drain(&[1]);

        // Slow links keep the migrations running until the kill.
        let healthy = world.network.conditions;
        world.network.conditions.delay_micros = (15_000, 20_000);
        world.start(newcomer, &StartMode::Join(vec![2, 3]));
        let migrated = world.time.random_below(usize::from(Slot::COUNT) / 3);
        world.run_until("slots move", 120 * SECOND, |world| held_by(world, newcomer) >= migrated);
        assert!(!is_ready(&mut world, newcomer));
        world.kill(0);
        world.network.conditions = healthy;
        if seed % 2 == 1 {
            // As on an overloaded machine.
            for host in world.running() {
                let span = world.time.random_micros(0..=4_000_000);
                world.stall_shards(host, span);
            }
            world.run(4 * SECOND);
        }

        world.run_until("every node would accept the removal", 15 * SECOND, |world| {
            world.running().into_iter().all(|host| {
                let status = world.instance(host).status();
                let recovery = RecoveryReply::of(&status);
                status.majority && recovery.dead == ["node-0"] && !recovery.is_needed()
            })
        });
        world.remove(2, 0).unwrap();
        world.run_until("the newcomer is ready", 30 * SECOND, |world| is_ready(world, newcomer));
        world.drain_clients();
        settle_and_assert_ok(&mut world);
        world.audit();
    });
}

/// `/readyz` is about one node, and the first node lacks no replica. Only 200 from all nodes, or OK
/// from `status`, means that the cluster can tolerate a failure.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn during_growth_only_the_first_node_is_ready_and_status_is_not_ok() {
    let name = "during_growth_only_the_first_node_is_ready_and_status_is_not_ok";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_spares(seed, 1, 2);
        world.fill_slot(Slot::all().next().unwrap(), 1 << 19, 0);
        let healthy = world.network.conditions;
        (world.network.conditions.window_bytes, world.network.conditions.delay_micros) =
            (4 << 10, (15_000, 20_000));
        for host in [1, 2] {
            world.start(host, &StartMode::Join(vec![0]));
        }
        world.run_until("the founder knows of both", 30 * SECOND, |world| {
            world.instance(0).status().members.len() == 3
        });
        let began = world.time.now;
        world.run_until("all slots are copied", 300 * SECOND, |world| {
            let lacking = [1, 2].map(|host| held_by(world, host) < usize::from(Slot::COUNT));
            for host in [1, 2].into_iter().filter(|host| lacking[host - 1]) {
                assert!(!is_ready(world, host), "{}", world.describe());
            }
            if lacking == [true, true] {
                assert_eq!(world.instance(0).node.not_ready_because(), None);
            }
            let is_replicated = lacking == [false, false];
            let (grade, text) = status_at(world, 0);
            assert!(is_replicated || grade != Grade::Ok, "{text}\n{}", world.describe());
            is_replicated
        });
        assert!(world.time.now.since(began) > 3 * SECOND, "the copies took no time");
        world.network.conditions = healthy;
        settle_and_assert_ok(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_restarted_node_is_no_owner_while_it_joins() {
    for_seeds("a_restarted_node_is_no_owner_while_it_joins", SEEDS, |seed| {
        let world = &mut cluster_with_spares(seed, 4, 0);
        world.terminate(3);
        world.drain(&[3]);
        // It gossips, but cannot learn the leaders of the slots.
        world.network.tcp_cuts.extend((0..3).flat_map(|host| [(host, 3), (3, host)]));
        world.start(3, &StartMode::Join(vec![0]));
        world.run(3 * SECOND);
        let joiner = world.instance(3).node.me();
        let is_owner = |world: &mut World| {
            let placement = &world.instance(0).node.target().placement;
            Slot::all().any(|slot| placement.owners(slot).contains(&joiner))
        };
        let seen = world.instance(0).node.members().find(|it| it.id == joiner).map(|it| it.said);
        assert_eq!(seen, Some(piccolo_gossip::State::Joining));
        assert!(!is_owner(world));
        world.network.heal();
        world.settle(60 * SECOND);
        assert!(is_owner(world));
    });
}
