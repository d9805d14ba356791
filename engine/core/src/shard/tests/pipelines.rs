//! The order of a pipeline across slots, and the rounds that it takes.

use std::collections::BTreeSet;

use piccolo_command::pubsub::directory;
use piccolo_command::run::{OUT_OF_MEMORY, execabort_error};
use piccolo_ring::group::Step;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use super::messaging::{call, call_at, read, submit};
use super::sentinel::{healthy_cluster, pass};
use super::transactions::cluster;
use crate::shard::PipelineOrder;
use crate::shard::features::transactions::queue::TRANSACTION_BYTES_MAX;
use crate::shard::mesh::error::ClusterError::EarlierCommandFailed;
use crate::shard::protocol::encode_command;
use crate::shard::testing::lookups;

const INCREMENT: &str = "EVAL return(redis.call('incr',KEYS[1])) 1";

/// Sends commands, separated by `; `, in one packet, and runs.
fn send_all(cluster: &mut Cluster, client: Connection, lines: &str) {
    lines.split("; ").for_each(|line| submit(cluster, client, line));
    cluster.run();
}

/// Sends a pipeline to `node`, whose commands on `k` get no answer until the cluster is finished.
fn begin(cluster: &mut Cluster, node: NodeId, lines: &str) -> Connection {
    cluster.pause(replies(A, node));
    let client = cluster.client(node);
    send_all(cluster, client, lines);
    client
}

