//! Long scripts that run at the leader of their declared keys, for a client of another node.

use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, command};

use super::*;

/// Takes 8 s at host 0, which does not lead the key in `ARGV`. PUBSUB ends the guessing.
const SCRIPT: &str = "local n = redis.call('PUBSUB', 'NUMPAT') \
    for i = 1, 400 do n = redis.call('INCR', ARGV[1]) end return n";

/// Three nodes with round trips of 20 ms.
fn distant_nodes(seed: u64) -> World {
    let mut world = cluster(seed, 3, 3, false);
    world.network.conditions.delay_micros = (10_000, 10_000);
    world
}

/// Two keys in different slots that `host` leads.
fn keys_led_by(world: &mut World, host: usize, prefix: &str) -> [String; 2] {
    let (instance, mut last) = (world.instance(host), None);
    let mut keys = (0..1000).map(|number| format!("{prefix}{number}")).filter(|key| {
        let slot = slot_of(key.as_bytes());
        instance.probe(slot).is_some_and(|it| it.serves) && last.replace(slot) != Some(slot)
    });
    [(); 2].map(|()| keys.next().expect("the host leads slots"))
}

fn begin(world: &mut World, host: usize, words: &[&str]) -> usize {
    let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
    let client = world.add_scripted_client(host);
    world.clients[client].script.extend([(command(&words), Expected::Recorded)]);
    world.schedule_client(client, 0);
    client
}

fn reply(world: &mut World, client: usize) -> Value {
    world.finish_script(client);
    world.clients[client].replies.pop().expect("a reply")
}

fn call(world: &mut World, host: usize, words: &[&str]) -> Value {
    let client = begin(world, host, words);
    reply(world, client)
}

/// Starts a script at `host`, and returns its client and the key that it increments.
fn begin_script(world: &mut World, host: usize, [name, code]: [&str; 2]) -> (usize, String) {
    let [first, second] = keys_led_by(world, 0, "declared");
    let [counter, _] = keys_led_by(world, host, name);
    (begin(world, host, &[name, code, "2", &first, &second, &counter]), counter)
}

fn forwarded_count(world: &mut World) -> u64 {
    world.instance(0).shared.iter().map(|it| it.transactions.forwarded.get()).sum()
}

#[track_caller]
fn assert_error(reply: &Value, part: &str) {
    assert!(matches!(reply, Value::Error(text) if text.contains(part)), "{reply:?}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_forwarded_script_outlasts_the_leader_wait() {
    for_seeds("a_forwarded_script_outlasts_the_leader_wait", SEEDS, |seed| {
        let world = &mut distant_nodes(seed);
        let (client, _) = begin_script(world, 1, ["EVAL", SCRIPT]);
        world.run(7 * SECOND);
        assert_eq!(forwarded_count(world), 1);
        assert_eq!(reply(world, client), Value::Integer(400));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn kill_stops_only_the_forwarded_scripts_of_its_node_and_kind() {
    for_seeds("kill_stops_only_the_forwarded_scripts_of_its_node_and_kind", 2..4, |seed| {
        let world = &mut distant_nodes(seed);
        let function = format!("redis.register_function('f', function(_, ARGV) {SCRIPT} end)");
        call(world, 1, &["FUNCTION", "LOAD", &format!("#!lua name=long\n{function}")]);
        // The first call makes the leader's shard fetch the library.
        let (first, counter) = begin_script(world, 1, ["FCALL", "f"]);
        assert_eq!(reply(world, first), Value::Integer(400));
        call(world, 1, &["DEL", &counter]);
        world.run(SECOND);

        let (spared, _) = begin_script(world, 2, ["EVAL", SCRIPT]);
        let scripts = [["EVAL", SCRIPT], ["FCALL", "f"]].map(|it| begin_script(world, 1, it));
        world.run(3 * SECOND / 2);
        assert_eq!(forwarded_count(world), 3);
        assert_error(&call(world, 2, &["FUNCTION", "KILL"]), "NOTBUSY");
        for (name, (client, counter)) in ["SCRIPT", "FUNCTION"].into_iter().zip(scripts) {
            assert_eq!(call(world, 1, &[name, "KILL"]), Value::Status("OK".into()), "{name}");
            assert_error(&reply(world, client), &format!("killed by user with {name} KILL"));
            assert_eq!(call(world, 1, &["GET", &counter]), Value::Bulk(None));
        }
        assert_eq!(reply(world, spared), Value::Integer(400));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn readers_get_no_error_while_a_forwarded_script_deletes_20_000_keys() {
    const FILL: &str = "for i = 1, 2000 do redis.call('SET', ARGV[1] .. ':' .. i, 1) end";
    const FLUSH: &str = "local at, n = '0', 0 repeat local page = redis.call('SCAN', at) \
        for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) end \
        at = page[1] until at == '0' return n";
    for_seeds("readers_get_no_error_while_a_forwarded_script_deletes_20_000_keys", 0..1, |seed| {
        let world = &mut World::with_replicas(seed, &[2; 3], 3);
        world.allow_gathering();
        world.hosts[1].leader_wait = Duration::from_millis(300);
        start_all(world, 3);
        world.settle(60 * SECOND);
        world.network.conditions.delay_micros = (500, 500);
        world.gather_leaders(0);
        for part in 0..10 {
            assert_eq!(call(world, 0, &["EVAL", FILL, "0", &part.to_string()]), Value::Bulk(None));
        }
        let client = begin(world, 1, &["EVAL", FLUSH, "0"]);
        while world.clients[client].replies.is_empty() {
            let read = call(world, 2, &["MGET", "0:1", "1:1", "2:1", "3:1"]);
            assert!(matches!(read, Value::Array(_)), "{read:?}");
        }
        assert_eq!(reply(world, client), Value::Integer(20_000));
    });
}
