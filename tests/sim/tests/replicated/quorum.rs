//! With three members no write is acknowledged by one replica, a planned restart and one failure
//! stop no majority, and a slot that may have lost writes is counted and logged.

use piccolo_core::node::Persistence;
use piccolo_core::shard::MigrationBudget;
use piccolo_gossip::State;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

use crate::bootstrap::start_bootstrap_nodes;
use crate::{SECOND, SEEDS, assert_no_errors};

/// A settled cluster of `nodes` on three hosts, with keys that quiet clients have written.
fn cluster(seed: u64, nodes: usize, has_disks: bool) -> World {
    start_cluster(World::with_replicas(seed, &[1, 2, 1], 3), nodes, has_disks)
}

fn start_cluster(mut world: World, nodes: usize, has_disks: bool) -> World {
    if has_disks {
        (0..3).for_each(|host| world.give_drive(host, Persistence::Keys, SyncPolicy::Always));
    }
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.add_busy_clients(3, &[0, 1, 2][..nodes.min(3)], 10);
    world.run(SECOND);
    world.drain_clients();
    world.checkers.allow_slow_replies = true;
    world
}

fn cut_off(world: &mut World, victim: usize) {
    partition(world, &[victim]);
}

/// Cuts every link between the hosts of `side` and the other hosts.
fn partition(world: &mut World, side: &[usize]) {
    for other in (0..world.hosts.len()).filter(|other| !side.contains(other)) {
        world.network.cuts.extend(side.iter().flat_map(|host| [(*host, other), (other, *host)]));
    }
}

fn stop(world: &mut World, host: usize) {
    world.terminate(host);
    world.run_until("it has stopped", 20 * SECOND, |world| !world.running().contains(&host));
}

/// Lets new clients write new keys at a host. Returns how many keys got an acknowledgement.
fn keys_written_at(world: &mut World, host: usize) -> usize {
    let before = world.history.registers.len();
    let clients = world.clients.len()..world.clients.len() + 8;
    world.add_busy_clients(clients.len(), &[host], 4);
    world.run(4 * SECOND);
    world.clients[clients].iter_mut().for_each(|client| client.workload.is_active = false);
    world.run(12 * SECOND);
    world.history.registers[before..].iter().filter(|register| register.acknowledged > 0).count()
}

/// The host dies, and starts again with nothing.
fn replace(world: &mut World, host: usize) {
    world.kill(host);
    if world.hosts[host].drive.is_some() {
        world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
    }
    world.network.cuts.clear();
    let seeds = world.running();
    world.start(host, &StartMode::Join(seeds));
}

fn slots_lost(world: &World) -> u64 {
    let instances = world.hosts.iter().filter_map(|host| host.instance.as_ref());
    instances
        .flat_map(|instance| instance.shared.iter())
        .map(|shared| shared.slots_lost.get())
        .sum()
}

fn has_logged_a_loss(world: &World) -> bool {
    world.log_lines.iter().any(|(_, text)| text.starts_with("DATA LOST"))
}

/// Host 2 restarts while host 0 is cut off. Hosts 1 and 2 serve, and host 0 is never needed again.
fn restart_beside_a_cut(seed: u64, has_disks: bool, is_cut_first: bool) {
    let mut world = cluster(seed, 3, has_disks);
    if is_cut_first {
        cut_off(&mut world, 0);
    }
    stop(&mut world, 2);
    cut_off(&mut world, 0);
    world.start(2, &StartMode::Join(vec![0, 1]));
    world.run_until("the majority serves", 10 * SECOND, |world| world.is_served_without(0));
    assert_eq!(keys_written_at(&mut world, 0), 0, "the minority acknowledges writes");
    assert!(keys_written_at(&mut world, 1) > 0);
    assert_eq!(world.history.errors.iter().find(|(_, host, _)| *host != 0), None);
    replace(&mut world, 0);
    world.run(2 * SECOND);
    world.settle(90 * SECOND);
    world.drain_clients();
    world.audit();
    reports_only_a_possible_loss_and_only_without_disks(&world, has_disks);
}

