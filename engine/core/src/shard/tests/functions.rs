//! Changes of function libraries while messages are delayed. `C` leads the libraries' slot.

use std::time::Duration;

use piccolo_command::function::stored;
use piccolo_schema::time::Now;

use super::cluster::{A, B, C, Cluster, Connection, KEY, replies, requests};
use crate::shard::testing::{connect, exchange, pair, send_line, wait};
use crate::stats::calls::CallResult;

const LOADED: &[u8] = b"$1\r\nl\r\n";
const CALL: &[&str] = &["FCALL", "f", "1", KEY];

/// Starts to load a large library whose function `f` appends `letter` to its keys.
fn load(cluster: &mut Cluster, letter: char) -> Connection {
    let code = format!(
        "#!lua name=l\nredis.register_function('f', function(keys)
            for i = 1, #keys do redis.call('append', keys[i], '{letter}') end end){:9000}",
        ""
    );
    let client = cluster.client(C);
    cluster.send(client, &["FUNCTION", "LOAD", "REPLACE", &code]);
    take_turns(cluster);
    client
}

/// Also finishes the work that sends no packet, at which [`Cluster::run`] stops.
fn take_turns(cluster: &mut Cluster) {
    (0..8).for_each(|_| cluster.run());
}

fn wait_seconds(cluster: &mut Cluster, seconds: u32) {
    (0..10 * seconds).for_each(|_| cluster.wait(Duration::from_millis(100)));
}

/// Returns a client of `B`, which forwards its calls to `A`.
fn start() -> (Cluster, Connection) {
    let mut cluster = Cluster::new();
    cluster.create_slot(C, stored::slot());
    let loader = load(&mut cluster, 'a');
    wait_seconds(&mut cluster, 2);
    assert_eq!(cluster.take_output(loader), LOADED);
    let client = cluster.client(B);
    (cluster, client)
}

/// As [`start`], after one call, which has given `A` and `B` their leases.
fn start_with_leases() -> (Cluster, Connection) {
    let (mut cluster, client) = start();
    cluster.send(client, CALL);
    assert_eq!(value(&mut cluster, client), "a");
    (cluster, client)
}

fn value(cluster: &mut Cluster, client: Connection) -> String {
    cluster.send(client, &["GET", KEY]);
    String::from_utf8(cluster.finish(client)).unwrap().lines().last().unwrap().to_owned()
}

#[test]
fn a_call_that_waits_for_its_leaders_lease_is_not_overtaken() {
    let (mut cluster, client) = start();
    cluster.pause(requests(C, A));
    cluster.pause(requests(B, A));
    cluster.send(client, CALL);
    take_turns(&mut cluster);
    cluster.send(client, &["APPEND", KEY, "x"]);
    // The leader holds both commands before it tries the first.
    cluster.shard(A).slots.charge_turn(usize::MAX / 2);
    cluster.deliver_one(requests(B, A));
    cluster.deliver_one(requests(B, A));
    cluster.resume(requests(B, A));
    cluster.retry();
    assert_eq!(value(&mut cluster, client), "ax");
}

#[test]
fn a_transaction_that_waits_for_its_leaders_lease_runs_once() {
    let (mut cluster, client) = start();
    for words in [&["MULTI"][..], &["APPEND", KEY, "x"], CALL, &["EXEC"]] {
        cluster.send(client, words);
    }
    assert_eq!(value(&mut cluster, client), "xa");
}

#[test]
fn a_delayed_call_runs_the_new_code() {
    let (mut cluster, client) = start_with_leases();
    cluster.pause(requests(B, A));
    cluster.send(client, CALL);
    let loader = load(&mut cluster, 'b');
    assert_eq!(cluster.take_output(loader), LOADED, "no lease has to expire");
    assert_eq!(value(&mut cluster, client), "ab");
}

#[test]
fn a_call_across_slots_starts_again_if_its_code_is_replaced() {
    let (mut cluster, client) = start_with_leases();
    cluster.pause(replies(A, B));
    // The empty key is in slot 0.
    cluster.send(client, &["FCALL", "f", "2", KEY, ""]);
    let loader = load(&mut cluster, 'b');
    assert_eq!(cluster.take_output(loader), LOADED);
    assert_eq!(value(&mut cluster, client), "ab");
}

