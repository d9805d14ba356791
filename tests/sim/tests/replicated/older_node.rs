//! A cluster with a node that fails the simulation if it gets a request of a later release.

use piccolo_core::node::Persistence;
use piccolo_schema::features::{
    ANNOUNCEMENTS, CLIENT_LISTS, HELD_KEYS, ORDERED_MESSAGES, RELEASE_0_5, RELEASE_0_6,
    RELEASE_0_7, SUPPORTED, TRANSACTION_BATCHES, TRANSACTION_TIME,
};
use piccolo_schema::release::Release;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::{SyncPolicy, WalLoader};

use crate::SECOND;

/// Commands for which nodes have newer requests. `#` stands for a number.
const COMMANDS: &str = "XADD s * f 1; XADD s * f 2; XTRIM s MAXLEN 0; \
    MULTI; INCR a#; INCR hot; EXEC; MULTI; INCR b#; INCR hot; EXEC; \
    MULTI; INCR a#; INCR b#; PUBLISH news 1; EXEC; BLPOP q# 0.01; CLIENT LIST; \
    BLPOP j k l m n o p q 0.01; LMPOP 8 j k l m n o p q LEFT; DBSIZE; KEYS hot; \
    EVAL redis.call('INCR','hot')redis.call('INCR',KEYS[1]) 2 a# hot; \
    EVAL redis.call('INCR','hot')redis.call('DBSIZE') 2 b# hot";

/// Edits for which release 0.6.0 has shorter operations.
const EDITS: &str = "JSON.SET j $ [1000000,2000000,3000000]; JSON.NUMINCRBY j $[1] #; BF.ADD f #; \
    ZADD z 1 a 2 b 3 c 4 d; ZREMRANGEBYRANK z 0 2; MULTI; BF.ADD f x#; INCR hot; EXEC";

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_older_node_gets_no_request_that_it_cannot_read() {
    let earlier = ANNOUNCEMENTS
        | CLIENT_LISTS
        | HELD_KEYS
        | ORDERED_MESSAGES
        | TRANSACTION_BATCHES
        | TRANSACTION_TIME
        | RELEASE_0_5;
    let since_0_6 = RELEASE_0_6 | RELEASE_0_7;
    for unknown_features in [RELEASE_0_7, since_0_6, since_0_6 | earlier] {
        let mut world = World::with_replicas(0, &[1; 3], 3);
        world.hosts[0].unknown_features = unknown_features;
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        assert_commands_work(&mut world, COMMANDS);
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn nodes_can_return_to_a_release_until_the_last_one_stops_being_compatible() {
    assert_upgrade_is_reversible(Release::OLDEST, COMMANDS);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn edits_need_a_new_format_only_after_the_last_node_has_left_release_0_5() {
    assert_upgrade_is_reversible("0.5.0".parse().unwrap(), EDITS);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_returns_with_release_0_5_gets_no_patch_that_it_has_missed() {
    let release: Release = "0.5.0".parse().unwrap();
    let mut world = World::with_replicas(0, &[1; 3], 3);
    for host in 0..3 {
        world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
    }
    world.hosts[0].compatible_with = Some(release);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    assert_commands_work(&mut world, EDITS);
    world.kill(0);
    world.run(30 * SECOND);
    assert_commands_work(&mut world, EDITS);
    world.start(0, &StartMode::Join(vec![0, 1, 2]));
    world.settle(60 * SECOND);
    assert_commands_work(&mut world, EDITS);
    assert_eq!(opens_directories(&mut world, release), [true, false, false]);
    assert!(!world.has_logged(0, "differs"), "{}", world.describe());
}

fn opens_directories(world: &mut World, release: Release) -> [bool; 3] {
    [0, 1, 2].map(|host| {
        let mut loader =
            WalLoader::new(world.drive(host).disk.fork(), "node").expect("a directory");
        loader.node_file.limit_format(release.directory_format).is_ok()
    })
}

fn assert_upgrade_is_reversible(release: Release, commands: &str) {
    let mut world = World::with_replicas(0, &[1; 3], 3);
    for host in 0..3 {
        world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
        world.hosts[host].compatible_with = Some(release);
    }
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    let release_opens = |world: &mut World| {
        assert_commands_work(world, commands);
        opens_directories(world, release)
    };
    // The first node returns to the release. Then each node runs this version without the flag.
    for (host, unknown_features) in [(0, SUPPORTED & !release.features), (0, 0), (1, 0), (2, 0)] {
        assert_eq!(release_opens(&mut world), [true; 3], "before node-{host} restarts");
        world.terminate(host);
        world.drain(&[host]);
        world.hosts[host].compatible_with = None;
        world.hosts[host].unknown_features = unknown_features;
        world.start(host, &StartMode::Join(vec![0, 1, 2]));
        world.settle(60 * SECOND);
    }
    assert_eq!(release_opens(&mut world), [false; 3], "the commands should need a new format");
}

fn assert_commands_work(world: &mut World, template: &str) {
    let clients = [1, 1, 2, 2].map(|host| world.add_scripted_client(host));
    for number in 0..20 {
        let commands = template.replace('#', &number.to_string());
        for client in clients {
            let script = commands.split("; ").map(|text| (line(text), Expected::Recorded));
            world.clients[client].script.extend(script);
            world.schedule_client(client, 0);
        }
        world.drain_clients();
    }
    for client in clients {
        let replies = &world.clients[client].replies;
        assert_eq!(replies.len(), 20 * template.split("; ").count());
        assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{replies:?}");
    }
}
