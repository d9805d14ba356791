//! Requests go around a dead link, through a third node.

use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};

use super::*;
use crate::clocks::request;

/// Enough keys that every node leads some.
const KEYS: usize = 16;

fn cut(world: &mut World, one: usize, other: usize) {
    world.network.cuts.extend([(one, other), (other, one)]);
}

/// Starts a client that sends one command.
pub(super) fn send(world: &mut World, host: usize, command: &str) -> usize {
    let client = world.add_scripted_client(host);
    world.clients[client].script.push_back((line(command), Expected::Recorded));
    world.schedule_client(client, 0);
    client
}

pub(super) fn assert_pipelines_and_transactions_work(world: &mut World, host: usize) {
    let each = |command: &'static str| (0..KEYS).map(move |key| format!("{command} count{key}"));
    let mut lines: Vec<String> = each("DEL").chain(each("INCR")).collect();
    lines.push("MULTI".into());
    lines.extend(each("INCR"));
    lines.push("EXEC".into());
    let counts = Value::Array(Some(vec![Value::Integer(2); KEYS]));
    assert_eq!(request(world, host, &lines).pop(), Some(counts));
}

fn assert_pushes_wake(world: &mut World, from: usize, to: usize) {
    let waiters: Vec<_> =
        (0..KEYS).map(|key| send(world, to, &format!("BLPOP q{key} 0"))).collect();
    world.run(SECOND / 5);
    request(world, from, &(0..KEYS).map(|key| format!("RPUSH q{key} job")).collect::<Vec<_>>());
    world.run(SECOND / 5);
    for waiter in waiters {
        assert_eq!(world.clients[waiter].replies[0].words()[1], "job");
    }
}

pub(super) fn assert_a_message_arrives(world: &mut World, from: usize, to: usize) {
    let subscriber = send(world, to, &format!("SUBSCRIBE news{to}"));
    // The message is a reply without a command.
    world.clients[subscriber].script.push_back((Vec::new(), Expected::Recorded));
    world.run(SECOND / 5);
    assert_eq!(request(world, from, &[format!("PUBLISH news{to} hello")]), [Value::Integer(1)]);
    world.run(SECOND / 5);
    assert_eq!(world.clients[subscriber].replies[1].words()[2], "hello");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn every_kind_of_request_goes_around_a_dead_link() {
    for_seeds("every_kind_of_request_goes_around_a_dead_link", 0..4, |seed| {
        let (nodes, replicas) = [(3, 3), (5, 3), (3, 3), (3, 1)][seed as usize % 4];
        let mut world = cluster(seed, nodes, replicas, seed.is_multiple_of(2));
        let before = world.served_by();
        match seed % 3 {
            0 => cut(&mut world, 0, 1),
            1 => world.network.udp_cuts.extend([(0, 1)]),
            _ => {
                world.network.tcp_cuts.extend([(0, 1)]);
                // The links must time out first.
                world.run(8 * SECOND);
            }
        }
        world.run(4 * SECOND);
        for (from, to) in [(0, 1), (1, 0)] {
            assert_pipelines_and_transactions_work(&mut world, from);
            assert_pushes_wake(&mut world, from, to);
            assert_a_message_arrives(&mut world, from, to);
        }
        world.run(3 * SECOND);
        for host in 0..nodes {
            let (grade, text) = status_at(&mut world, host);
            let names_link = text.contains("node-0 to node-1") || text.contains("node-1 to node-0");
            assert!(grade == Grade::Degraded && names_link, "{text}");
        }
        for (slot, (before, now)) in Slot::all().zip(before.into_iter().zip(world.served_by())) {
            let ends = [0, 1].map(|host| world.instance(host).probe(slot).is_some());
            // Only the third replica can keep both ends up to date.
            assert!(
                if ends == [true; 2] { now > Some(1) } else { now == before },
                "{slot}: {now:?}"
            );
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_command_fails_when_the_direct_link_returns() {
    for_seeds("no_command_fails_when_the_direct_link_returns", SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        cut(&mut world, 0, 1);
        world.run(3 * SECOND);
        world.add_busy_clients(4, &[0, 1], 10);
        request(&mut world, 0, &(0..KEYS).map(|key| format!("DEL q{key}")).collect::<Vec<_>>());
        world.run(SECOND);
        world.network.heal();
        settle_and_assert_ok(&mut world);
        world.drain_clients();
        assert!(world.history.errors.is_empty(), "{}", world.describe());
        world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn another_node_relays_if_the_relay_loses_an_end() {
    for_seeds("another_node_relays_if_the_relay_loses_an_end", SEEDS, |seed| {
        let mut world = cluster(seed, 4, 1, false);
        for unusable in [2, 3] {
            world.network.heal();
            cut(&mut world, 0, 1);
            cut(&mut world, unusable, 1);
            world.run(4 * SECOND);
            assert_pipelines_and_transactions_work(&mut world, 0);
            assert_pipelines_and_transactions_work(&mut world, 1);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_relay_is_replaced_before_it_has_left() {
    for_seeds("a_relay_is_replaced_before_it_has_left", 0..1, |seed| {
        let mut world = cluster(seed, 4, 1, false);
        cut(&mut world, 0, 1);
        cut(&mut world, 2, 1);
        world.run(6 * SECOND);
        world.network.heal();
        cut(&mut world, 0, 1);
        world.run(4 * SECOND);
        world.leave(3);
        let deadline = world.time.now + 60 * SECOND;
        while world.running().contains(&3) {
            assert!(world.time.now < deadline, "{}", world.describe());
            world.run(SECOND / 20);
        }
        assert_a_message_arrives(&mut world, 0, 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_paused_relay_drops_the_writes_that_have_failed() {
    for_seeds("a_paused_relay_drops_the_writes_that_have_failed", SEEDS, |seed| {
        let mut world = cluster(seed, 3, 1, false);
        let servers = world.served_by();
        let server_of = |key| servers[slot_of(format!("late{key}").as_bytes()).index()];
        let key = (0..64).find(|key| server_of(*key) == Some(1)).unwrap();
        cut(&mut world, 0, 1);
        world.run(4 * SECOND);
        world.pause(2, 2 * SECOND);
        let writer = send(&mut world, 0, &format!("INCR late{key}"));
        world.run_until("the write ends", 6 * SECOND, |it| !it.clients[writer].replies.is_empty());
        world.run(2 * SECOND);
        assert!(matches!(world.clients[writer].replies[0], Value::Error(_)));
        assert_eq!(request(&mut world, 1, &[format!("EXISTS late{key}")]), [Value::Integer(0)]);
    });
}
