//! Whole clusters with one replica per slot, under virtual time. Each test runs several seeds.

use std::ops::Range;
use std::time::Duration;

use piccolo_gossip::RemoveError;
use piccolo_ring::group::LeaseGrants as _;
use piccolo_schema::ids::Slot;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::conditions::NetworkConditions;
use piccolo_sim::for_seeds;
use piccolo_sim::world::{World, start_all};

const SECOND: Duration = Duration::from_secs(1);

/// About two minutes on two cores. `tests/run --full` runs more seeds.
const SEEDS: Range<u64> = 0..4;

fn assert_no_errors(world: &World) {
    assert!(world.history.errors.is_empty(), "{}", world.describe());
}

/// Stops the workload, then asserts that every write is readable and that no client got an error.
fn assert_all_readable(world: &mut World) {
    world.drain_clients();
    world.audit();
    assert_no_errors(world);
}

/// Asserts that a settled cluster serves without errors again, and keeps all new writes.
fn assert_recovered(world: &mut World) {
    world.history.end_data_loss();
    let errors = world.history.errors.len();
    world.resume_clients();
    world.run(2 * SECOND);
    world.drain_clients();
    world.audit();
    assert_eq!(world.history.errors.len(), errors, "{}", world.describe());
}

/// Relaxes the checks for a node that will fail: its slots may lose data, or be served elsewhere
/// meanwhile.
fn allow_data_loss(world: &mut World, victim: usize) {
    let served = world.served_by();
    world.history.mark_slots_lost(|slot| served[slot.index()] == Some(victim));
    (world.checkers.allow_slow_replies, world.checkers.allow_split_brain) = (true, true);
}

#[test]
fn one_node_alone_serves() {
    for_seeds("one_node_alone_serves", SEEDS, |seed| {
        let mut world = World::new(seed, &[1 + (seed % 3) as u16]);
        world.start(0, &StartMode::Create);
        world.settle(10 * SECOND);
        world.add_busy_clients(3, &[0], 10);
        world.run(2 * SECOND);
        assert_all_readable(&mut world);
        assert!(world.history.replies > 100, "{} replies", world.history.replies);
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn three_nodes_form_a_cluster_and_serve_all() {
    for_seeds("three_nodes_form_a_cluster_and_serve_all", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 2, 1 + (seed % 3) as u16]);
        start_all(&mut world, 3);
        world.settle(30 * SECOND);
        world.add_busy_clients(6, &[0, 1, 2], 10);
        world.run(2 * SECOND);
        assert_all_readable(&mut world);
    });
}

/// A settled cluster of three nodes, with busy clients.
fn three_nodes_with_clients(seed: u64, shards: &[u16], clients: usize) -> World {
    let mut world = World::new(seed, shards);
    start_all(&mut world, 3);
    world.settle(30 * SECOND);
    world.add_busy_clients(clients, &[0, 1, 2, 3], 10);
    world.run(SECOND);
    world
}

