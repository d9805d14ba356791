//! What a cache keeps besides keys: transactions, functions, scripts, subscriptions, client-side
//! caches, users and settings, each through the loss of its slots.

use piccolo_command::pubsub::directory;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, command};

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);
const MISS: Value = Value::Bulk(None);

fn cache(seed: u64, nodes: usize) -> World {
    let shards: Vec<u16> = (0..nodes).map(|host| 1 + ((seed + host as u64) % 2) as u16).collect();
    let mut world = World::cache(seed, &shards, seed % 2 == 1);
    world.checkers.allow_slow_replies = true;
    start_all(&mut world, nodes);
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    world.run(3 * SECOND);
    world.settle(60 * SECOND);
    world.run(2 * SECOND);
}

fn crash(world: &mut World, host: usize) {
    world.kill(host);
    world.run_until("the failover", 10 * SECOND, |world| !world.served_by().contains(&None));
    world.run(SECOND / 10);
}

fn restart(world: &mut World, host: usize) {
    world.start(host, &StartMode::Join(world.running()));
    settle(world);
}

fn cut(world: &mut World, host: usize, others: &[usize]) {
    world.network.cuts.extend(others.iter().flat_map(|it| [(host, *it), (*it, host)]));
}

/// Sends the commands between semicolons.
fn send(world: &mut World, client: usize, commands: &str) {
    let commands = commands.split("; ").map(|it| (it.to_owned(), Expected::Recorded));
    world.send_pipeline_now(client, commands.collect());
}

fn begin(world: &mut World, host: usize, commands: &str) -> usize {
    let client = world.add_scripted_client(host);
    send(world, client, commands);
    client
}

fn last_reply(world: &mut World, client: usize) -> Value {
    world.finish_script(client);
    std::mem::take(&mut world.clients[client].replies).pop().expect("a reply")
}

fn call(world: &mut World, host: usize, commands: &str) -> Value {
    let client = begin(world, host, commands);
    last_reply(world, client)
}

/// Runs commands, and returns their client, which then records its pushes.
fn listen(world: &mut World, host: usize, commands: &str) -> usize {
    let client = begin(world, host, commands);
    assert!(!matches!(last_reply(world, client), Value::Error(_)));
    world.expect_replies(client, 10_000);
    client
}

fn is_closed(world: &World, client: usize) -> bool {
    !world.clients[client].lost_connections.is_empty()
}

#[track_caller]
fn assert_error(reply: &Value, part: &str) {
    assert!(matches!(reply, Value::Error(text) if text.contains(part)), "{reply:?}");
}

/// Names whose slots `host` serves.
fn names_at(world: &World, host: usize, slot_of: fn(&[u8]) -> Slot) -> Vec<String> {
    let (servers, names) = (world.served_by(), (0..1000).map(|number| format!("k{number}")));
    names.filter(|it| servers[slot_of(it.as_bytes()).index()] == Some(host)).collect()
}

fn key_at(world: &World, host: usize) -> String {
    names_at(world, host, slot_of).swap_remove(0)
}

/// Crashes `coordinator` while it has a transaction in each phase of the commit. Each changes a key
/// of host 0, whose slot decides, and a key of host 1. Returns whether each was acknowledged.
fn interrupt_transactions(world: &mut World, coordinator: usize) -> Vec<(bool, String, String)> {
    let [low, high] = [0, 1].map(|host| {
        let mut keys = names_at(world, host, slot_of);
        keys.sort_by_key(|key| slot_of(key.as_bytes()));
        keys
    });
    let pairs: Vec<_> = low.into_iter().zip(high.into_iter().rev()).take(30).collect();
    for (first, second) in &pairs {
        call(world, 0, &format!("SET {first} 1; SET {second} 1"));
    }
    world.network.conditions.delay_micros = (10_000, 10_000);
    let mut clients = Vec::new();
    for (first, second) in &pairs {
        clients.push(begin(
            world,
            coordinator,
            &format!("MULTI; INCR {first}; INCR {second}; EXEC"),
        ));
        world.run(4 * MILLISECOND);
    }
    cut(world, coordinator, &[usize::from(coordinator != 1)]);
    world.kill(coordinator);
    world.run(7 * SECOND);
    for host in world.running() {
        for thread in &world.instance(host).shards {
            assert_eq!(thread.shard.probe().transient_state(), [""; 0]);
        }
    }
    let is_acknowledged =
        |client: usize| matches!(world.clients[client].replies.get(3), Some(Value::Array(_)));
    clients.into_iter().zip(pairs).map(|(it, keys)| (is_acknowledged(it), keys.0, keys.1)).collect()
}

