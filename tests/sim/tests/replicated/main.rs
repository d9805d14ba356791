//! Whole clusters with several replicas per slot, under virtual time. Whatever one node does, no
//! acknowledged write is lost, no read is stale, and the cluster stays available.

mod batches;
mod bootstrap;
mod caches;
mod collections;
mod databases;
mod disks;
mod durable_voters;
mod fixture;
mod followers;
mod key_counts;
mod long_scripts;
mod older_node;
mod overload;
mod passes;
mod pipelines;
mod quorum;
mod refused_data;
mod round_trips;
mod shard_counts;
mod timing;
mod transfers;

use std::ops::Range;
use std::time::Duration;

use piccolo_core::shard::MigrationBudget;
use piccolo_schema::ids::Slot;
use piccolo_sim::cluster::{Host, Instance, StartMode};
use piccolo_sim::for_seeds;
use piccolo_sim::slots;
use piccolo_sim::world::{World, start_all};

const SECOND: Duration = Duration::from_secs(1);

/// A seed takes up to 30 s of one core, and twice that with all slots. `sim slots` runs hundreds.
const SEEDS: Range<u64> = 0..1;

fn assert_no_errors(world: &World) {
    assert!(world.history.errors.is_empty(), "{}", world.describe());
}

/// Asserts that clients got only the errors that the loss of a node or link allows.
fn assert_only_failover_errors(world: &World) {
    for (client, _, error) in &world.history.errors {
        assert!(world.history.is_failover_error(*client, error), "{error}\n{}", world.describe());
    }
}

/// Asserts that clients got no errors but UNKNOWN and CLUSTERDOWN.
fn assert_only_unknown_or_refused(world: &World) {
    for (_, _, error) in &world.history.errors {
        let is_allowed = ["UNKNOWN", "CLUSTERDOWN"].iter().any(|prefix| error.starts_with(prefix));
        assert!(is_allowed, "{error}\n{}", world.describe());
    }
}

/// A settled cluster with three replicas per slot, and busy clients.
fn cluster_with_three_replicas(seed: u64, nodes: usize, clients: usize) -> World {
    let shards: Vec<u16> = (0..5).map(|host| 1 + ((seed >> host) % 2) as u16).collect();
    let mut world = World::with_replicas(seed, &shards, 3);
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.add_busy_clients(clients, &[0, 1, 2, 3, 4], 10);
    world.run(SECOND);
    assert_no_errors(&world);
    world
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn three_replicas_of_each_slot_are_equal() {
    for_seeds("three_replicas_of_each_slot_are_equal", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3 + (seed % 2) as usize, 5);
        world.drain_clients();
        world.settle(5 * SECOND);
        world.audit();
        assert_no_errors(&world);
    });
}

/// Every slot is served within two seconds, and nothing acknowledged is missing.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_crash_loses_nothing_and_fails_over_in_two_seconds() {
    for_seeds("a_crash_loses_nothing_and_fails_over_in_two_seconds", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3 + (seed % 2) as usize, 5);
        world.checkers.allow_slow_replies = true;
        for _ in 0..2 {
            let running = world.running();
            let victim = running[world.time.random_below(running.len())];
            world.kill(victim);
            world.run_until("every slot is served", 2 * SECOND, |world| {
                world.served_by().iter().all(Option::is_some)
            });
            let downtime = world.time.random_micros(100_000..=40_000_000);
            world.run(downtime);
            rejoin(&mut world, victim);
        }
        world.drain_clients();
        world.audit();
        assert_only_failover_errors(&world);
    });
}

/// Thousands of elections at once, on links that carry a megabyte per second. Retries must not
/// congest the links so much that the replies starve. Failover takes 3 to 7 s, depending on the
/// seed.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn failover_completes_on_slow_links() {
    for_seeds("failover_completes_on_slow_links", 0..1, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 5);
        world.checkers.allow_slow_replies = true;
        let conditions = &mut world.network.conditions;
        (conditions.delay_micros, conditions.window_bytes, conditions.fragmentation) =
            ((30, 15_000), 1 << 14, 0.3);
        (conditions.loss, conditions.duplication) = (0.05, 0.05);
        world.run(Duration::from_millis(500));
        world.kill(1);
        world.run_until("every slot is served", 10 * SECOND, |world| {
            world.served_by().iter().all(Option::is_some)
        });
    });
}

