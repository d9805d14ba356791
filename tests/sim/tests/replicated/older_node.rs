//! A cluster with a node that fails the simulation if it gets a request of a later release.

use piccolo_core::node::Persistence;
use piccolo_schema::release::Release;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::{AS_0_7, StartMode};
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::{SyncPolicy, WalLoader};

use crate::SECOND;

/// Commands that need many kinds of requests and records. `#` stands for a number.
const COMMANDS: &str = "XADD s * f 1; XADD s * f 2; XTRIM s MAXLEN 0; \
    MULTI; INCR a#; INCR hot; EXEC; MULTI; INCR b#; INCR hot; EXEC; \
    MULTI; INCR a#; INCR b#; PUBLISH news 1; EXEC; BLPOP q# 0.01; CLIENT LIST; \
    BLPOP j k l m n o p q 0.01; LMPOP 8 j k l m n o p q LEFT; DBSIZE; KEYS hot; \
    EVAL redis.call('INCR','hot')redis.call('INCR',KEYS[1]) 2 a# hot; \
    EVAL redis.call('INCR','hot')redis.call('DBSIZE') 2 b# hot; \
    JSON.SET d $ [1000000,2000000,3000000]; JSON.NUMINCRBY d $[1] #; BF.ADD f #; \
    ZADD z 1 a 2 b 3 c 4 d; ZREMRANGEBYRANK z 0 2; MULTI; BF.ADD f x#; INCR hot; EXEC";

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_older_node_gets_no_request_that_it_cannot_read() {
    let mut world = World::with_replicas(0, &[1; 3], 3);
    world.hosts[0].unknown_features = AS_0_7;
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    assert_commands_work(&mut world);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn nodes_that_stay_compatible_can_return_to_the_release() {
    let mut world = World::with_replicas(0, &[1; 3], 3);
    for host in 0..3 {
        world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
        world.hosts[host].compatible_with = Some(Release::OLDEST);
    }
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    // The first node returns to the release. Then each node runs this version without the flag.
    for (host, unknown_features) in [(0, AS_0_7), (0, 0), (1, 0), (2, 0)] {
        assert_commands_work(&mut world);
        assert!((0..3).all(|it| release_opens_directory(&mut world, it)), "before node-{host}");
        world.terminate(host);
        world.drain(&[host]);
        world.hosts[host].compatible_with = None;
        world.hosts[host].unknown_features = unknown_features;
        world.start(host, &StartMode::Join(vec![0, 1, 2]));
        world.settle(60 * SECOND);
    }
    assert_commands_work(&mut world);
}

fn release_opens_directory(world: &mut World, host: usize) -> bool {
    let mut loader = WalLoader::new(world.drive(host).disk.fork(), "node").expect("a directory");
    loader.node_file.limit_format(Release::OLDEST.directory_format).is_ok()
}

fn assert_commands_work(world: &mut World) {
    let clients = [1, 1, 2, 2].map(|host| world.add_scripted_client(host));
    for number in 0..20 {
        let commands = COMMANDS.replace('#', &number.to_string());
        for client in clients {
            let script = commands.split("; ").map(|text| (line(text), Expected::Recorded));
            world.clients[client].script.extend(script);
            world.schedule_client(client, 0);
        }
        world.drain_clients();
    }
    for client in clients {
        let replies = &world.clients[client].replies;
        assert_eq!(replies.len(), 20 * COMMANDS.split("; ").count());
        assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{replies:?}");
    }
}