#[test]
fn a_change_outlasts_the_lease_of_a_node_that_is_cut_off() {
    let (mut cluster, client) = start_with_leases();
    cluster.pause(requests(C, A));
    let loader = load(&mut cluster, 'b');
    wait_seconds(&mut cluster, 1);
    assert_eq!(cluster.take_output(loader), b"");
    wait_seconds(&mut cluster, 1);
    assert_eq!(cluster.take_output(loader), LOADED);
    cluster.send(client, CALL);
    wait_seconds(&mut cluster, 5);
    assert!(cluster.take_output(client).starts_with(b"-CLUSTERDOWN a node cannot confirm"));
    cluster.resume(requests(C, A));
    cluster.send(client, CALL);
    assert_eq!(value(&mut cluster, client), "ab");
}

#[test]
fn a_call_counts_as_unserved_if_its_leader_has_no_lease() {
    let (mut cluster, client) = start_with_leases();
    cluster.pause(requests(C, A));
    wait_seconds(&mut cluster, 2);
    // The first call makes the leader wait for its lease, and the second finds that wait over.
    for _ in 0..2 {
        cluster.send(client, CALL);
        wait_seconds(&mut cluster, 6);
        assert!(cluster.take_output(client).starts_with(b"-CLUSTERDOWN a node cannot confirm"));
    }
    let calls = &cluster.shard(B).env.context.own_shared_counters().calls;
    assert_eq!(calls.get(piccolo_command::find(b"fcall").unwrap().number, CallResult::Unserved), 2);
}

#[test]
fn a_forwarded_call_does_not_carry_its_library() {
    let (mut cluster, client) = start_with_leases();
    let received =
        |it: &mut Cluster| it.shard(A).env.context.counters.received_bytes.iter().sum::<u64>();
    let before = received(&mut cluster);
    cluster.send(client, CALL);
    assert!((1..1000).contains(&(received(&mut cluster) - before)));
}

#[test]
fn only_one_of_two_concurrent_libraries_gets_a_name() {
    let (mut cluster, _) = start();
    let clients = [(A, "one"), (B, "two")].map(|(node, name)| {
        let client = cluster.client(node);
        let code = format!("#!lua name={name}\\nredis.register_function('g', function() end)");
        cluster.receive(client, format!("FUNCTION LOAD \"{code}\"\r\n").as_bytes());
        client
    });
    let replies = clients.map(|client| String::from_utf8(cluster.finish(client)).unwrap());
    assert_eq!(replies, ["$3\r\none\r\n", "-ERR Function g already exists\r\n"]);
}

#[test]
fn a_busy_script_does_not_fail_the_next_command_of_its_client() {
    let mut shards = pair(Now::default());
    for shard in &mut shards {
        shard.slots.scripts.timer.time_limit.max = Duration::from_hours(24);
        shard.env.context.settings.script_time_max = Duration::from_hours(24);
    }
    let [first, second] = &mut shards;
    first.env.context.settings.busy_reply_threshold = Some(Duration::from_millis(10));
    let [client, other] = [(); 2].map(|()| connect(first));
    send_line(first, client, "EVAL \"while true do end\" 1 a");
    let batch = first.take_outbound(1).unwrap();
    std::thread::scope(|scope| {
        let script = scope.spawn(|| second.receive_batch(0, batch));
        while first.env.context.busy_scripts().next().is_none() && !script.is_finished() {
            std::thread::yield_now();
        }
        wait(first, Duration::from_millis(50));
        send_line(first, client, "PING");
        let replies = send_line(first, other, "PING\r\nSCRIPT KILL");
        assert!(replies.starts_with("-BUSY"), "{replies}");
    });
    exchange(&mut shards);
    let replies = send_line(&mut shards[0], client, "");
    assert!(replies.contains("killed") && replies.ends_with("+PONG\r\n"), "{replies}");
}