fn assert_new_or_missing(world: &mut World) {
    let acknowledged = interrupt_transactions(world, 0).into_iter().filter(|it| it.0);
    let values: Vec<_> = acknowledged.map(|it| call(world, 1, &format!("GET {}", it.2))).collect();
    assert!(values.iter().all(|it| *it == MISS || it.number() == Some(2)), "{values:?}");
    assert!(values.contains(&MISS), "no intent has lost its outcome");
}

fn libraries_host(world: &World) -> usize {
    world.server_of(Slot::of_hash(0)).expect("slot 0 is served")
}

/// Loads a library whose function has the same name, and returns 1.
fn load(world: &mut World, host: usize, name: &str) {
    let source =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
    let client = world.add_scripted_client(host);
    let load = command(&[b"FUNCTION", b"LOAD", source.as_bytes()]);
    world.clients[client].script.push_back((load, Expected::Recorded));
    assert_eq!(last_reply(world, client).text(), Some(name));
}

fn assert_everywhere(world: &mut World, commands: &str, expected: &Value) {
    for host in world.running() {
        assert_eq!(call(world, host, commands), *expected, "{commands} at host {host}");
    }
}

fn not_found() -> Value {
    Value::Error("ERR Function not found".into())
}

fn ok() -> Value {
    Value::Status("OK".into())
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_transaction_whose_decision_is_lost_leaves_no_old_value() {
    for_seeds("a_transaction_whose_decision_is_lost_leaves_no_old_value", SEEDS, |seed| {
        assert_new_or_missing(&mut cache(seed, 3));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_survivor_of_two_nodes_keeps_no_lock() {
    for_seeds("the_survivor_of_two_nodes_keeps_no_lock", SEEDS, |seed| {
        assert_new_or_missing(&mut cache(seed, 2));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_crash_of_a_coordinator_costs_no_key_of_other_nodes() {
    for_seeds("the_crash_of_a_coordinator_costs_no_key_of_other_nodes", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        for (is_acknowledged, first, second) in interrupt_transactions(world, 2) {
            let values = [first, second].map(|it| call(world, 1, &format!("GET {it}")).number());
            assert!(
                values == [Some(2); 2] || values == [Some(1); 2] && !is_acknowledged,
                "{values:?}"
            );
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_transaction_that_loses_an_intent_leaves_no_old_value() {
    for_seeds("a_transaction_that_loses_an_intent_leaves_no_old_value", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let acknowledged: Vec<_> =
            interrupt_transactions(world, 1).into_iter().filter(|it| it.0).collect();
        assert!(!acknowledged.is_empty());
        for (_, key, _) in acknowledged {
            assert_eq!(call(world, 0, &format!("GET {key}")).number(), Some(2));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_transaction_does_not_wait_for_a_failover() {
    for_seeds("a_transaction_does_not_wait_for_a_failover", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let commands = format!("MULTI; GET {}; GET {}; EXEC", key_at(world, 0), key_at(world, 1));
        world.kill(0);
        // A step that is sent before the link's reset arrives is a write in flight, and waits.
        world.run(MILLISECOND);
        let (started_at, reply) = (world.time.now, call(world, 2, &commands));
        assert_error(&reply, "CLUSTERDOWN");
        assert!(world.time.now.since(started_at) < SECOND / 2);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn exec_fails_if_the_slot_of_a_watched_key_was_lost() {
    for_seeds("exec_fails_if_the_slot_of_a_watched_key_was_lost", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let keys = names_at(world, 0, slot_of);
        call(world, 1, &format!("SET {} 1", keys[0]));
        let clients = [0, 1].map(|at| begin(world, 1, &format!("WATCH {}", keys[at])));
        assert_eq!(clients.map(|client| last_reply(world, client)), [ok(), ok()]);
        call(world, 1, &format!("SET {} 1", keys[1]));
        crash(world, 0);
        call(world, 1, &format!("SET {} 1; WATCH {}", keys[0], keys[1]));
        for client in clients {
            send(world, client, "MULTI; SET other 1; EXEC");
            assert_eq!(last_reply(world, client), Value::Array(None));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_blocked_client_keeps_waiting_for_a_lost_key() {
    for_seeds("a_blocked_client_keeps_waiting_for_a_lost_key", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let keys = names_at(world, 0, slot_of);
        let several = format!("BLPOP {} {} 0", key_at(world, 2), keys[1]);
        let clients = [format!("BLPOP {} 0", keys[0]), several].map(|it| begin(world, 1, &it));
        world.run(SECOND);
        crash(world, 0);
        for (client, key) in clients.into_iter().zip(&keys) {
            call(world, 2, &format!("RPUSH {key} job"));
            assert_eq!(last_reply(world, client).words(), [key, "job"]);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_element_that_was_put_back_and_deleted_does_not_return() {
    for_seeds("an_element_that_was_put_back_and_deleted_does_not_return", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let key = key_at(world, 0);
        call(world, 0, &format!("RPUSH {key} job"));
        world.network.conditions.delay_micros = (10_000, 10_000);
        let client = listen(world, 1, "PING");
        world.stall_shards(0, 150 * MILLISECOND);
        send(world, client, &format!("BLPOP {key} 0"));
        world.run(50 * MILLISECOND);
        world.close_pipeline(client);
        let contents = |world: &mut World| world.instance(0).contents_hash(slot_of(key.as_bytes()));
        for change in ["the pop", "the return"] {
            let before = contents(world);
            let has_changed = (0..1000).any(|_| {
                world.run(MILLISECOND);
                contents(world) != before
            });
            assert!(has_changed, "{change}");
        }
        world.network.cuts.insert((0, 1));
        assert_eq!(call(world, 0, &format!("DEL {key}")), Value::Integer(1));
        crash(world, 0);
        world.run(7 * SECOND);
        assert_eq!(call(world, 1, &format!("EXISTS {key}")), Value::Integer(0));
        assert!(has_warned(world, 1, "could not be put back"));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn functions_and_scripts_outlast_the_crash_of_each_node_in_turn() {
    for_seeds("functions_and_scripts_outlast_the_crash_of_each_node_in_turn", SEEDS, |seed| {
        for nodes in [2, 3] {
            let world = &mut cache(seed, nodes);
            load(world, 0, "kept");
            let names: Vec<_> =
                (0..12).map(|it| call(world, 0, &format!("SCRIPT LOAD return({it})"))).collect();
            for host in 0..nodes {
                world.kill(host);
                world.run(3 * SECOND);
                restart(world, host);
            }
            if nodes > 2 {
                crash(world, libraries_host(world));
            }
            assert_everywhere(world, "FCALL kept 0", &Value::Integer(1));
            for (number, name) in (0..).zip(names.iter().map(|it| it.text().expect("a SHA-1"))) {
                assert_everywhere(
                    world,
                    &format!("SCRIPT EXISTS {name}"),
                    &Value::Array(Some(vec![Value::Integer(1)])),
                );
                assert_everywhere(world, &format!("EVALSHA {name} 0"), &Value::Integer(number));
            }
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_change_of_code_outlasts_a_crash_right_after_its_reply() {
    for_seeds("a_change_of_code_outlasts_a_crash_right_after_its_reply", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let host = libraries_host(world);
        load(world, host, "deleted");
        load(world, host, "kept");
        world.run(3 * SECOND);
        let names: Vec<_> =
            (0..12).map(|it| call(world, host, &format!("SCRIPT LOAD return({it})"))).collect();
        assert_eq!(call(world, host, "FUNCTION DELETE deleted"), ok());
        crash(world, host);
        assert_everywhere(world, "FCALL deleted 0", &not_found());
        assert_everywhere(world, "FCALL kept 0", &Value::Integer(1));
        for (number, name) in (0..).zip(names.iter().map(|it| it.text().expect("a SHA-1"))) {
            assert_everywhere(world, &format!("EVALSHA {name} 0"), &Value::Integer(number));
        }
        load(world, (host + 1) % 3, "later");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_deletion_that_no_other_node_has_is_not_acknowledged() {
    for_seeds("a_deletion_that_no_other_node_has_is_not_acknowledged", SEEDS, |seed| {
        let world = &mut cache(seed, 2);
        let host = libraries_host(world);
        load(world, host, "f");
        cut(world, 0, &[1]);
        assert_error(&call(world, host, "FUNCTION DELETE f"), "UNKNOWN");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn half_of_the_nodes_run_functions_but_do_not_change_them() {
    for_seeds("half_of_the_nodes_run_functions_but_do_not_change_them", SEEDS, |seed| {
        let world = &mut cache(seed, 2);
        let host = libraries_host(world);
        load(world, host, "f");
        world.kill(1 - host);
        world.run(3 * SECOND);
        assert_error(&call(world, host, "FUNCTION DELETE f"), "Nothing was changed");
        assert_everywhere(world, "FCALL f 0", &Value::Integer(1));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_was_cut_off_brings_no_deleted_code_back() {
    for_seeds("a_node_that_was_cut_off_brings_no_deleted_code_back", SEEDS, |seed| {
        for offset in [1, 2] {
            let world = &mut cache(seed, 3);
            let host = libraries_host(world);
            let absent = (host + offset) % 3;
            load(world, host, "deleted");
            let name = call(world, host, "SCRIPT LOAD return(1)");
            cut(world, absent, &[host, 3 - host - absent]);
            world.run(4 * SECOND);
            assert_eq!(call(world, host, "FUNCTION DELETE deleted"), ok());
            assert_eq!(call(world, host, "SCRIPT FLUSH"), ok());
            world.network.heal();
            settle(world);
            crash(world, libraries_host(world));
            assert_everywhere(world, "FCALL deleted 0", &not_found());
            let exists = format!("SCRIPT EXISTS {}", name.text().expect("a SHA-1"));
            assert_everywhere(world, &exists, &Value::Array(Some(vec![Value::Integer(0)])));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn subscribers_get_each_acknowledged_message_through_a_crash() {
    for_seeds("subscribers_get_each_acknowledged_message_through_a_crash", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let channel = names_at(world, 0, directory::slot_of_channel).swap_remove(0);
        let clients = ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"]
            .map(|it| listen(world, 1, &format!("{it} {channel}")));
        world.kill(0);
        let (until, mut sent) = (world.time.now + 3 * SECOND, [Vec::new(), Vec::new()]);
        while world.time.now < until {
            for (name, sent) in ["PUBLISH", "SPUBLISH"].into_iter().zip(&mut sent) {
                let payload = world.time.now.0.to_string();
                sent.extend(
                    call(world, 2, &format!("{name} {channel} {payload}"))
                        .number()
                        .map(|_| payload),
                );
            }
            world.run(5 * MILLISECOND);
        }
        world.run(SECOND);
        for (client, sent) in clients.into_iter().zip([&sent[0], &sent[0], &sent[1]]) {
            let received = world.clients[client].replies.iter().filter_map(|it| it.words().pop());
            assert_eq!(received.collect::<Vec<_>>(), *sent);
            assert!(!sent.is_empty() && !is_closed(world, client));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_shard_gets_only_its_own_channels_again_after_a_crash() {
    for_seeds("a_shard_gets_only_its_own_channels_again_after_a_crash", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let publish = format!(
            "PUBLISH {} {}",
            names_at(world, 0, directory::slot_of_channel)[0],
            "x".repeat(100_000)
        );
        crash(world, 0);
        let bytes = [(); 2].map(|()| {
            world.run(SECOND);
            let before = world.network.peer_bytes;
            call(world, 1, &publish);
            world.network.peer_bytes - before
        });
        assert!(bytes[1] < 100_000, "{bytes:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn subscribers_of_keyspace_events_learn_of_a_crash() {
    for_seeds("subscribers_of_keyspace_events_learn_of_a_crash", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        assert_eq!(call(world, 1, "CONFIG SET notify-keyspace-events KEA"), ok());
        let (key, client) = (key_at(world, 0), listen(world, 1, "SUBSCRIBE __keyevent@0__:set"));
        crash(world, 0);
        world.run_until("the disconnect", SECOND, |world| is_closed(world, client));
        let client = listen(world, 1, "SUBSCRIBE __keyevent@0__:set");
        call(world, 2, &format!("SET {key} 1"));
        world.run_until("the event", SECOND, |world| world.clients[client].replies.len() == 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_subscriber_is_closed_if_a_node_that_skipped_it_restarts() {
    for_seeds("a_subscriber_is_closed_if_a_node_that_skipped_it_restarts", SEEDS, |seed| {
        let world = &mut cache(seed, 2);
        let channel = names_at(world, 0, directory::slot_of_channel).swap_remove(0);
        let client = listen(world, 1, &format!("SUBSCRIBE {channel}"));
        cut(world, 0, &[1]);
        world.run(4 * SECOND);
        call(world, 0, &format!("PUBLISH {channel} skipped"));
        world.kill(0);
        world.network.heal();
        assert!(!is_closed(world, client));
        restart(world, 0);
        assert!(is_closed(world, client));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn client_side_caches_drop_the_keys_of_a_node_that_is_cut_off() {
    for_seeds("client_side_caches_drop_the_keys_of_a_node_that_is_cut_off", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let key = key_at(world, 0);
        call(world, 0, &format!("SET {key} old"));
        let clients = [(0, "ON"), (1, "ON"), (1, "ON BCAST")].map(|(host, mode)| {
            listen(world, host, &format!("HELLO 3; CLIENT TRACKING {mode}; GET {key}"))
        });
        cut(world, 0, &[1, 2]);
        world.run(SECOND * 3 / 2);
        for client in clients {
            assert!(world.clients[client].replies.iter().any(|it| it.words()[0] == "invalidate"));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn client_side_caches_get_invalidations_after_a_removal() {
    for_seeds("client_side_caches_get_invalidations_after_a_removal", SEEDS, |seed| {
        let world = &mut cache(seed, 2);
        let key = key_at(world, 0);
        call(world, 0, &format!("SET {key} old"));
        world.kill(1);
        world.run(20 * SECOND);
        let clients = ["ON", "ON BCAST"]
            .map(|mode| listen(world, 0, &format!("HELLO 3; CLIENT TRACKING {mode}; GET {key}")));
        world.remove(0, 1).expect("the member is dead");
        settle(world);
        call(world, 0, &format!("DEL {key}"));
        world.run(SECOND);
        for client in clients {
            assert!(world.clients[client].replies.iter().any(|it| it.words()[0] == "invalidate"));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn client_side_caches_drop_the_keys_that_a_recreated_slot_lacks() {
    for_seeds("client_side_caches_drop_the_keys_that_a_recreated_slot_lacks", SEEDS, |seed| {
        let world = &mut cache(seed, 3);
        let key = key_at(world, 0);
        call(world, 0, &format!("SET {key} old"));
        let client = listen(world, 1, &format!("HELLO 3; CLIENT TRACKING ON BCAST; GET {key}"));
        world.kill(0);
        // The lost link causes invalidations too, so those before the failover do not count.
        world.run_until("the failover", 10 * SECOND, |world| {
            let is_served = world.server_of(slot_of(key.as_bytes())).is_some();
            if !is_served {
                world.clients[client].replies.clear();
            }
            is_served
        });
        world.run(SECOND / 20);
        assert!(world.clients[client].replies.iter().any(|it| it.words()[0] == "invalidate"));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn users_settings_and_clients_outlast_the_crash_of_each_node_in_turn() {
    for_seeds("users_settings_and_clients_outlast_the_crash_of_each_node_in_turn", SEEDS, |seed| {
        for nodes in [2, 3] {
            let world = &mut cache(seed, nodes);
            assert_eq!(call(world, 0, "ACL SETUSER app on >secret ~* &* +@all"), ok());
            assert_eq!(call(world, 0, "CONFIG SET notify-keyspace-events Kx"), ok());
            let setting = call(world, 0, "CONFIG GET notify-keyspace-events");
            for host in 0..nodes {
                let survivor = (host + 1) % nodes;
                let (key, client) =
                    (key_at(world, survivor), listen(world, survivor, "SUBSCRIBE news"));
                world.kill(host);
                world.run(6 * SECOND);
                assert_everywhere(world, "AUTH app secret", &ok());
                assert_everywhere(world, &format!("AUTH app secret; SET {key} 1"), &ok());
                assert!(!is_closed(world, client));
                let master = call(world, survivor, "SENTINEL MASTER mymaster");
                assert!(
                    master.words().windows(2).any(|it| it == ["flags", "master"]),
                    "{master:?}"
                );
                restart(world, host);
                assert_everywhere(world, "AUTH app secret", &ok());
                assert_everywhere(world, "CONFIG GET notify-keyspace-events", &setting);
            }
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn neither_half_deletes_a_user_that_the_other_still_serves() {
    for_seeds("neither_half_deletes_a_user_that_the_other_still_serves", SEEDS, |seed| {
        let world = &mut cache(seed, 2);
        assert_eq!(call(world, 0, "ACL SETUSER app on >secret"), ok());
        world.run(2 * SECOND);
        cut(world, 0, &[1]);
        for host in 0..2 {
            let reply = call(world, host, "ACL DELUSER app");
            assert!(matches!(reply, Value::Error(_)), "{reply:?}");
        }
    });
}
