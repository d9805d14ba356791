//! Timing bounds. `tests/system` checks the matching safety properties with real processes.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_gossip::State;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{self, became, is_death};
use piccolo_sim::reply::{Value, command};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

use crate::SECOND;

/// Sends a command to a host from a new client. Returns the client.
fn send(world: &mut World, host: usize, line: &str) -> usize {
    let (client, args) = (world.add_scripted_client(host), line.split(' ').map(str::as_bytes));
    world.clients[client]
        .script
        .push_back((command(&args.collect::<Vec<_>>()), Expected::Recorded));
    world.schedule_client(client, 0);
    client
}

fn call(world: &mut World, host: usize, line: &str) -> Value {
    let client = send(world, host, line);
    world.run_until(line, 5 * SECOND, |world| !world.clients[client].replies.is_empty());
    world.clients[client].replies.remove(0)
}

#[test]
fn a_pause_of_three_seconds_causes_a_suspicion_but_no_death() {
    let name = "a_pause_of_three_seconds_causes_a_suspicion_but_no_death";
    for_seeds(name, 0..32, |seed| {
        let mut world = membership::World::cluster(seed, 5, 0.0);
        world.pause(2, 3 * SECOND);
        world.run(20 * SECOND);
        assert!(world.count(|event| became(event, "n2", State::Suspect)) > 0, "nobody noticed");
        assert_eq!(world.count(is_death), 0);
        assert!(world.has_converged());
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_command_without_a_leader_is_refused_after_the_leader_wait() {
    let name = "a_command_without_a_leader_is_refused_after_the_leader_wait";
    for_seeds(name, 0..1, |seed| {
        let mut world = World::with_replicas(seed, &[1, 1], 3);
        world.hosts[0].leader_wait = Duration::from_millis(300);
        start_all(&mut world, 2);
        world.settle(60 * SECOND);
        world.checkers.allow_slow_replies = true;
        let leaders = world.served_by();
        let mut keys = (0..1000).map(|number| format!("key:{number}"));
        let key =
            keys.find(|key| leaders[slot_of(key.as_bytes()).index()] == Some(1)).expect("a key");
        world.kill(1);
        world.run(Duration::from_millis(100));
        let client = send(&mut world, 0, &format!("GET {key}"));
        world.run(Duration::from_millis(290));
        assert_eq!(world.clients[client].replies, []);
        world.run(Duration::from_millis(210));
        let heard = &world.clients[client].replies[..];
        assert!(
            matches!(heard, [Value::Error(text)] if text.starts_with("CLUSTERDOWN")),
            "{heard:?}"
        );
    });
}

#[test]
fn with_everysec_a_killed_node_keeps_writes_older_than_100_ms() {
    for_seeds("with_everysec_a_killed_node_keeps_writes_older_than_100_ms", 0..2, |seed| {
        let mut world = World::new(seed, &[2]);
        world.give_drive(0, Persistence::Keys, SyncPolicy::EverySecond);
        start_all(&mut world, 1);
        world.settle(60 * SECOND);
        assert_eq!(call(&mut world, 0, "INCR k"), Value::Integer(1));
        world.run(Duration::from_millis(100));
        world.kill(0);
        world.start(0, &StartMode::Create);
        world.settle(60 * SECOND);
        assert_eq!(call(&mut world, 0, "INCR k"), Value::Integer(2));
    });
}