/// The survivors' shards run in turn, so that each vote takes longer than the usual backoff.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn failover_completes_on_overloaded_nodes() {
    for_seeds("failover_completes_on_overloaded_nodes", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 0);
        world.kill(2);
        let mut leaderless: Vec<Slot> = Slot::all().collect();
        let has_failed_over = (0..600).any(|round| {
            world.run(Duration::from_millis(10));
            leaderless.retain(|slot| world.server_of(*slot).is_none());
            world.stall_shards(round % 2, 2 * SECOND);
            world.run(SECOND);
            leaderless.is_empty()
        });
        assert!(has_failed_over, "{}", world.describe());
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_join_and_a_restart_cause_no_client_error() {
    for_seeds("a_join_and_a_restart_cause_no_client_error", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 5);
        world.start(3, &StartMode::Join(vec![0, 1, 2]));
        world.run(3 * SECOND);
        world.settle(60 * SECOND);
        assert_no_errors(&world);
        assert!(
            world.clients.iter().all(|client| client.lost_connections.is_empty()),
            "a client was cut off"
        );
        restart(&mut world, None);
        world.drain_clients();
        world.audit();
        assert_no_errors(&world);
    });
}

/// Stops a node as on SIGTERM, and restarts it empty. It transfers its leaderships at once, and no
/// other node gets replicas in its place.
fn restart(world: &mut World, host: Option<usize>) {
    let running = world.running();
    let leaver = host.unwrap_or(running[world.time.random_below(running.len())]);
    let before = snapshots(world);
    world.terminate(leaver);
    world.run_until("the leaver is gone", 4 * SECOND, |world| !world.running().contains(&leaver));
    let pause = world.time.random_micros(0..=3_000_000);
    world.run(pause);
    // Replacing the node would take thousands of snapshots. A slot that is written during its
    // leader transfer may need one, because the new leader has no backlog for a follower.
    let new_snapshots: u64 =
        world.running().iter().map(|host| snapshots(world)[*host] - before[*host]).sum();
    assert!(new_snapshots < 10, "{new_snapshots} copies were sent");
    rejoin(world, leaver);
}

/// The number of snapshots that each host has sent.
fn snapshots(world: &World) -> Vec<u64> {
    let sent = |host: &Host| host.instance.as_ref().map_or(0, Instance::snapshots);
    world.hosts.iter().map(sent).collect()
}

/// Restarts a node empty, and runs until it has its replicas.
fn rejoin(world: &mut World, host: usize) {
    let seeds = world.running();
    world.start(host, &StartMode::Join(seeds));
    world.run(2 * SECOND);
    world.settle(60 * SECOND);
}

/// The last of three nodes recovers every slot once an operator removes the other two. That
/// includes the idle slots that it led itself.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn removing_a_dead_majority_recovers_every_slot() {
    let name = "removing_a_dead_majority_recovers_every_slot";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 0);
        let last = world.time.random_below(3);
        let others: Vec<usize> = (0..3).filter(|host| *host != last).collect();
        for host in &others {
            world.kill(*host);
        }
        let downtime = world.time.random_micros(30_000_000..=70_000_000);
        world.run(downtime);
        assert_eq!(served_under_a_lease(&mut world, last), 0);
        for host in others {
            world.remove(last, host).unwrap();
        }
        world.run_until("every slot is served", 5 * SECOND, |world| {
            served_under_a_lease(world, last) == usize::from(Slot::COUNT)
        });
    });
}

/// The number of slots that a host serves under a lease.
fn served_under_a_lease(world: &mut World, host: usize) -> usize {
    let now = world.time.now;
    let instance = world.instance(host);
    let now = instance.clock(now).moment;
    let shards = instance.shards.iter().map(|shard_thread| &shard_thread.shard);
    let probes = shards.flat_map(|shard| Slot::all().map(|slot| shard.probe().slot(slot)));
    probes.flatten().filter(|probe| probe.serves && probe.leased_until > now).count()
}

/// The number of slots in which a host is a voter.
fn replicas_at(world: &mut World, host: usize) -> usize {
    let instance = world.instance(host);
    let me = instance.node.me();
    let shards = instance.shards.iter().map(|shard_thread| &shard_thread.shard);
    let probes = shards.flat_map(|shard| Slot::all().map(|slot| shard.probe().slot(slot)));
    probes.flatten().filter(|probe| probe.config.has_voter(me)).count()
}

fn has_three_replicas(world: &mut World) -> bool {
    let running = world.running();
    running.iter().map(|host| replicas_at(world, *host)).sum::<usize>()
        >= 3 * usize::from(Slot::COUNT)
}

/// Limits each host's migration bandwidth, in bytes per second; 0 for no limit.
fn limit_migrations(world: &mut World, bytes_per_second: u64) {
    for host in world.running() {
        for shard_thread in &mut world.instance(host).shards {
            shard_thread.shard.set_migration_budget(MigrationBudget {
                bytes_per_second,
                ..MigrationBudget::default()
            });
        }
    }
}

