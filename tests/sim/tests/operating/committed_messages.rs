//! A subscriber gets the message of a committed transaction or script, or is disconnected.

use piccolo_schema::features::RELEASE_0_8;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, command};

use super::*;

const VICTIM: usize = 0;
const LISTENING_HOST: usize = 1;
const THIRD_HOST: usize = 2;

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('change', function(keys, args) \
    redis.call('INCR', keys[1]) redis.call('PUBLISH', args[1], 1) return 1 end)";

/// A subscription, and commands that increment `ONE` and publish to it.
const CASES: [(&str, &str); 7] = [
    ("SUBSCRIBE NEWS", "MULTI; INCR ONE; PUBLISH NEWS 1; EXEC"),
    ("PSUBSCRIBE NEWS*", "MULTI; INCR ONE; PUBLISH NEWS 1; EXEC"),
    ("SSUBSCRIBE NEWS", "MULTI; INCR ONE; SPUBLISH NEWS 1; EXEC"),
    ("SUBSCRIBE NEWS", "MULTI; INCR ONE; INCR TWO; PUBLISH NEWS 1; EXEC"),
    ("SUBSCRIBE NEWS", "EVAL redis.call('INCR',KEYS[1])redis.call('PUBLISH','NEWS',1) 1 ONE"),
    (
        "SUBSCRIBE NEWS",
        "EVAL redis.call('MSET',KEYS[2],1)redis.call('INCR',KEYS[1])redis.call('PUBLISH','NEWS',1) \
         2 ONE TWO",
    ),
    ("SUBSCRIBE NEWS", "FCALL change 1 ONE NEWS"),
];

fn send(world: &mut World, client: usize, commands: &str) {
    let commands = commands.split("; ").map(|it| (it.to_owned(), Expected::Recorded));
    world.send_pipeline_now(client, commands.collect());
}

fn call(world: &mut World, host: usize, commands: &str) -> Value {
    let client = world.add_scripted_client(host);
    send(world, client, commands);
    world.finish_script(client);
    world.close_pipeline(client).pop().expect("a reply")
}

/// The client then records only its messages.
fn listen(world: &mut World, subscription: &str) -> usize {
    let client = world.add_scripted_client(LISTENING_HOST);
    send(world, client, subscription);
    world.finish_script(client);
    world.clients[client].replies.clear();
    world.expect_replies(client, 1_000_000);
    client
}

fn is_closed(world: &World, client: usize) -> bool {
    !world.clients[client].lost_connections.is_empty()
}

/// Replaces `ONE`, `TWO` and `NEWS` with names in different slots that the victim leads.
fn with_names(world: &World, text: &str) -> String {
    let (servers, mut text) = (world.served_by(), text.to_owned());
    let names = (0..1000).map(|number| format!("k{number}"));
    let mut names: Vec<_> = names.map(|it| (slot_of(it.as_bytes()), it)).collect();
    names.retain(|(slot, _)| servers[slot.index()] == Some(VICTIM));
    names.sort();
    names.dedup_by_key(|(slot, _)| *slot);
    for (word, (_, name)) in ["ONE", "TWO", "NEWS"].into_iter().zip(names) {
        text = text.replace(word, &name);
    }
    text
}

fn load_library(world: &mut World) {
    let client = world.add_scripted_client(VICTIM);
    let load = command(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    world.clients[client].script.push_back((load, Expected::Recorded));
    world.finish_script(client);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_crash_between_commit_and_delivery_disconnects_the_subscribers_of_that_channel() {
    let name = "a_crash_between_commit_and_delivery_disconnects_the_subscribers_of_that_channel";
    for_seeds(name, SEEDS, |seed| {
        for (case, host) in CASES.into_iter().flat_map(|it| [(it, VICTIM), (it, THIRD_HOST)]) {
            let world = &mut cluster(seed, 3, 3, seed % 2 == 1);
            world.status_check = None;
            load_library(world);
            let [subscription, commands, read] =
                [case.0, case.1, "GET ONE"].map(|it| with_names(world, it));
            let [subscriber, unrelated] =
                [&subscription, "SUBSCRIBE x"].map(|it| listen(world, it));
            call(world, host, &commands);
            world.run(SECOND / 5);

            // The change commits on the third host, and the message cannot leave.
            world.network.cuts.insert((VICTIM, LISTENING_HOST));
            let publisher = world.add_scripted_client(host);
            send(world, publisher, &commands);
            world.run(SECOND / 10);
            world.kill(VICTIM);
            world.run(6 * SECOND);

            let context = format!("{commands} at host {host}");
            assert_eq!(call(world, THIRD_HOST, &read).number(), Some(2), "{context}");
            assert_eq!(world.clients[subscriber].replies.len(), 1, "{context}");
            assert!(is_closed(world, subscriber) && !is_closed(world, unrelated), "{context}");
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_crash_after_the_delivery_disconnects_no_subscriber() {
    for_seeds("a_crash_after_the_delivery_disconnects_no_subscriber", SEEDS, |seed| {
        let world = &mut cluster(seed, 3, 3, seed % 2 == 1);
        world.status_check = None;
        load_library(world);
        let subscribers = CASES.map(|(subscription, commands)| {
            let subscriber = listen(world, &with_names(world, subscription));
            call(world, VICTIM, &with_names(world, commands));
            subscriber
        });
        world.run(SECOND / 5);
        world.kill(VICTIM);
        world.run(8 * SECOND);
        for subscriber in subscribers {
            assert!(!is_closed(world, subscriber) && !world.clients[subscriber].replies.is_empty());
        }
    });
}

/// With an odd seed, the restart upgrades the last node of release 0.7.0.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_restart_under_load_disconnects_no_subscriber_of_another_node() {
    for_seeds("a_restart_under_load_disconnects_no_subscriber_of_another_node", 0..4, |seed| {
        let mut world = World::with_replicas(seed, &[2, 1, 1], 3);
        world.hosts[VICTIM].unknown_features = if seed % 2 == 1 { RELEASE_0_8 } else { 0 };
        world.checkers.allow_slow_replies = true;
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        let subscriber = listen(&mut world, "SUBSCRIBE news");
        let publishers: Vec<_> = (0..8).map(|at| world.add_scripted_client(1 + at % 2)).collect();
        let mut count = 0;
        let mut publish_until = |world: &mut World, is_done: &dyn Fn(&World) -> bool| {
            while !is_done(world) {
                for &client in &publishers {
                    if world.clients[client].in_flight() == 0 {
                        let second = if count % 2 == 0 { "a" } else { "b" };
                        let writes = format!("INCR a{count}; INCR {second}{count}");
                        send(world, client, &format!("MULTI; {writes}; PUBLISH news 1; EXEC"));
                        count += 1;
                    }
                }
                world.run(SECOND / 200);
            }
        };
        world.terminate(VICTIM);
        let deadline = world.time.now + 30 * SECOND;
        publish_until(&mut world, &|it| it.running().len() == 2 || it.time.now > deadline);
        world.hosts[VICTIM].unknown_features = 0;
        world.start(VICTIM, &StartMode::Join(vec![LISTENING_HOST]));
        let deadline = world.time.now + 8 * SECOND;
        publish_until(&mut world, &|it| it.time.now > deadline);
        world.settle(60 * SECOND);
        world.run(5 * SECOND);
        assert!(!is_closed(&world, subscriber));
        assert_eq!(world.clients[subscriber].replies.len(), count);
    });
}