/// Whether a pipeline changes `a` only after its commands on `k` are answered. That must not depend
/// on whether the client's own node leads `a`.
fn waits(order: PipelineOrder, setup: &str, lines: &str) -> bool {
    let [forwarded, local] = [B, C].map(|node| {
        let mut cluster = cluster();
        cluster.shard(node).env.context.settings.pipeline_order = order;
        call_at(&mut cluster, C, setup);
        let before = call_at(&mut cluster, C, "EXISTS a");
        begin(&mut cluster, node, lines);
        let has_waited = call_at(&mut cluster, C, "EXISTS a") == before;
        cluster.resume(replies(A, node));
        assert_ne!(call_at(&mut cluster, C, "EXISTS a"), before, "{lines}");
        has_waited
    });
    assert_eq!(forwarded, local, "{lines}");
    local
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_release_waits_for_earlier_commands_and_later_ones_wait_for_an_acquire() {
    for (setup, lines) in [
        ("PING", "SET k 1; RPUSH a 1"),
        ("PING", "GET k; XADD a * f 1"),
        ("PING", "HSET {k}x f 1; GET {a}x; ZADD a 1 m"),
        ("PING", "DEL k; SADD a 1"),
        ("SET a 1", "SET k 1; DEL a"),
        ("SET a 1", "RPUSH k 1; UNLINK a"),
        ("SET a 1", "HDEL k f; GETDEL a"),
        ("SET a 1", "SET k 1; PEXPIRE a 0"),
        ("RPUSH a 1", "RPUSH k 1; LREM a 1 1"),
        ("PING", "SET k 1 px 9000 nx; SET a 1"),
        ("PING", "HSETNX k f 1; EXPIRE k 9; INCR a"),
        ("PING", &format!("SET k 1; {INCREMENT} a")),
        ("PING", &format!("{INCREMENT} k; SETNX a 1")),
        ("PING", &format!("{INCREMENT} k; {INCREMENT} a")),
    ] {
        assert!(waits(PipelineOrder::default(), setup, lines), "{lines}");
        assert!(!waits(PipelineOrder::Slot, setup, lines), "{lines}");
    }
}

#[test]
fn two_commands_of_one_class_are_ordered_only_in_strict_mode() {
    for (setup, lines) in [
        ("PING", "SET k 1; SET a 1"),
        ("PING", "RPUSH k 1; SADD a 1"),
        ("PING", "SETNX k 1; SETNX a 1"),
        ("SET a 1", "DEL k; DEL a"),
    ] {
        assert!(!waits(PipelineOrder::default(), setup, lines), "{lines}");
        assert!(waits(PipelineOrder::Strict, setup, lines), "{lines}");
    }
}

#[test]
fn a_client_can_waive_the_order_across_slots() {
    assert!(!waits(PipelineOrder::Strict, "PING", "CLIENT CAPA slot-order; SET k 1; RPUSH a 1"));
}

#[test]
fn later_commands_of_a_slot_follow_its_deferred_command() {
    for node in [B, C] {
        let mut cluster = cluster();
        let lines = "SET k 1; RPUSH a x; LLEN a; SETNX a 1; PING; DEL a; LLEN a";
        let client = begin(&mut cluster, node, lines);
        cluster.resume(replies(A, node));
        assert_eq!(read(&mut cluster, client), "+OK :1 :1 :0 +PONG :1 :0");
    }
}

#[test]
fn a_deferred_command_waits_for_an_earlier_one_at_the_old_leader() {
    let mut cluster = cluster();
    cluster.create_slot(B, slot_of(b"c"));
    cluster.run();
    cluster.pause(requests(C, A));
    cluster.pause(replies(B, C));
    let client = cluster.client(C);
    send_all(&mut cluster, client, "RPUSH k 1; SET c 1; RPUSH k 2");
    cluster.step(A, Step::Transfer(B));
    cluster.resume(replies(B, C));
    assert_eq!(cluster.finish(client), b":1\r\n+OK\r\n:2\r\n");
}

#[test]
fn a_push_is_refused_if_the_write_that_it_waits_for_is_lost() {
    let mut cluster = cluster();
    let client = begin(&mut cluster, C, "SET k 1; RPUSH a 1");
    cluster.break_link(C, A);
    let reply = read(&mut cluster, client);
    assert!(reply.starts_with("-UNKNOWN") && reply.contains("-CLUSTERDOWN this comm"), "{reply}");
    assert_eq!(call(&mut cluster, client, "RPUSH a 1"), ":1");
}

/// A cluster with a subscriber of the channel and the shard channel `news`.
fn cluster_with_subscriber() -> (Cluster, Connection) {
    let mut cluster = cluster();
    cluster.create_slot(C, directory::slot_of_channel(b"news"));
    cluster.run();
    let subscriber = cluster.client(C);
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    call(&mut cluster, subscriber, "SSUBSCRIBE news");
    (cluster, subscriber)
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn no_release_follows_a_lost_write() {
    for lines in [
        "RPUSH k 1; SPUBLISH news 1",
        "SET k 1; PUBLISH news 1; GET b; PUBLISH news 2; RPUSH a 1",
        "SET k 1; MULTI; SET a 1; PUBLISH news 1; EXEC",
        "SET k 1; EVAL return(redis.call('incr','a')) 0",
        "SET k 1; EVAL return(redis.call('incr',KEYS[1])) 2 a b",
        "SET k 1; MGET a b; RPUSH a 1",
        "MSET k 1 b 1; RPUSH a 1",
        "MULTI; SET k 1; EXEC; PUBLISH news 1",
        "MULTI; SET k 1; EXEC; MULTI; SET k 2; EXEC; PUBLISH news 1",
    ] {
        for closes in [false, true] {
            let (mut cluster, subscriber) = cluster_with_subscriber();
            let client = begin(&mut cluster, C, lines);
            if closes {
                cluster.disconnect(client);
            }
            cluster.break_link(C, A);
            assert_eq!(read(&mut cluster, subscriber), "", "{lines}");
            assert_eq!(call_at(&mut cluster, C, "EXISTS a"), ":0", "{lines}");
            if !closes {
                let reply = read(&mut cluster, client);
                assert!(reply.ends_with(&EarlierCommandFailed.to_string()), "{lines}: {reply}");
                assert_eq!(call(&mut cluster, client, "PUBLISH news 3"), ":1", "{lines}");
            }
        }
    }
}

#[test]
fn a_failure_spares_deletions_and_the_commands_that_arrive_after_it() {
    let mut cluster = cluster();
    call_at(&mut cluster, C, "SET b 1");
    cluster.pause(replies(C, B));
    let client = begin(&mut cluster, B, "SET k 1; GET a; RPUSH a 1; PUBLISH news 1; DEL b");
    cluster.break_link(B, A);
    send_all(&mut cluster, client, "RPUSH a 2");
    cluster.resume(replies(C, B));
    let reply = read(&mut cluster, client);
    assert!(reply.ends_with("try again. :1 :1"), "{reply}");
}

#[test]
fn a_failure_spares_a_retry_that_is_read_directly() {
    let mut cluster = cluster();
    let push = encode_command(&[b"RPUSH", b"a", &vec![b'x'; 100_000]]);
    let client = begin(&mut cluster, C, "SET k 1");
    for part in push.chunks(60_000) {
        cluster.shard(C).received(client.connection_id, part);
        cluster.run();
    }
    cluster.break_link(C, A);
    assert!(read(&mut cluster, client).starts_with("-UNKNOWN "));
    cluster.shard(C).receive_directly(client.connection_id, |buffer| buffer.extend(&push)).unwrap();
    cluster.run();
    assert_eq!(read(&mut cluster, client), ":1");
}

#[test]
fn a_message_is_refused_if_its_write_finds_no_memory() {
    let (mut cluster, subscriber) = cluster_with_subscriber();
    call_at(&mut cluster, A, "SET k 1");
    call_at(&mut cluster, A, "CONFIG SET maxmemory 1 maxmemory-policy noeviction");
    let client = cluster.client(C);
    send_all(&mut cluster, client, "RPUSH {k}x 1; PUBLISH news 1; DEL k; PUBLISH news 2");
    assert_eq!(read(&mut cluster, client).matches("-OOM").count(), 2);
    assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 2");
}

#[test]
fn the_error_of_a_script_refuses_no_later_command() {
    let mut cluster = cluster();
    let texts = ["OOM quota", "MISCONF quota", "BUSY quota", "UNKNOWN quota", OUT_OF_MEMORY];
    for text in texts.into_iter().flat_map(|it| [it.to_owned(), execabort_error(it)]) {
        for (node, other) in [(A, "k"), (C, "k"), (C, "b")] {
            let script = "redis.call('incr', KEYS[2]) return redis.error_reply(ARGV[1])";
            let eval = encode_command(&["EVAL", script, "2", "k", other, &text].map(str::as_bytes));
            let client = cluster.client(node);
            cluster.shard(node).received(client.connection_id, &eval);
            send_all(&mut cluster, client, "LPUSH a job; DEL a");
            cluster.retry();
            assert_eq!(read(&mut cluster, client), format!("-{text} :1 :1"));
        }
    }
}

#[test]
fn a_push_is_refused_if_its_script_finds_no_memory() {
    // The error of the second script waits until its deletion is committed.
    let deletes = "EVAL local\tr=redis.pcall('incr',KEYS[1]);redis.call('del',KEYS[1])return(r) 1";
    let publishes = "EVAL redis.call('publish','news',1)return(redis.call('incr',KEYS[1])) 1";
    for script in [INCREMENT, deletes, publishes] {
        let (mut cluster, _) = cluster_with_subscriber();
        call_at(&mut cluster, A, "SET k 1");
        call_at(&mut cluster, A, "CONFIG SET maxmemory 1 maxmemory-policy noeviction");
        let client = cluster.client(C);
        send_all(&mut cluster, client, &format!("{script} k; LPUSH a job"));
        cluster.retry();
        assert_eq!(read(&mut cluster, client).matches("-OOM").count(), 2, "{script}");
        assert_eq!(call(&mut cluster, client, "LPUSH a job"), ":1");
    }
}

#[test]
fn a_job_is_not_acknowledged_if_the_push_before_it_fails() {
    for first in ["RPUSH k 1", "SET k 1; RPUSH b 1", "DEL k; RPUSH {a}next 1"] {
        let mut cluster = cluster();
        call_at(&mut cluster, C, "RPUSH a 1");
        let client = begin(&mut cluster, C, &format!("{first}; LREM a 1 1"));
        cluster.break_link(C, A);
        assert!(read(&mut cluster, client).ends_with("try again."), "{first}");
        assert_eq!(call(&mut cluster, client, "LLEN a"), ":1", "{first}");
    }
}

#[test]
fn deferred_commands_use_at_most_half_of_the_client_memory_budget() {
    let mut cluster = cluster();
    cluster.shard(C).clients.connections.budget.bytes_max_override = Some(400_000);
    let charged = |cluster: &mut Cluster| cluster.shard(C).clients.connections.budget.bytes();
    let pushes = format!("; RPUSH a {}", "x".repeat(10_000)).repeat(15);
    for _ in 0..3 {
        begin(&mut cluster, C, &format!("SET k 1{pushes}"));
        assert!((150_000..=200_000).contains(&charged(&mut cluster)));
    }
    cluster.resume(replies(A, C));
    assert_eq!(call_at(&mut cluster, C, "LLEN a"), ":45");
    assert_eq!(charged(&mut cluster), 0);
}

/// Only `k` has a leader.
#[test]
fn a_chain_on_leaderless_slots_ends_after_two_timeouts() {
    let chain: Vec<_> =
        (0..5).map(|at| format!("SETNX x{at} 1; GET y{at}; DEL x{}", at + 1)).collect();
    for (lines, millis, served) in [
        (chain.join("; "), 11_000, 0),
        (["SETNX x 1; GET k; DEL x"; 5].join("; ") + "; DEL k", 5500, 6),
    ] {
        let mut cluster = healthy_cluster();
        let client = cluster.client(C);
        send_all(&mut cluster, client, &lines);
        pass(&mut cluster, millis);
        let reply = read(&mut cluster, client);
        assert_eq!(reply.matches("-CLUSTERDOWN").count() + served, lines.split("; ").count());
        assert_eq!(reply.ends_with(" :0"), served > 0, "{reply}");
    }
}

#[test]
fn a_pause_of_writes_covers_deferred_writes() {
    let mut cluster = cluster();
    let client = begin(&mut cluster, C, "SETNX k 1; GET b; RPUSH a 1");
    let administrator = cluster.client(C);
    assert_eq!(call(&mut cluster, administrator, "CLIENT PAUSE 9000 WRITE"), "");
    cluster.resume(replies(A, C));
    cluster.retry();
    assert_eq!(read(&mut cluster, administrator), "+OK");
    assert_eq!(read(&mut cluster, client), ":1 $-1");
    call_at(&mut cluster, C, "CLIENT UNPAUSE");
    assert_eq!(read(&mut cluster, client), ":1");
}

#[test]
fn an_error_of_the_application_refuses_nothing() {
    for first in ["INCRBY k x", "EVAL return{err='UNKNOWN'} 1 k"] {
        let mut cluster = cluster();
        let client = begin(&mut cluster, C, &format!("{first}; RPUSH a 1"));
        cluster.resume(replies(A, C));
        let reply = read(&mut cluster, client);
        assert!(reply.starts_with('-') && reply.ends_with(" :1"), "{reply}");
    }
}

#[test]
fn a_deletion_goes_early_only_with_a_command_that_is_certain_to_replace_its_key() {
    for (next, early_type, reply) in [
        ("HSET a f 1 g 2", "+hash", ":2"),
        ("HSET a f 1 g", "+set", "-ERR"),
        ("HSET {a}x f 1", "+set", ":1"),
        ("SET a 1 EX 9", "+string", "+OK"),
        ("SET a 1 EX 0", "+set", "-ERR"),
        ("SET a 1 XX", "+set", "$-1"),
        ("RPUSH a 1 2 3", "+set", ":3"),
    ] {
        let mut cluster = cluster();
        call_at(&mut cluster, C, "SADD a 1");
        let client = begin(&mut cluster, B, &format!("SET k 1; DEL a; {next}"));
        assert_eq!(call_at(&mut cluster, C, "TYPE a"), early_type, "{next}");
        cluster.resume(replies(A, B));
        assert!(read(&mut cluster, client).starts_with(&format!("+OK :1 {reply}")), "{next}");
    }
}

#[test]
fn received_commands_are_executed_after_their_client_has_closed() {
    for (lines, count) in [
        ("SET k 1; SADD a 1", ":1"),
        ("SET k 1; DEL k b; SADD a 1", ":1"),
        ("SET k 1; MULTI; SADD a 1; SET k 2; EXEC; SADD a 2; MULTI; SADD a 3", ":2"),
        ("SET k 1; SADD a 1; QUIT; SADD a 2", ":1"),
        ("SET k 1; SADD a 1; BLPOP b 0; SADD a 2", ":1"),
        ("BLPOP b 0; SADD a 1", ":0"),
    ] {
        let mut cluster = cluster();
        let client = begin(&mut cluster, B, lines);
        cluster.receive(client, b"*3\r\n$4\r\nSADD\r\n$1\r\na\r\n$1\r\n");
        cluster.disconnect(client);
        assert_eq!(cluster.finish(client), b"");
        assert_eq!(call_at(&mut cluster, C, "SCARD a"), count, "{lines}");
        assert!(!cluster.is_open(client), "{lines}");
    }
}

#[test]
fn a_refused_read_aborts_the_transaction_of_a_closed_client() {
    let mut cluster = cluster();
    let client = begin(&mut cluster, B, "DEL k b; MULTI; SADD a 1");
    cluster.send(client, &["SISMEMBER", "a", &"x".repeat(TRANSACTION_BYTES_MAX)]);
    send_all(&mut cluster, client, "EXEC; SADD a 2");
    cluster.disconnect(client);
    cluster.finish(client);
    assert_eq!(call_at(&mut cluster, C, "SMEMBERS a"), "*1 $1 2");
}

#[test]
fn the_message_of_a_closed_client_waits_for_its_earlier_write() {
    for lines in ["RPUSH k 1; SPUBLISH news 1", "DEL a b; RPUSH k 1; SPUBLISH news 1"] {
        let (mut cluster, subscriber) = cluster_with_subscriber();
        let client = cluster.client(B);
        cluster.pause(replies(A, B));
        lines.split("; ").for_each(|line| submit(&mut cluster, client, line));
        cluster.run_round();
        cluster.disconnect(client);
        cluster.run();
        assert_eq!(read(&mut cluster, subscriber), "", "{lines}");
        cluster.finish(client);
        assert_eq!(read(&mut cluster, subscriber), "*3 $8 smessage $4 news $1 1", "{lines}");
    }
}

#[test]
fn the_reads_of_a_closed_client_are_skipped() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call(&mut cluster, client, "SETRANGE b 1000000 x");
    send_all(&mut cluster, client, &("GET b; ".repeat(150) + "SET a 1"));
    assert_eq!(call_at(&mut cluster, C, "EXISTS a"), ":0");
    let lookups_before = lookups(cluster.shard(C));
    cluster.disconnect(client);
    cluster.finish(client);
    assert_eq!(lookups(cluster.shard(C)), lookups_before);
    assert_eq!(call_at(&mut cluster, C, "EXISTS a"), ":1");
}

/// 1,000 commands that repeat `pattern`. Each repetition has new random keys for `$1` and `$2`.
fn pipeline(pattern: &str, seed: u64) -> Vec<String> {
    let key = |number: u64| format!("{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let lines = (1000 * seed + 1..).flat_map(|at| {
        let (first, second) = (key(2 * at), key(2 * at + 1));
        pattern.split("; ").map(move |line| line.replace("$1", &first).replace("$2", &second))
    });
    lines.take(1000).collect()
}