/// At one byte per second, migrating a slot to a new node takes minutes. Replicas lost in a crash
/// are replaced regardless of the limit.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_bandwidth_limit_slows_rebalancing_but_not_replica_repair() {
    let name = "a_bandwidth_limit_slows_rebalancing_but_not_replica_repair";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 4, 5);
        limit_migrations(&mut world, 1);
        world.start(4, &StartMode::Join(vec![0, 1, 2, 3]));
        world.run(15 * SECOND);
        let instances = world.hosts.iter().filter_map(|host| host.instance.as_ref());
        let migrations = instances
            .flat_map(|instance| &instance.shards)
            .map(|shard_thread| shard_thread.shard.probe().migrations());
        assert!(migrations.sum::<usize>() > 0, "{}", world.describe());
        world.checkers.allow_slow_replies = true;
        let victim = world.time.random_below(4);
        world.kill(victim);
        world.run_until("lost copies are replaced", 60 * SECOND, has_three_replicas);
        limit_migrations(&mut world, 0);
        world.settle(60 * SECOND);
        world.drain_clients();
        world.audit();
        assert_only_failover_errors(&world);
    });
}

/// No slot migrates to a new node while rebalancing is paused, even if the node that took the
/// request is gone. Replicas lost in a crash are still replaced.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_pause_stops_rebalancing_but_not_replica_repair() {
    for_seeds("a_pause_stops_rebalancing_but_not_replica_repair", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 4, 5);
        let paused_at = world.time.random_below(4);
        world.pause_rebalancing(paused_at, true);
        world.run(SECOND);
        world.start(4, &StartMode::Join(vec![0, 1, 2, 3]));
        world.run(8 * SECOND);
        assert_eq!(replicas_at(&mut world, 4), 0, "{}", world.describe());
        world.checkers.allow_slow_replies = true;
        world.kill(paused_at);
        world.run_until("lost copies are replaced", 60 * SECOND, has_three_replicas);
        world.run(SECOND);
        let running = world.running();
        assert!(running.iter().all(|host| world.instance(*host).node.is_rebalancing_paused()));
        let other = running[world.time.random_below(running.len())];
        world.pause_rebalancing(other, false);
        world.settle(60 * SECOND);
        world.drain_clients();
        world.audit();
        assert_only_failover_errors(&world);
    });
}

/// A rolling restart: each node stops once the previous one is ready.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_rolling_restart_loses_nothing() {
    for_seeds("a_rolling_restart_loses_nothing", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 5);
        for host in 0..3 {
            restart(&mut world, Some(host));
        }
        world.drain_clients();
        world.audit();
        assert_no_errors(&world);
    });
}

/// No read is stale when a node is paused or partitioned, in one direction or both, briefly or for
/// long. The cluster recovers afterward. Clients of the affected node may be refused.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_partitioned_or_paused_node_serves_no_stale_read() {
    for_seeds("a_partitioned_or_paused_node_serves_no_stale_read", SEEDS, |seed| {
        let nodes = 3 + 2 * (seed % 2) as usize;
        let mut world = cluster_with_three_replicas(seed, nodes, 6);
        world.checkers.allow_slow_replies = true;
        for _ in 0..4 {
            let victim = world.time.random_below(nodes);
            let span = world.time.random_micros(200_000..=8_000_000);
            if world.time.chance(0.4) {
                world.pause(victim, span);
            } else {
                let directions = world.time.random_below(3);
                for other in (0..nodes).filter(|other| *other != victim) {
                    let cuts = &mut world.network.cuts;
                    cuts.extend((directions != 1).then_some((victim, other)));
                    cuts.extend((directions != 2).then_some((other, victim)));
                }
            }
            world.run(span);
            world.network.cuts.clear();
            let rest = world.time.random_micros(0..=4_000_000);
            world.run(rest);
        }
        world.settle(120 * SECOND);
        world.drain_clients();
        world.audit();
        assert_only_unknown_or_refused(&world);
    });
}

/// Neither its clock nor other nodes reveal the pause. The effect must be no worse than the guide
/// says.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_whose_clock_stopped_keeps_its_lease_for_under_a_second() {
    let name = "a_node_whose_clock_stopped_keeps_its_lease_for_under_a_second";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 6);
        world.drain_clients();
        (world.checkers.allow_slow_replies, world.checkers.allow_split_brain) = (true, true);
        let leased = |world: &mut World| {
            let (now, instance) = (world.time.now, world.instance(0));
            let probes = Slot::all().filter_map(|slot| instance.probe(slot));
            probes
                .filter(|probe| probe.serves && probe.leased_until > instance.clock(now).moment)
                .count()
        };
        world.network.cuts.extend([(0, 1), (1, 0), (0, 2), (2, 0)]);
        world.pause(0, 5 * SECOND + SECOND / 1000);
        world.run(5 * SECOND);
        world.instance(0).set_clock_back(5 * SECOND);
        assert!(leased(&mut world) > 0, "its reads may be old");
        world.run(SECOND);
        assert_eq!(leased(&mut world), 0);
        world.checkers.allow_split_brain = false;
        world.network.cuts.clear();
        world.settle(120 * SECOND);
        world.audit();
    });
}

