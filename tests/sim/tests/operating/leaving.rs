//! `piccolo leave` waits for as long as migrating the data takes.

use std::cell::Cell;

use piccolo_admin_api::status::LeaveProgress;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;

/// Runs until a host's leave has finished, and returns its final state.
fn outcome(world: &mut World, host: usize) -> Option<LeaveProgress> {
    world.run_until("the leave is over", 60 * SECOND, |world| {
        world.instance(host).node.departure().is_some_and(|departure| departure.finished)
    });
    world.instance(host).node.departure()
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_without_another_live_node_waits_and_serves() {
    let name = "a_leave_without_another_live_node_waits_and_serves";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 2, 1, false);
        let led = leased_by(&mut world, &[0]);
        world.kill(1);
        world.leave(0);
        world.run(45 * SECOND);
        assert!(leased_by(&mut world, &[0]) >= led, "{}", world.describe());
        let departure = world.instance(0).node.departure().unwrap();
        assert!(!departure.finished && departure.blocked_because.is_some(), "{departure:?}");
        assert!(has_warned(&world, 0, "cannot leave yet"));
        world.start(1, &StartMode::Join(vec![0]));
        assert_eq!(
            outcome(&mut world, 0),
            Some(LeaveProgress { finished: true, ..LeaveProgress::default() })
        );
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_slots_stays_a_member_until_its_shards_have_finished_their_pops() {
    let name = "a_node_without_slots_stays_a_member_until_its_shards_have_finished_their_pops";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 2, 1, false);
        world.leave(0);
        world.run(SECOND / 10);
        world.run_until("the slots have migrated", 60 * SECOND, |world| {
            world.instance(0).node.departure().is_some_and(|departure| departure.slots_left == 0)
        });
        world.stall_shards(0, 5 * SECOND);
        world.run(4 * SECOND);
        let reason = world.instance(0).node.departure().unwrap().blocked_because;
        assert!(reason.as_ref().is_some_and(|it| it.contains("pops")), "{reason:?}");
        assert_eq!(
            outcome(&mut world, 0),
            Some(LeaveProgress { finished: true, ..LeaveProgress::default() })
        );
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_slots_stays_a_member_while_it_coordinates_for_other_nodes() {
    let name = "a_node_without_slots_stays_a_member_while_it_coordinates_for_other_nodes";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 2, 1, false);
        world.instance(0).shared[0].transactions.forwarded.set(1);
        world.leave(0);
        world.run(SECOND / 10);
        world.run_until("the slots have migrated", 60 * SECOND, |world| {
            world.instance(0).node.departure().is_some_and(|departure| departure.slots_left == 0)
        });
        world.run(4 * SECOND);
        assert!(world.stops.is_empty(), "{:?}", world.stops);
        world.instance(0).shared[0].transactions.forwarded.set(0);
        // The last answer may still be on its way.
        world.run(SECOND * 4 / 10);
        assert!(world.instance(0).node.departure().is_some_and(|departure| !departure.finished));
        assert!(outcome(&mut world, 0).is_some_and(|departure| departure.finished));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_node_whose_peers_are_dead_waits_for_its_pops() {
    for_seeds("a_stopping_node_whose_peers_are_dead_waits_for_its_pops", SEEDS, |seed| {
        let mut world = cluster(seed, 2, 1, false);
        // Of two members, the one with the higher name has no majority alone.
        world.kill(0);
        world.run(45 * SECOND);
        world.stall_shards(1, 5 * SECOND);
        world.terminate(1);
        world.run(SECOND);
        assert!(!world.instance(1).node.departure().unwrap().finished);
        world.run_until("the node has exited", 8 * SECOND, |world| world.running().is_empty());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_slow_drain_pauses_pops_while_the_node_still_has_slots() {
    for_seeds("a_slow_drain_pauses_pops_while_the_node_still_has_slots", SEEDS, |seed| {
        let mut world = cluster(seed, 2, 1, false);
        world.stall_shards(1, 5 * SECOND);
        world.terminate(0);
        world.run(SECOND);
        assert!(!world.instance(0).shards[0].shard.is_stopping());
        world.instance(0).node.on_slow_drain();
        world.run(SECOND);
        assert!(world.instance(0).shards[0].shard.is_stopping());
        let departure = world.instance(0).node.departure().unwrap();
        assert!(departure.slots_left > 0 && !departure.finished, "{departure:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_outlasts_a_cut_and_loses_nothing() {
    let name = "a_leave_outlasts_a_cut_and_loses_nothing";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 1, true);
        world.add_busy_clients(3, &[1, 2], 10);
        world.run(SECOND);
        world.drain_clients();
        world.network.tcp_cuts.extend([(0, 1), (0, 2)]);
        world.leave(0);
        world.run(45 * SECOND);
        let reason = world.instance(0).node.departure().unwrap().blocked_because.unwrap();
        assert!(reason.starts_with("the link to node-1 and node-2 is down"), "{reason}");
        world.network.heal();
        assert_eq!(
            outcome(&mut world, 0),
            Some(LeaveProgress { finished: true, ..LeaveProgress::default() })
        );
        world.drain(&[0]);
        settle_and_assert_ok(&mut world);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_that_is_cut_short_says_that_the_node_stays_a_member() {
    let name = "a_leave_that_is_cut_short_says_that_the_node_stays_a_member";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 1, true);
        world.network.tcp_cuts.extend([(0, 1), (0, 2)]);
        world.leave(0);
        world.run(SECOND);
        let now = world.time.now;
        let instance = world.instance(0);
        instance.node.leave_without_draining(instance.clock(now).moment);
        let departure = outcome(&mut world, 0).unwrap();
        assert!(departure.stays_member && departure.slots_left > 0, "{departure:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_can_be_canceled_until_it_has_finished() {
    for_seeds("a_leave_can_be_canceled_until_it_has_finished", 0..4, |seed| {
        let mut world = cluster(seed, 3 + (seed / 2 % 2) as usize, 3, seed % 2 == 1);
        world.add_busy_clients(2, &[0, 1, 2], 10);
        for slots_left in [Slot::COUNT, Slot::COUNT / 2, 0] {
            world.leave(0);
            world.run(SECOND / 10);
            world.run_until("the slots have migrated", 60 * SECOND, |world| {
                world.instance(0).node.departure().unwrap().slots_left <= slots_left.into()
            });
            world.cancel_leave(0);
            settle_and_assert_ok(&mut world);
            assert!(leased_by(&mut world, &[0]) > 0);
        }
        world.drain_clients();
        assert_eq!(world.history.errors, []);
        world.audit();
        world.terminate(0);
        world.cancel_leave(0);
        assert!(world.instance(0).node.leaving(), "a stop cannot be canceled");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn most_nodes_leave_at_once_without_errors_and_copy_each_replica_once() {
    let name = "most_nodes_leave_at_once_without_errors_and_copy_each_replica_once";
    for_seeds(name, SEEDS, |seed| {
        let (mut world, nodes) = (cluster(seed, 16, 3, seed % 2 == 1), 16);
        let placement = world.instance(0).node.target().placement.clone();
        let sent: Vec<_> =
            (0..nodes).map(|host| Cell::new(world.instance(host).snapshots())).collect();
        let sent_before: u64 = sent.iter().map(Cell::get).sum();
        world.add_busy_clients(3, &[0, 1, 2], 10);
        for host in 3..nodes {
            world.leave(host);
            world.run(SECOND / 20);
        }
        world.run_until("all have left", 60 * SECOND, |world| {
            for host in world.running() {
                sent[host].set(world.instance(host).snapshots());
            }
            world.running().len() == 3
        });
        settle_and_assert_ok(&mut world);
        let copies = sent.iter().map(Cell::get).sum::<u64>() - sent_before;
        let needed = placement.replicas_moved(&world.instance(0).node.target().placement) as u64;
        assert!(copies <= needed + needed / 10, "{copies} copies for {needed} new replicas");
        world.drain_clients();
        assert_eq!(world.history.errors, []);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn removing_a_stopped_node_recreates_its_replicas_at_once() {
    for_seeds("removing_a_stopped_node_recreates_its_replicas_at_once", SEEDS, |seed| {
        let mut world = cluster(seed, 4, 3, seed % 2 == 1);
        world.add_busy_clients(2, &[0, 1, 2], 10);
        world.terminate(3);
        world.drain(&[3]);
        world.run(SECOND / 10);
        world.remove(0, 3).unwrap();
        world.run(4 * SECOND);
        assert_eq!(status_at(&mut world, 1), (Grade::Ok, String::new()));
        world.drain_clients();
        assert_eq!(world.history.errors, []);
        world.audit();
    });
}

/// The three that remain are a minority of the members on their rosters.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_restart_does_not_wait_for_stopped_nodes_whose_replicas_were_replaced() {
    let name = "a_restart_does_not_wait_for_stopped_nodes_whose_replicas_were_replaced";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 7, 3, true);
        world.add_busy_clients(2, &[0, 1, 2], 10);
        world.run(SECOND);
        world.drain_clients();
        for host in 3..7 {
            world.terminate(host);
            world.drain(&[host]);
        }
        world.run(45 * SECOND);
        for host in 0..3 {
            world.terminate(host);
        }
        world.drain(&[0, 1, 2]);
        for host in 0..3 {
            world.start(host, &StartMode::Join(vec![0, 1, 2]));
        }
        world.run_until("the three are ready", 20 * SECOND, |world| {
            (0..3).all(|host| world.instance(host).node.not_ready_because().is_none())
        });
        world.audit();
    });
}