/// Without a disk host 1 cannot know that host 2 has started only once.
fn reports_only_a_possible_loss_and_only_without_disks(world: &World, has_disks: bool) {
    assert_eq!(slots_lost(world) == 0, has_disks, "{}", world.describe());
    assert!((0..3).all(|host| !world.has_logged(host, "DATA LOST:")), "{:?}", world.log_lines);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_majority_serves_after_a_restart_and_a_cut() {
    for_seeds("the_majority_serves_after_a_restart_and_a_cut", 0..2, |seed| {
        restart_beside_a_cut(seed, seed % 2 == 0, false);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_majority_serves_after_a_cut_and_a_restart() {
    for_seeds("the_majority_serves_after_a_cut_and_a_restart", 0..2, |seed| {
        restart_beside_a_cut(seed, seed % 2 == 0, true);
    });
}

/// Gossip goes on over UDP, so host 0 stays a live member that replicates nothing.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_majority_serves_after_a_tcp_cut_and_a_restart() {
    for_seeds("the_majority_serves_after_a_tcp_cut_and_a_restart", 0..2, |seed| {
        let mut world = cluster(seed, 3, seed % 2 == 0);
        world.network.tcp_cuts.extend([(0, 1), (1, 0), (0, 2), (2, 0)]);
        world.run(15 * SECOND);
        stop(&mut world, 2);
        world.start(2, &StartMode::Join(vec![0, 1]));
        world.run_until("the majority serves", 20 * SECOND, |world| world.is_served_without(0));
        assert!(keys_written_at(&mut world, 1) > 0);
        world.network.tcp_cuts.clear();
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        world.drain_clients();
        world.audit();
        reports_only_a_possible_loss_and_only_without_disks(&world, seed % 2 == 0);
    });
}

/// The follower that was cut off takes the second new life for the successor.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replica_that_missed_a_whole_life_of_the_successor_undoes_no_write() {
    let name = "a_replica_that_missed_a_whole_life_of_the_successor_undoes_no_write";
    for_seeds(name, 0..4, |seed| {
        let mut world = cluster(seed, 3, seed % 2 == 0);
        stop(&mut world, 2);
        cut_off(&mut world, 0);
        world.start(2, &StartMode::Join(vec![0, 1]));
        world.run_until("the majority serves", 10 * SECOND, |world| world.is_served_without(0));
        world.overwrite_all(1);
        world.kill(2);
        world.start(2, &StartMode::Join(vec![1]));
        world.run(4 * SECOND);
        world.network.cuts.retain(|(from, to)| from + to == 1);
        world.run(10 * SECOND);
        world.network.cuts.clear();
        world.settle(90 * SECOND);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replica_that_missed_a_successor_serves_once_the_third_is_removed() {
    let name = "a_replica_that_missed_a_successor_serves_once_the_third_is_removed";
    for_seeds(name, 0..6, |seed| {
        let mut world = cluster(seed, 3, false);
        stop(&mut world, 2);
        cut_off(&mut world, 0);
        world.start(2, &StartMode::Join(vec![1]));
        world.run_until("the majority serves", 20 * SECOND, |world| world.is_served_without(0));
        world.kill(2);
        world.start(2, &StartMode::Join(vec![1]));
        world.run(4 * SECOND);
        world.history.mark_slots_lost(|_| true);
        world.kill(1);
        world.network.cuts.clear();
        world.run_until("it is removed", 60 * SECOND, |world| world.remove(2, 1).is_ok());
        world.settle(90 * SECOND);
        assert!(slots_lost(&world) > 0, "{}", world.describe());
        world.history.end_data_loss();
        world.overwrite_all(2);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_replica_that_missed_a_successor_starts_no_era_during_a_partition() {
    let name = "a_replica_that_missed_a_successor_starts_no_era_during_a_partition";
    for_seeds(name, 0..2, |seed| {
        let mut world = World::with_replicas(seed, &[1; 6], 3);
        start_all(&mut world, 6);
        world.settle(60 * SECOND);
        world.add_busy_clients(6, &[3, 4, 5], 50);
        world.run(SECOND);
        world.drain_clients();
        world.checkers.allow_slow_replies = true;
        stop(&mut world, 2);
        cut_off(&mut world, 0);
        world.start(2, &StartMode::Join(vec![3]));
        world.run(60 * SECOND);
        world.kill(1);
        world.run_until("it is removed", 60 * SECOND, |world| world.remove(3, 1).is_ok());
        world.run(30 * SECOND);
        // Slots whose leader has not changed continue with the unverified successor.
        world.checkers.allow_split_brain = true;
        world.kill(2);
        world.network.cuts.clear();
        partition(&mut world, &[3, 4]);
        // The next instance learns the routes before host 0 asks for its vote.
        world.network.cuts.extend([(0, 2), (2, 0), (0, 5), (5, 0)]);
        world.start(2, &StartMode::Join(vec![5]));
        world.run(15 * SECOND);
        world.network.cuts.clear();
        partition(&mut world, &[3, 4]);
        world.run(60 * SECOND);
        assert!(!world.has_logged(0, "in a new era"), "{}", world.describe());
        world.network.cuts.clear();
        world.run_until("every slot is served", 60 * SECOND, |world| {
            world.served_by().iter().all(Option::is_some)
        });
    });
}

/// Gossip tells the first hosts that both other voters of some slots have restarted, but not that
/// the slots have new voters.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_sees_live_members_only_in_gossip_starts_no_era() {
    for_seeds("a_node_that_sees_live_members_only_in_gossip_starts_no_era", 0..3, |seed| {
        // A minority, a half and a majority.
        let (side_count, count) = [(1, 5), (3, 6), (4, 7)][seed as usize % 3];
        let mut world =
            start_cluster(World::with_replicas(seed, &[1; 7][..count], 3), count, false);
        for (one, other) in (0..side_count).flat_map(|a| (side_count..count).map(move |b| (a, b))) {
            world.network.tcp_cuts.extend([(one, other), (other, one)]);
        }
        world.run(15 * SECOND);
        for host in [side_count, side_count + 1] {
            world.kill(host);
            world.start(host, &StartMode::Join(vec![count - 1]));
            world.run(15 * SECOND);
        }
        let has_new_era = |host| world.has_logged(host, "in a new era");
        assert!(!(0..side_count).any(has_new_era), "{}", world.describe());
        world.network.tcp_cuts.clear();
        world.run_until("every slot is served", 60 * SECOND, |it| !it.served_by().contains(&None));
    });
}

/// The dead member cannot be retired, because the restart leaves no slot with a leader.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_dead_member_does_not_hold_up_a_new_era() {
    for_seeds("one_dead_member_does_not_hold_up_a_new_era", SEEDS, |seed| {
        for is_replacement_first in [false, true] {
            let mut world = start_cluster(World::with_replicas(seed, &[1, 2, 1, 1], 3), 3, false);
            world.kill(2);
            world.run(60 * SECOND);
            world.overwrite_all(1);
            world.kill(0);
            if is_replacement_first {
                world.start(3, &StartMode::Join(vec![1]));
                world.run(5 * SECOND);
            }
            world.start(0, &StartMode::Join(vec![1]));
            world.run_until("the majority serves", 60 * SECOND, |it| it.is_served_without(2));
            world.start(2, &StartMode::Join(vec![1]));
            world.settle(90 * SECOND);
            world.audit();
        }
    });
}

/// No slot of the node without links loses a majority, so no write may be lost.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_links_undoes_no_write_after_two_planned_restarts() {
    for_seeds("a_node_without_links_undoes_no_write_after_two_planned_restarts", SEEDS, |seed| {
        let mut world = start_cluster(World::with_replicas(seed, &[1; 5], 3), 5, false);
        world.network.tcp_cuts.extend((1..5).flat_map(|other| [(0, other), (other, 0)]));
        world.run(15 * SECOND);
        for host in [1, 2] {
            stop(&mut world, host);
            world.start(host, &StartMode::Join(vec![3]));
            world.run_until("the majority serves", 20 * SECOND, |it| it.is_served_without(0));
            world.run(5 * SECOND);
        }
        world.overwrite_all(3);
        world.network.tcp_cuts.clear();
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        assert!(!world.has_logged(0, "in a new era"), "{}", world.describe());
        world.audit();
    });
}

/// Hosts 1 and 2 acknowledge writes that host 0 misses. Then host 2 crashes, and its next life
/// reaches only host 0.
fn miss_a_life_and_the_third_replica(world: &mut World, is_wiped: bool) {
    stop(world, 2);
    cut_off(world, 0);
    world.start(2, &StartMode::Join(vec![0, 1]));
    world.run_until("the majority serves", 10 * SECOND, |world| world.is_served_without(0));
    world.overwrite_all(1);
    world.kill(2);
    if is_wiped {
        world.give_drive(2, Persistence::Keys, SyncPolicy::Always);
    }
    world.network.cuts.clear();
    cut_off(world, 1);
    world.start(2, &StartMode::Join(vec![0]));
    world.run(20 * SECOND);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_restarted_disk_serves_with_a_replica_that_missed_its_last_instance() {
    let name = "a_restarted_disk_serves_with_a_replica_that_missed_its_last_instance";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, true);
        miss_a_life_and_the_third_replica(&mut world, false);
        assert!(world.is_served_without(1), "{}", world.describe());
        world.network.cuts.clear();
        world.settle(90 * SECOND);
        world.audit();
        assert_eq!(slots_lost(&world), 0, "{}", world.describe());
    });
}

/// Host 1 gets writes that host 0 misses, and that never reach the disk of host 2.
/// After a power cut the next process of host 2 reaches only host 0.
fn miss_a_successor_that_never_syncs(world: &mut World, sync: SyncPolicy) {
    stop(world, 2);
    cut_off(world, 0);
    world.drive(2).sync = sync;
    world.drive(2).stalled_until = Moment::NEVER;
    world.start(2, &StartMode::Join(vec![0, 1]));
    world.run(4 * SECOND);
    keys_written_at(world, 1);
    world.cut_power(2);
    world.drive(2).stalled_until = Moment(0);
    world.network.cuts.clear();
    cut_off(world, 1);
    world.start(2, &StartMode::Join(vec![0]));
    world.run(20 * SECOND);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_reserved_vote_is_not_used_again_after_a_crash_before_the_first_fsync() {
    let name = "a_reserved_vote_is_not_used_again_after_a_crash_before_the_first_fsync";
    for_seeds(name, 0..6, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        // Only a node that has not stored its votes passes them to a successor.
        world.hosts.iter_mut().for_each(|host| host.switches.no_stored_votes = seed % 2 == 0);
        let mut world = start_cluster(world, 3, true);
        let policies = [SyncPolicy::EverySecond, SyncPolicy::Never, SyncPolicy::Always];
        miss_a_successor_that_never_syncs(&mut world, policies[seed as usize % policies.len()]);
        world.network.cuts.clear();
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        world.audit();
        assert_eq!(slots_lost(&world), 0, "{}", world.describe());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_disk_that_never_syncs_confirms_no_write_that_one_lost_disk_could_take() {
    let name = "a_disk_that_never_syncs_confirms_no_write_that_one_lost_disk_could_take";
    for_seeds(name, 0..2, |seed| {
        let mut world = cluster(seed, 3, true);
        miss_a_successor_that_never_syncs(&mut world, SyncPolicy::EverySecond);
        assert!(world.is_served_without(1), "{}", world.describe());
        if seed % 2 == 0 {
            world.kill(1);
            world.run_until("it is removed", 60 * SECOND, |world| world.remove(0, 1).is_ok());
        } else {
            replace(&mut world, 1);
        }
        world.network.cuts.clear();
        world.settle(90 * SECOND);
        world.audit();
        assert_eq!(slots_lost(&world), 0, "{}", world.describe());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_successor_without_its_data_waits_for_disks_or_reports_each_loss() {
    let name = "a_successor_without_its_data_waits_for_disks_or_reports_each_loss";
    for_seeds(name, 0..4, |seed| {
        let has_disks = seed % 2 == 0;
        let mut world = cluster(seed, 3, has_disks);
        // Host 1 holds its lease for a second after the crash.
        world.checkers.allow_split_brain = true;
        miss_a_life_and_the_third_replica(&mut world, has_disks);
        if has_disks {
            assert!(!world.is_served_without(1), "{}", world.describe());
            world.network.cuts.clear();
            world.settle(90 * SECOND);
            world.audit();
            return assert_eq!(slots_lost(&world), 0, "{}", world.describe());
        }
        assert!(world.is_served_without(1), "{}", world.describe());
        let counted = world.instance(0).shared.iter().map(|shared| shared.slots_lost.get());
        assert_eq!(counted.sum::<u64>(), u64::from(Slot::COUNT));
        assert!(world.has_logged(0, "DATA LOST (possibly)"));

        world.history.mark_slots_lost(|_| true);
        world.history.end_data_loss();
        world.overwrite_all(0);
        let before = slots_lost(&world);
        world.network.cuts.clear();
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        // In each slot with keys one side wins, and the other one reports what it has lost.
        assert!(slots_lost(&world) > before, "{}", world.describe());
        world.run_until("it is logged", 6 * SECOND, |world| {
            (0..3).any(|host| world.has_logged(host, "nodes took over"))
        });
        Slot::all().for_each(|slot| world.check_contents(slot));
        if !(world.has_logged(0, "nodes took over") || world.has_logged(2, "nodes took over")) {
            world.audit();
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_last_of_three_acknowledges_writes_again_when_a_stopped_node_is_back() {
    let name = "the_last_of_three_acknowledges_writes_again_when_a_stopped_node_is_back";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, true);
        stop(&mut world, 2);
        stop(&mut world, 1);
        assert_eq!(keys_written_at(&mut world, 0), 0);
        world.start(1, &StartMode::Join(vec![0]));
        assert!(keys_written_at(&mut world, 0) > 0);
    });
}

/// The new process has never seen host 2, so only host 0 keeps a place for it on the ring.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn slots_with_one_replica_get_a_second_while_a_stopped_node_has_its_grace() {
    let name = "slots_with_one_replica_get_a_second_while_a_stopped_node_has_its_grace";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, false);
        stop(&mut world, 2);
        world.kill(1);
        world.run(5 * SECOND);
        world.start(1, &StartMode::Join(vec![0]));
        world.run_until("two hold every slot", 20 * SECOND, |world| world.is_served_without(2));
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_founder_that_is_cut_off_acknowledges_no_write() {
    for_seeds("a_founder_that_is_cut_off_acknowledges_no_write", 0..2, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        start_bootstrap_nodes(&mut world);
        let founder = world.served_by()[0].unwrap();
        cut_off(&mut world, founder);
        world.checkers.allow_slow_replies = true;
        assert_eq!(keys_written_at(&mut world, founder), 0);
    });
}

/// Hosts 1 and 2 join host 0, and get hardly any slot by the pace of rebalancing.
fn grow(world: &mut World) {
    world.set_migration_rate(1);
    (1..3).for_each(|host| world.start(host, &StartMode::Join(vec![0])));
    world.run_until("three are alive", 10 * SECOND, |world| {
        world.instance(0).node.members().filter(|member| member.state == State::Alive).count() == 3
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_during_growth_outlive_the_first_node_and_older_keys_are_reported_lost() {
    let name = "writes_during_growth_outlive_the_first_node_and_older_keys_are_reported_lost";
    for_seeds(name, 0..2, |seed| {
        let mut world = cluster(seed, 1, seed % 2 == 0);
        world.history.mark_slots_lost(|_| true);
        world.history.end_data_loss();
        grow(&mut world);
        assert!(keys_written_at(&mut world, 0) > 0);
        assert_no_errors(&world);
        world.kill(0);
        world.run_until("it is removed", 60 * SECOND, |world| world.remove(1, 0).is_ok());
        world.settle(120 * SECOND);
        world.audit();
        assert!(slots_lost(&world) > 0, "{}", world.describe());
        world.run_until("the loss is logged", 6 * SECOND, |world| has_logged_a_loss(world));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outage_during_growth_is_reported_as_no_loss() {
    for_seeds("an_outage_during_growth_is_reported_as_no_loss", SEEDS, |seed| {
        let mut world = cluster(seed, 1, true);
        grow(&mut world);
        world.run(SECOND / 2);
        (0..3).for_each(|host| world.cut_power(host));
        (0..3).for_each(|host| world.start(host, &StartMode::Join(vec![0, 1, 2])));
        world.set_migration_rate(MigrationBudget::STEPS_PER_SECOND);
        world.run_until("all are ready", 60 * SECOND, |world| {
            let reasons = [0, 1, 2].map(|host| world.instance(host).node.not_ready_because());
            assert!(!reasons.iter().flatten().any(|why| why.contains("lost")), "{reasons:?}");
            reasons.iter().all(Option::is_none)
        });
        world.audit();
        assert_eq!(slots_lost(&world), 0, "{}", world.describe());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_slot_that_goes_on_with_one_copy_of_three_is_counted_and_logged() {
    for_seeds("a_slot_that_goes_on_with_one_copy_of_three_is_counted_and_logged", 0..2, |seed| {
        let mut world = cluster(seed, 3, seed % 2 == 0);
        world.kill(2);
        replace(&mut world, 1);
        replace(&mut world, 2);
        // Only an operator gives up two disks.
        for host in (1..3).filter(|_| seed % 2 == 0) {
            world.run_until("it is removed", 60 * SECOND, |world| world.remove(0, host).is_ok());
        }
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        assert_eq!(slots_lost(&world), u64::from(Slot::COUNT));
        world.run_until("it is logged", 6 * SECOND, |world| world.has_logged(0, "LOST (possibly)"));
    });
}

/// During a UDP cut, host 0 takes over a slot from host 1, and has never heard of the restarted
/// host 2. The replica there still names host 1 as its leader, which host 2 can reach.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_is_not_ready_while_a_new_leader_cannot_reach_its_replica() {
    piccolo_sim::slots::run_seed(194, false);
}