/// Two of five nodes have missed writes that the other three committed. Then two of the three and
/// one of the two lose their data. The up-to-date survivor must recover the slot, even if the
/// lagging one ranks before it.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_most_up_to_date_replica_recovers_after_a_lost_majority() {
    for_seeds("the_most_up_to_date_replica_recovers_after_a_lost_majority", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1; 5], 5);
        start_all(&mut world, 5);
        world.settle(60 * SECOND);
        world.add_busy_clients(5, &[0, 1, 2], 10);
        world.run(SECOND);
        world.drain_clients();
        world.checkers.allow_slow_replies = true;
        for (one, other) in (0..3).flat_map(|one| [(one, 3), (one, 4)]) {
            world.network.cuts.extend([(one, other), (other, one)]);
        }
        world.resume_clients();
        world.run(Duration::from_millis(600));
        // Drop all messages in flight.
        for link in world.network.links() {
            world.network.reset(&mut world.time, link);
        }
        for victim in [0, 1, 3] {
            world.kill(victim);
        }
        world.network.cuts.clear();
        let downtime = world.time.random_micros(1_000_000..=20_000_000);
        world.run(downtime);
        for victim in [0, 1, 3] {
            world.start(victim, &StartMode::Join(vec![2, 4]));
        }
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        world.drain_clients();
        world.audit();
        assert_only_unknown_or_refused(&world);
    });
}

/// Writes that only the two nodes had are lost, and the slots recover from the survivor. That
/// happens once both are back, which shows that they have no data any more.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn every_slot_recovers_after_two_of_three_nodes_restart_empty() {
    let name = "every_slot_recovers_after_two_of_three_nodes_restart_empty";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 4);
        world.checkers.allow_slow_replies = true;
        let survivor = world.time.random_below(3);
        world.history.mark_slots_lost(|_| true);
        for victim in (0..3).filter(|host| *host != survivor) {
            world.kill(victim);
        }
        let downtime = world.time.random_micros(100_000..=50_000_000);
        world.run(downtime);
        for victim in (0..3).filter(|host| *host != survivor) {
            world.start(victim, &StartMode::Join(vec![survivor]));
        }
        world.run(2 * SECOND);
        world.settle(90 * SECOND);
        world.history.end_data_loss();
        world.drain_clients();
        let errors = world.history.errors.len();
        world.resume_clients();
        world.run(2 * SECOND);
        world.drain_clients();
        world.audit();
        assert_eq!(world.history.errors.len(), errors, "{}", world.describe());
    });
}

/// Clients write the same keys under the random faults of a seed. In the end every key can be read,
/// and all histories are linearizable. `tests/run` runs many seeds with fewer slots, and `--full`
/// 10,000; this test also runs with all slots.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn calls_on_shared_keys_are_linearizable() {
    for_seeds("calls_on_shared_keys_are_linearizable", 0..1, |seed| {
        slots::run_seed(seed, false);
    });
}

/// A supervisor restarts the node before its lease has expired. Its old instance is then known to
/// be dead and is no longer a member, and the other replicas lead its slots.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_restarts_at_once_gets_its_replicas_again() {
    for_seeds("a_node_that_restarts_at_once_gets_its_replicas_again", SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3, 4);
        world.checkers.allow_slow_replies = true;
        let victim = world.time.random_below(3);
        world.kill(victim);
        let seeds = world.running();
        world.start(victim, &StartMode::Join(seeds));
        world.run(3 * SECOND);
        // A slot has no leader for a moment during a leader transfer.
        let longest = world.longest_outage(SECOND);
        assert!(longest < SECOND / 4, "{longest:?}\n{}", world.describe());
        world.settle(60 * SECOND);
        world.drain_clients();
        world.audit();
        assert_only_failover_errors(&world);
    });
}

/// Other nodes lead its slots, while it believes that it still does. Its return must not make any
/// slot unavailable.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_returns_from_a_long_partition_causes_no_outage() {
    let name = "a_node_that_returns_from_a_long_partition_causes_no_outage";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster_with_three_replicas(seed, 3 + (seed % 2) as usize, 4);
        world.checkers.allow_slow_replies = true;
        let victim = world.time.random_below(3);
        for other in world.running().into_iter().filter(|other| *other != victim) {
            world.network.cuts.extend([(victim, other), (other, victim)]);
        }
        world.run(60 * SECOND);
        world.network.cuts.clear();
        let outage = world.longest_outage(20 * SECOND);
        assert!(outage <= Duration::from_millis(300), "{outage:?}\n{}", world.describe());
        world.settle(60 * SECOND);
        world.drain_clients();
        world.audit();
    });
}