fn slot_of_line(line: &str) -> Slot {
    slot_of(line.split(' ').nth(1).unwrap().as_bytes())
}

/// The sequential round trips of a new connection's pipeline, if other nodes lead all slots.
fn rounds(lines: &[String]) -> usize {
    let mut cluster = Cluster::new();
    let slots: BTreeSet<Slot> = lines.iter().map(|line| slot_of_line(line)).collect();
    for slot in slots.into_iter().filter(|slot| *slot != super::cluster::slot()) {
        cluster.create_slot([A, B][slot.index() % 2], slot);
    }
    cluster.run();
    let client = cluster.client(C);
    for line in lines {
        submit(&mut cluster, client, line);
    }
    let hops = (0..5000_usize).take_while(|_| cluster.run_round()).count();
    let output = read(&mut cluster, client);
    assert_eq!(output.split(' ').count(), lines.len(), "{output}");
    hops.div_ceil(2)
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn bulk_loads_take_at_most_three_rounds() {
    let expected = [
        ("SET $1 v", 1),
        ("GET $1; SET $2 v", 2),
        ("SET $1 v; LPUSH queue $1", 2),
        ("DEL $1; HSET $1 f v", 1),
        ("SETNX $1 v; EXPIRE $1 60", 1),
        ("INCR $1; EXPIRE $1 60", 1),
        ("DEL $1; RPUSH $1 v; EXPIRE $1 60", 3),
        ("SADD $1 v; EXPIRE $1 60", 1),
    ];
    assert_eq!(expected.map(|(pattern, _)| (pattern, rounds(&pipeline(pattern, 0)))), expected);
    for (pattern, _) in &expected[..6] {
        for seed in 1..8 {
            assert!(rounds(&pipeline(pattern, seed)) <= 3, "{pattern}, seed {seed}");
        }
    }
}

#[test]
fn writes_in_the_slot_of_a_list_add_no_rounds_to_its_pushes() {
    assert_eq!(rounds(&pipeline("SET {queue}$2 v; SET $1 v; LPUSH queue $1", 0)), 2);
}

/// Releases promise this order, also for keys that share their slot only by chance.
#[test]
fn a_write_follows_a_deferred_push_to_an_unrelated_key_of_its_slot() {
    let mut keys = (0..u32::MAX).map(|number| number.to_string());
    let list = keys.find(|key| slot_of(key.as_bytes()) == slot_of(b"a")).unwrap();
    assert!(waits(PipelineOrder::default(), "PING", &format!("SET k 1; RPUSH {list} 1; SET a 1")));
}

/// A SET follows an earlier push that happens to be in its slot, and later pushes follow that SET.
#[test]
fn pushes_to_random_lists_take_only_the_rounds_that_their_order_requires() {
    let lines = pipeline("SET $1 v; LPUSH $2 $1", 0);
    let (mut round_by_slot, mut round_of_sets) = (vec![1; usize::from(Slot::COUNT)], 1);
    for pair in lines.chunks(2) {
        round_of_sets = round_by_slot[slot_of_line(&pair[0]).index()].max(round_of_sets);
        round_by_slot[slot_of_line(&pair[1]).index()] = round_of_sets + 1;
    }
    assert_eq!(rounds(&lines), round_of_sets + 1);
}

#[test]
fn only_a_write_is_corked_until_the_next_write_is_replicated() {
    for (first, is_corked) in [("SET b 1", true), ("GET b", false)] {
        let mut cluster = cluster();
        cluster.pause(requests(B, A));
        let client = cluster.client(A);
        cluster.receive(client, format!("{first}\r\nSET k 1\r\n").as_bytes());
        cluster.run();
        let shard = cluster.shard(A);
        assert!(!shard.output(client.connection_id).is_empty(), "{first} is answered");
        let written: Vec<_> = std::iter::from_fn(|| shard.next_with_output()).collect();
        assert_eq!(!written.contains(&client.connection_id), is_corked, "{first}");
    }
}
