//! The first seconds after bootstrap or an outage, when slots have one voter and get their replicas
//! at the migration rate. Writes acknowledged meanwhile must still be on two nodes.

use piccolo_core::node::Persistence;
use piccolo_core::shard::MigrationBudget;
use piccolo_schema::ids::Slot;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::command;
use piccolo_sim::world::World;
use piccolo_wal::SyncPolicy;

use crate::{SECOND, SEEDS, assert_no_errors, snapshots};

const BOOTSTRAP_HOSTS: [usize; 3] = [0, 1, 2];

/// Starts the bootstrap nodes, and runs until all slots are served. The migration rate is so low
/// that it replicates hardly any slot.
pub(crate) fn start_bootstrap_nodes(world: &mut World) {
    for host in BOOTSTRAP_HOSTS {
        world.start(host, &StartMode::Bootstrap(BOOTSTRAP_HOSTS.into()));
    }
    world.set_migration_rate(1);
    world.run_until("all is served", 30 * SECOND, |world| !world.served_by().contains(&None));
}

/// Clients write for a moment, then the leader of one of their keys is lost permanently.
fn write_and_lose_a_leader(world: &mut World) {
    world.add_busy_clients(5, &BOOTSTRAP_HOSTS, 10);
    world.run(SECOND / 2);
    world.drain_clients();
    assert_no_errors(world);
    let written = world.history.registers.iter().find(|register| register.oldest_readable() > 0);
    let victim = world.server_of(written.expect("clients have written").slot());
    lose_node(world, victim.expect("it is served"));
}

/// Kills and removes a node, and checks that every acknowledged write survives.
fn lose_node(world: &mut World, victim: usize) {
    world.kill(victim);
    world.set_migration_rate(MigrationBudget::STEPS_PER_SECOND);
    let other = world.running()[0];
    world.run_until("it is given up", 60 * SECOND, |world| world.remove(other, victim).is_ok());
    world.settle(120 * SECOND);
    world.audit();
    assert_no_errors(world);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_right_after_bootstrap_survive_the_loss_of_their_leader() {
    for_seeds("writes_right_after_bootstrap_survive_the_loss_of_their_leader", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        start_bootstrap_nodes(&mut world);
        write_and_lose_a_leader(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_right_after_an_outage_survive_the_loss_of_a_disk() {
    for_seeds("writes_right_after_an_outage_survive_the_loss_of_a_disk", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        (0..3).for_each(|host| world.give_drive(host, Persistence::Keys, SyncPolicy::Always));
        start_bootstrap_nodes(&mut world);
        world.set_migration_rate(MigrationBudget::STEPS_PER_SECOND);
        world.settle(60 * SECOND);
        (0..3).for_each(|host| world.cut_power(host));
        start_bootstrap_nodes(&mut world);
        // Two nodes can serve every slot while the third still answers LOADING.
        world.run_until("each node has resumed its replicas", SECOND, |world| {
            let has_all = |host| Slot::all().all(|it| world.instance(host).probe(it).is_some());
            BOOTSTRAP_HOSTS.into_iter().all(has_all)
        });
        write_and_lose_a_leader(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_creator_writes_alone_only_while_the_other_of_two_is_silent() {
    let name = "the_creator_writes_alone_only_while_the_other_of_two_is_silent";
    for_seeds(name, SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2], 3);
        (0..2).for_each(|host| world.start(host, &StartMode::Bootstrap(vec![0, 1])));
        world.set_migration_rate(1);
        world.run_until("all is served", 30 * SECOND, |world| !world.served_by().contains(&None));
        let creator = world.served_by()[0].unwrap();
        world.pause(1 - creator, 4 * SECOND);
        world.checkers.allow_slow_replies = true;
        world.add_busy_clients(2, &[creator], 10);
        world.run(7 * SECOND / 2);
        assert!(
            world.history.registers.iter().any(|register| register.oldest_readable() > 0),
            "{}",
            world.describe()
        );
        world.drain_clients();
        world.run(3 * SECOND);
        world.overwrite_all(creator);
        lose_node(&mut world, creator);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_at_the_creator_wait_while_both_others_are_silent() {
    for_seeds("writes_at_the_creator_wait_while_both_others_are_silent", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        start_bootstrap_nodes(&mut world);
        let creator = world.served_by()[0].unwrap();
        for other in BOOTSTRAP_HOSTS.into_iter().filter(|host| *host != creator) {
            world.pause(other, 3 * SECOND);
        }
        world.checkers.allow_slow_replies = true;
        world.add_busy_clients(2, &[creator], 10);
        world.run(29 * SECOND / 10);
        assert!(world.history.registers.iter().all(|register| register.oldest_readable() == 0));
        world.drain_clients();
        assert!(world.history.registers.iter().any(|register| register.oldest_readable() > 0));
        lose_node(&mut world, creator);
    });
}

/// Test suites often run FLUSHALL right after starting a cluster.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn deletions_in_empty_slots_wait_for_no_replica() {
    for_seeds("deletions_in_empty_slots_wait_for_no_replica", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        start_bootstrap_nodes(&mut world);
        let client = world.add_scripted_client(0);
        world.clients[client].script.push_back((command(&[b"FLUSHALL"]), Expected::Status("OK")));
        world.schedule_client(client, 0);
        world.drain_clients();
        assert_no_errors(&world);
        assert!(snapshots(&world).iter().sum::<u64>() < 20, "{:?}", snapshots(&world));
    });
}
