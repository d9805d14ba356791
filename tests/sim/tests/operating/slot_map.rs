//! What Redis Cluster clients learn while leaders are gathered.

use piccolo_core::shard::ListenerKind;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};

use super::*;

/// The reply of a node's cluster port, which must not redirect.
fn call_cluster_port(world: &mut World, host: usize, command: &str) -> Value {
    let index = world.add_scripted_client(host);
    world.clients[index].listener_kind = ListenerKind::Cluster;
    world.clients[index].script.push_back((line(command), Expected::Recorded));
    world.finish_script(index);
    assert_eq!(world.clients[index].total_redirects, 0, "{command} at host {host}");
    world.clients[index].replies.pop().expect("a reply")
}

/// The first slot that CLUSTER SLOTS at host 0 lists under the node with this id.
fn first_listed_slot(world: &mut World, id: &Value) -> Option<i64> {
    let Value::Array(ranges) = call_cluster_port(world, 0, "CLUSTER SLOTS") else { panic!() };
    let id = id.text().expect("an id");
    let range = ranges?.into_iter().find(|it| it.words().contains(&id))?;
    let Value::Array(fields) = range else { panic!("{range:?}") };
    fields?[0].number()
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn cluster_clients_keep_knowing_the_nodes_that_lead_nothing() {
    for_seeds("cluster_clients_keep_knowing_the_nodes_that_lead_nothing", 0..2, |seed| {
        let world = &mut World::with_replicas(seed, &[1 + seed as u16 % 2; 3], 3);
        world.allow_gathering();
        start_all(world, 3);
        world.settle(60 * SECOND);
        world.gather_leaders(0);
        let ids = [0, 1, 2].map(|host| call_cluster_port(world, host, "CLUSTER MYID"));
        for (host, id) in ids.iter().enumerate() {
            let slot = first_listed_slot(world, id).expect("every node has a slot");
            let mut keys = (0..u32::MAX).map(|number| format!("{{listed{number}}}"));
            let key = keys.find(|it| slot == i64::from(slot_of(it.as_bytes()).number())).unwrap();
            assert_eq!(call_cluster_port(world, host, &format!("INCR {key}")), Value::Integer(1));
            for command in [
                format!("CLUSTER GETKEYSINSLOT {slot} 99"),
                format!("KEYS {key}*"),
                format!("SCAN 0 MATCH {key}* COUNT 100000"),
            ] {
                let listed = call_cluster_port(world, host, &command);
                assert!(listed.words().contains(&key.as_str()), "{command}: {listed:?}");
            }
        }
        world.kill(2);
        world.run(2 * SECOND);
        assert_eq!(first_listed_slot(world, &ids[2]), None);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn cluster_clients_notice_neither_gathering_nor_spreading() {
    for_seeds("cluster_clients_notice_neither_gathering_nor_spreading", 0..2, |seed| {
        let world = &mut World::with_replicas(seed, &[1 + seed as u16 % 2; 3], 3);
        world.allow_gathering();
        start_all(world, 3);
        world.settle(60 * SECOND);
        let client = world.add_scripted_client(0);
        let send = |world: &mut World, command: &str| {
            world.clients[client].script.extend(
                (0..30).map(|key| (line(&command.replace('#', &key.to_string())), Expected::Any)),
            );
            world.finish_script(client);
        };
        send(world, "SET k# v");
        // Each call is that of a new client, and none may be redirected.
        let observe = |world: &mut World| {
            [0, 1, 2].map(|host| {
                let keys = call_cluster_port(world, host, "KEYS *");
                let read = format!("GET {}", keys.words().into_iter().min().expect("a key"));
                ["CLUSTER SLOTS", "DBSIZE", &read].map(|it| call_cluster_port(world, host, it))
            })
        };
        let (before, spread) = (observe(world), leased_by(world, &[0]));
        for (placement, seconds, led) in [("auto", 20, Slot::COUNT.into()), ("spread", 40, spread)]
        {
            send(world, &format!("CONFIG SET leader-placement {placement}"));
            let end = world.time.now + seconds * SECOND;
            while world.time.now < end {
                (0..3).for_each(|_| send(world, "GET k#"));
                assert_eq!(observe(world), before);
                world.run(SECOND / 5);
            }
            assert_eq!(leased_by(world, &[0]), led);
        }
    });
}