fn migrated_fraction(before: &[Option<usize>], after: &[Option<usize>]) -> f64 {
    let differing = before.iter().zip(after).filter(|(before, after)| before != after).count();
    differing as f64 / before.len() as f64
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_joins_and_another_leaves_and_no_client_sees_an_error() {
    for_seeds("a_node_joins_and_another_leaves_and_no_client_sees_an_error", SEEDS, |seed| {
        let (shards, last) = (1 + (seed % 3) as u16, 1 + (seed / 3 % 3) as u16);
        let mut world = three_nodes_with_clients(seed, &[shards, 2, 1, last], 6);
        let before = world.served_by();
        world.start(3, &StartMode::Join(vec![0, 1, 2]));
        world.run(3 * SECOND);
        world.settle(60 * SECOND);
        let share = migrated_fraction(&before, &world.served_by());
        assert!((0.2..=0.3).contains(&share), "{share} of the slots moved on the join");
        assert_no_errors(&world);
        assert!(
            world.clients.iter().all(|client| client.lost_connections.is_empty()),
            "a client was cut off"
        );
        world.run(SECOND);
        let leaver = world.time.random_below(3);
        world.leave(leaver);
        world.run_until("the leaver is gone", 40 * SECOND, |world| {
            !world.running().contains(&leaver)
        });
        world.settle(60 * SECOND);
        world.run(SECOND);
        world.drain_clients();
        assert_no_errors(&world);
        for client in &world.clients {
            assert!(
                client.lost_connections.iter().all(|(host, _)| *host == leaver),
                "{:?}",
                client.lost_connections
            );
        }
        world.audit();
        assert_no_errors(&world);
    });
}

/// Large and small values use different links between nodes. Every second seed also migrates slots,
/// and every fourth resets links.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn large_and_small_values_of_a_key_keep_their_order_in_one_pipeline() {
    let name = "large_and_small_values_of_a_key_keep_their_order_in_one_pipeline";
    for_seeds(name, SEEDS, |seed| {
        let (migrates, resets_links) = (seed % 2 == 1, seed % 4 == 3);
        let mut world = World::new(seed, &[1 + (seed % 3) as u16, 2, 1, 1]);
        start_all(&mut world, 3);
        world.settle(30 * SECOND);
        if migrates {
            world.start(3, &StartMode::Join(vec![0, 1, 2]));
            let pause = world.time.random_micros(2_000_000..=3_000_000);
            world.run(pause);
        }
        for client in 0..6 {
            world.add_mixed_client(client % 3, 8);
        }
        for _ in 0..if resets_links { 10 } else { 0 } {
            let pause = world.time.random_micros(100..=5_000);
            world.run(pause);
            world.reset_random_link();
        }
        world.drain_clients();
        world.settle(60 * SECOND);
        world.audit();
        for (client, _, error) in &world.history.errors {
            assert!(
                resets_links && world.history.is_failover_error(*client, error),
                "{error}\n{}",
                world.describe()
            );
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn scan_and_dbsize_are_correct_while_slots_migrate() {
    for_seeds("scan_and_dbsize_are_correct_while_slots_migrate", SEEDS, |seed| {
        let mut world = three_nodes_with_clients(seed, &[2, 1, 1, 2], 3);
        world.drain_clients();
        let present = world.present_keys();
        let (keys, _) = world.history.key_count_bounds();
        assert_eq!(keys, present.len() as u64);
        world.start(3, &StartMode::Join(vec![0]));
        world.run(2 * SECOND);
        while let Some(why) = world.unsettled_reason() {
            assert!(world.time.now.0 < 200_000_000, "{why}\n{}", world.describe());
            let host = world.time.random_below(3);
            let (found, size) = world.scan_and_count(host);
            assert_eq!(found, present, "SCAN at host {host}");
            assert_eq!(size, keys as i64, "DBSIZE at host {host}");
        }
        assert_no_errors(&world);
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn link_resets_during_joins_and_restarts_lose_nothing() {
    for_seeds("link_resets_during_joins_and_restarts_lose_nothing", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 2, 1, 1 + (seed % 3) as u16]);
        world.network.conditions = NetworkConditions::degraded(&mut world.time.rng);
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        world.add_busy_clients(5, &[0, 1, 2, 3], 6);
        for _ in 0..2 {
            let running = world.running();
            if running.contains(&3) {
                let leaver = running[world.time.random_below(running.len())];
                world.terminate(leaver);
            } else if running.len() == 3 && world.hosts[3].instance.is_none() {
                world.start(3, &StartMode::Join(running));
            }
            for _ in 0..25 {
                let pause = world.time.random_micros(1000..=300_000);
                world.run(pause);
                world.reset_random_link();
                if world.time.chance(0.1) {
                    let (host, span) =
                        (world.time.random_below(4), world.time.random_micros(1000..=300_000));
                    world.pause(host, span);
                }
            }
            if world.running().len() < 3 {
                let stopped = (0..4).find(|host| world.hosts[*host].instance.is_none()).unwrap();
                let seeds = world.running();
                world.start(stopped, &StartMode::Join(seeds));
            }
        }
        world.network.conditions = NetworkConditions::healthy(&mut world.time.rng);
        world.settle(120 * SECOND);
        world.drain_clients();
        world.audit();
        for (client, _, error) in &world.history.errors {
            assert!(
                world.history.is_failover_error(*client, error),
                "{error}\n{}",
                world.describe()
            );
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_killed_comes_back_under_its_name() {
    for_seeds("a_node_killed_comes_back_under_its_name", SEEDS, |seed| {
        let mut world = three_nodes_with_clients(seed, &[1, 2, 1 + (seed % 3) as u16, 1], 5);
        let victim = world.time.random_below(3);
        allow_data_loss(&mut world, victim);
        world.kill(victim);
        let downtime = world.time.random_micros(100_000..=50_000_000);
        world.run(downtime);
        let seeds: Vec<usize> = (0..3).filter(|host| *host != victim).collect();
        world.start(victim, &StartMode::Join(seeds));
        world.run(2 * SECOND);
        world.settle(120 * SECOND);
        world.drain_clients();
        assert_recovered(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_cut_off_for_a_minute_converges() {
    for_seeds("a_node_cut_off_for_a_minute_converges", SEEDS, |seed| {
        let mut world = three_nodes_with_clients(seed, &[1, 2, 1 + (seed % 3) as u16, 1], 4);
        let victim = world.time.random_below(3);
        allow_data_loss(&mut world, victim);
        let directions = world.time.random_below(3);
        for other in (0..3).filter(|host| *host != victim) {
            let (out, back) = ((victim, other), (other, victim));
            world.network.cuts.extend(
                [(directions != 1).then_some(out), (directions != 2).then_some(back)]
                    .into_iter()
                    .flatten(),
            );
        }
        world.run(60 * SECOND);
        world.network.cuts.clear();
        world.settle(120 * SECOND);
        world.drain_clients();
        assert_recovered(&mut world);
    });
}

/// Runs until the ring is about to change, before any migration. Returns a slot that will migrate
/// away from `leader`, and its target host.
fn slot_about_to_migrate(world: &mut World, leader: usize, candidates: usize) -> (Slot, usize) {
    world.run_until("all see the ring that is to be", 10 * SECOND, |world| {
        world.hosts.iter().filter_map(|host| host.instance.as_ref()).all(|instance| {
            !instance.node.target().settled
                && instance.node.target().placement.candidates().len() == candidates
        })
    });
    let (served, targets) = (world.served_by(), world.target_leaders(leader));
    let at_leader = |hosts: &[Option<usize>], slot: &Slot| hosts[slot.index()] == Some(leader);
    let migrating =
        Slot::all().filter(|slot| at_leader(&served, slot) && !at_leader(&targets, slot));
    let migrating: Vec<Slot> = migrating.collect();
    let slot = migrating[world.time.random_below(migrating.len())];
    (slot, targets[slot.index()].expect("who is to own a slot runs"))
}

/// Runs until the learner has received `bytes` of a slot, and asserts that the snapshot is still
/// incomplete. No other slot may have large values.
fn run_until_partial_snapshot(world: &mut World, slot: Slot, hosts: (usize, usize), bytes: usize) {
    let (until, (leader, learner)) = (world.time.now + 30 * SECOND, hosts);
    while world.network.large_value_bytes(leader, learner) < bytes {
        assert!(world.time.now < until, "{slot} is not learned\n{}", world.describe());
        world.run(Duration::from_millis(1));
    }
    let is_partial = world.has_partial_snapshot(slot, leader, learner);
    assert!(is_partial, "{slot} is no longer just being learned\n{}", world.describe());
}

/// A learner with a partial snapshot has no vote and never gets one. The slot's target owner
/// recreates the slot empty.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leader_lost_in_the_middle_of_a_snapshot_leaves_no_slot_without_one() {
    let name = "a_leader_lost_in_the_middle_of_a_snapshot_leaves_no_slot_without_one";
    for_seeds(name, SEEDS, |seed| {
        let (shards, last) = (1 + (seed % 3) as u16, 1 + (seed / 3 % 2) as u16);
        let mut world = three_nodes_with_clients(seed, &[1, 2, shards, last], 4);
        let victim = world.time.random_below(3);
        let candidates = if seed % 4 == 3 {
            world.leave(victim);
            2
        } else {
            world.start(3, &StartMode::Join(vec![0, 1, 2]));
            4
        };
        let (slot, learner) = slot_about_to_migrate(&mut world, victim, candidates);
        let bytes = (1 << 20) + world.time.random_below(2 << 20);
        world.fill_slot(slot, bytes, learner);
        let healthy = world.network.conditions;
        // Slow enough that a snapshot takes many turns.
        world.network.conditions.window_bytes = 16 << 10;
        world.network.conditions.delay_micros = (30, 3000);
        let part = bytes / 4 + world.time.random_below(bytes / 2);
        run_until_partial_snapshot(&mut world, slot, (victim, learner), part);
        assert_no_errors(&world);
        let lost: Vec<bool> = Slot::all().map(|slot| world.is_only_replica(slot, victim)).collect();
        assert!(lost[slot.index()], "the leader of {slot} alone has it whole");
        world.history.mark_slots_lost(|slot| lost[slot.index()]);
        world.checkers.allow_slow_replies = true;
        world.kill(victim);
        world.network.conditions = healthy;
        world.settle(120 * SECOND);
        world.drain_clients();
        world.history.end_data_loss();
        let errors = world.history.errors.len();
        let writer = world.running()[world.time.random_below(world.running().len())];
        world.overwrite_all(writer);
        assert_eq!(world.history.errors.len(), errors, "{}", world.describe());
        assert_recovered(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn cluster_clients_are_redirected_and_see_no_error() {
    for_seeds("cluster_clients_are_redirected_and_see_no_error", SEEDS, |seed| {
        let mut world = three_nodes_with_clients(seed, &[1 + (seed % 3) as u16, 2, 1, 2], 2);
        world.add_cluster_clients(4, &[0, 1, 2, 3], 10);
        world.run(SECOND);
        world.start(3, &StartMode::Join(vec![0, 1, 2]));
        world.run(3 * SECOND);
        world.settle(60 * SECOND);
        let leaver = world.time.random_below(3);
        world.leave(leaver);
        world.run_until("the leaver is gone", 40 * SECOND, |world| {
            !world.running().contains(&leaver)
        });
        world.settle(60 * SECOND);
        world.run(SECOND);
        world.drain_clients();
        assert_no_errors(&world);
        let redirects: usize = world.clients.iter().map(|client| client.total_redirects).sum();
        assert!(redirects > 100, "only {redirects} times sent on");
        world.audit();
        assert_no_errors(&world);
    });
}

/// The ring keeps dead nodes during their grace period. A node that leaves meanwhile must not wait
/// for them.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_leaves_while_another_is_dead_loses_nothing_of_its_own() {
    let name = "a_node_that_leaves_while_another_is_dead_loses_nothing_of_its_own";
    for_seeds(name, SEEDS, |seed| {
        let mut world = three_nodes_with_clients(seed, &[1, 2, 1 + (seed % 3) as u16, 1], 4);
        let victim = world.time.random_below(3);
        allow_data_loss(&mut world, victim);
        world.kill(victim);
        let wait = world.time.random_micros(0..=12_000_000);
        world.run(wait);
        let leaver = (victim + 1 + world.time.random_below(2)) % 3;
        let before = world.served_by();
        world.leave(leaver);
        world.run_until("the leaver is gone", 25 * SECOND, |world| {
            !world.running().contains(&leaver)
        });
        let (after, survivors) = (world.served_by(), world.running());
        assert_eq!(survivors.len(), 1);
        let lost = Slot::all().filter(|slot| {
            before[slot.index()] == Some(leaver) && after[slot.index()] != Some(survivors[0])
        });
        assert_eq!(lost.count(), 0, "slots of the leaver are gone\n{}", world.describe());
        world.start(victim, &StartMode::Join(survivors));
        world.settle(120 * SECOND);
        world.drain_clients();
        assert_recovered(&mut world);
    });
}

/// Nodes are replaced one by one without a graceful leave. Retired nodes must not count against
/// the majority that recovers slots. Each seed lasts four grace periods.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn every_slot_recovers_when_nodes_are_lost_one_by_one() {
    for_seeds("every_slot_recovers_when_nodes_are_lost_one_by_one", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 1 + (seed % 2) as u16, 1, 1]);
        start_all(&mut world, 2);
        world.settle(30 * SECOND);
        for victim in 0..2 {
            let seeds = world.running();
            world.start(victim + 2, &StartMode::Join(seeds));
            world.run(3 * SECOND);
            world.settle(60 * SECOND);
            world.kill(victim);
            world.settle(120 * SECOND);
            let line = format!("node-{victim} is retired");
            world.run_until("it retires", 10 * SECOND, |it| it.has_logged(victim + 2, &line));
        }
    });
}

/// An operator need not wait for the grace period. A dead member's slots are served again within
/// seconds of its removal, and a new instance with its name can join. Of two nodes, either may be
/// removed.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_slots_of_a_removed_member_are_served_at_once() {
    for_seeds("the_slots_of_a_removed_member_are_served_at_once", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 2, 1 + (seed % 3) as u16]);
        let nodes = 2 + (seed / 2 % 2) as usize;
        start_all(&mut world, nodes);
        world.settle(30 * SECOND);
        let victim = world.time.random_below(nodes);
        let other = (victim + 1) % nodes;
        assert_eq!(world.remove(other, victim), Err(RemoveError::Live));
        allow_data_loss(&mut world, victim);
        world.kill(victim);
        world.run(8 * SECOND);
        assert_eq!(world.remove(other, victim), Ok(()), "{}", world.describe());
        // Well within the grace period of 30 s, the cluster settles and the slots are recreated
        // empty.
        world.settle(10 * SECOND);
        assert_eq!(world.remove(other, victim), Err(RemoveError::Gone));
        let seeds = world.running();
        world.start(victim, &StartMode::Join(seeds));
        world.run(2 * SECOND);
        world.settle(60 * SECOND);
    });
}

/// The creator dies before it has announced the leaders of the slots.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cluster_whose_creator_is_lost_at_once_starts_without_it() {
    for_seeds("a_cluster_whose_creator_is_lost_at_once_starts_without_it", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 2, 1 + (seed % 3) as u16]);
        for host in 0..3 {
            let start_mode =
                if host == 0 { StartMode::Create } else { StartMode::Join(vec![0, 1, 2]) };
            world.start(host, &start_mode);
        }
        let entered = |world: &World| (1..3).all(|host| world.has_logged(host, "entered"));
        while !entered(&world) {
            assert!(world.time.now.0 < 60_000_000, "nobody came in\n{}", world.describe());
            world.run(Duration::from_millis(1));
        }
        world.kill(0);
        world.settle(120 * SECOND);
        world.start(0, &StartMode::Join(vec![1, 2]));
        world.run(3 * SECOND);
        world.settle(120 * SECOND);
    });
}

/// Each node grants a lease to every other. A node that is partitioned, even in one direction only,
/// holds no grant after a second, and the others may vote against it after another. It gets its
/// grants back as soon as the partition heals, though by then no node considers it dead.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn nodes_grant_leases_only_to_reachable_peers() {
    for_seeds("nodes_grant_leases_only_to_reachable_peers", SEEDS, |seed| {
        let mut world = World::new(seed, &[1, 2, 1 + (seed % 3) as u16]);
        start_all(&mut world, 3);
        world.settle(30 * SECOND);
        assert_eq!(lease_grant_counts(&mut world), [2, 2, 2]);
        let victim = (seed % 3) as usize;
        let others = [(victim + 1) % 3, (victim + 2) % 3];
        for other in others {
            // In one direction, the other, or both.
            if seed % 4 != 0 {
                world.network.cuts.insert((victim, other));
            }
            if seed % 4 != 1 {
                world.network.cuts.insert((other, victim));
            }
        }
        world.run(SECOND);
        let mut expected = [1; 3];
        expected[victim] = 0;
        assert_eq!(lease_grant_counts(&mut world), expected);
        world.run(2 * SECOND);
        for other in others {
            assert!(
                has_grant_expired(&mut world, other, victim),
                "{other} still stands behind {victim}"
            );
        }
        world.network.cuts.clear();
        world.run(SECOND / 2);
        assert_eq!(lease_grant_counts(&mut world), [2, 2, 2]);
    });
}

fn lease_grant_counts(world: &mut World) -> Vec<usize> {
    let now = world.time.now;
    let of = |host| {
        let instance = world.instance(host);
        let moment = instance.clock(now).moment;
        instance.node.lease_grant_count(moment)
    };
    (0..3).map(of).collect()
}

/// Whether the lease that `host` granted to `leader` has expired.
fn has_grant_expired(world: &mut World, host: usize, leader: usize) -> bool {
    let leader = world.instance(leader).node.me();
    let now = world.time.now;
    let instance = world.instance(host);
    let moment = instance.clock(now).moment;
    instance.node.leases().at(moment).has_lapsed(leader, u64::MAX)
}
