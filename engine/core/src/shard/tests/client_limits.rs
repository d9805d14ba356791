//! The limits that an operator sets for clients and scripts, and those that clients share.

use std::ops::Range;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;

use super::cluster::{A, B, C, Cluster};
use super::messaging::{call, call_at, read};
use crate::shard::context::TICK_INTERVAL;
use crate::shard::protocol::encode_command;
use crate::shard::testing::{connect, leader, wait};
use crate::shard::transport::ConnectionId;
use crate::shard::{Action, Shard};
use crate::stats::client_limits::{ClientLimit, ClientLimitGauges};

const MOVE_JOBS: &str = "local jobs = redis.call('lrange', KEYS[1], 0, -1) \
    redis.call('del', KEYS[1]) \
    for _, job in ipairs(jobs) do redis.call('rpush', KEYS[2], job) end return #jobs";

struct Node(Shard);

impl Node {
    fn new() -> Self {
        Self(leader(Now::default()))
    }

    /// Leaves the replies unread.
    fn send(&mut self, client: ConnectionId, bytes: impl AsRef<[u8]>) {
        self.0.received(client, bytes.as_ref());
        let is_done = |_| {
            self.0.turn();
            self.0.deadline() > self.0.env.context.now.moment
        };
        assert!((0..10_000).any(is_done), "the shard stays busy");
    }

    fn call(&mut self, client: ConnectionId, line: &str) -> String {
        self.send(client, format!("{line}\r\n"));
        let mut text = String::new();
        while let bytes @ 1.. = self.0.output(client).len() {
            text += &String::from_utf8_lossy(self.0.output(client));
            self.0.sent(client, bytes);
        }
        text.trim_end().replace("\r\n", " ")
    }

    /// A new client that has sent `line`.
    fn client(&mut self, line: &str) -> ConnectionId {
        let client = connect(&mut self.0);
        let reply = self.call(client, line);
        assert!(!reply.starts_with('-'), "{line:.60}: {reply}");
        client
    }

    fn run(&mut self, line: &str) -> String {
        let client = connect(&mut self.0);
        self.call(client, line)
    }

    fn wait_seconds(&mut self, seconds: u128) {
        (0..seconds * 1000 / TICK_INTERVAL.as_millis())
            .for_each(|_| wait(&mut self.0, TICK_INTERVAL));
    }

    fn is_open(&self, client: ConnectionId) -> bool {
        self.0.clients.connections.get(client).is_some()
    }

    fn count(&self, limit: ClientLimit) -> u64 {
        self.0.env.context.shared[0].client_limits.count(limit)
    }
}

fn numbered(prefix: &str, numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{prefix}{number:04}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn idle_clients_time_out_unless_they_wait_for_the_node() {
    let mut node = Node::new();
    let idle =
        ["CONFIG SET timeout 2", "", "MULTI", "CLIENT TRACKING ON"].map(|it| node.client(it));
    let waiting =
        ["BLPOP q 0", "SUBSCRIBE c", "SSUBSCRIBE c", "PICCOLO.BACKUP GET SETTINGS", "MONITOR"]
            .map(|it| node.client(it));
    node.wait_seconds(2);
    assert_eq!(idle.map(|it| node.is_open(it)), [true; 4]);
    node.wait_seconds(1);
    assert_eq!(idle.map(|it| node.is_open(it)), [false; 4]);
    assert_eq!(waiting.map(|it| node.is_open(it)), [true; 5]);
    assert_eq!(node.count(ClientLimit::IdleTime), 4);
}

#[test]
fn the_idle_time_starts_at_the_last_byte_or_at_the_end_of_blocking() {
    let mut node = Node::new();
    let clients @ [writer, reader, _] =
        ["CONFIG SET timeout 2", "", "BLPOP q 6"].map(|it| node.client(it));
    node.send(reader, "INFO\r\n");
    for _ in 0..7 {
        node.send(writer, "x");
        node.0.sent(reader, 1);
        node.wait_seconds(1);
    }
    assert_eq!(clients.map(|it| node.is_open(it)), [true; 3]);
    node.wait_seconds(3);
    assert_eq!(clients.map(|it| node.is_open(it)), [false; 3]);
}

#[test]
fn a_new_timeout_counts_earlier_idle_time() {
    let mut node = Node::new();
    let leaked = node.client("PING");
    node.wait_seconds(6);
    let operator = node.client("CONFIG SET timeout 5");
    node.wait_seconds(1);
    assert!(node.is_open(operator) && !node.is_open(leaked));
}

#[test]
fn maxclients_changes_within_the_limit_on_open_files() {
    let mut node = Node::new();
    node.0.env.context.shared[0].client_limits.clients_possible.set(500).unwrap();
    assert_eq!(node.run("CONFIG SET maxclients 500"), "+OK");
    assert!(node.run("CONFIG SET maxclients 501").ends_with("try with 500"));
    assert_eq!(node.run("CONFIG GET maxclients"), "*2 $10 maxclients $3 500");
    assert_eq!(node.0.env.context.shared[0].client_limits.clients_max.get(), 500);
}

#[test]
fn a_change_of_output_limits_keeps_the_other_classes() {
    let mut node = Node::new();
    for (value, reply) in [
        ("NORMAL 1mb 1k 5", "+OK"),
        ("replica 1 2 3", "+OK"),
        ("pubsub 1 1", "Wrong number of arguments"),
        ("pubsub 1 1 1 master 1 1 1", "Invalid client class"),
        ("pubsub 1 1 -1", "Error in hard, soft or soft_seconds"),
    ] {
        let actual = node.run(&format!("CONFIG SET client-output-buffer-limit '{value}'"));
        assert!(actual.contains(reply), "{value}: {actual}");
    }
    let all = node.run("CONFIG GET client-output-buffer-limit");
    assert!(
        all.ends_with(" normal 1048576 1000 5 slave 1 2 3 pubsub 33554432 8388608 60"),
        "{all}"
    );
}

#[test]
fn a_hard_limit_closes_only_the_clients_of_its_class() {
    for (class, expected) in [("normal", [false, true]), ("pubsub", [true, false])] {
        let mut node = Node::new();
        node.client(&format!("CONFIG SET client-output-buffer-limit '{class} 50kb 0 0'"));
        let clients = ["SETRANGE k 30000 x", "SUBSCRIBE c"].map(|it| node.client(it));
        for expected in [[true; 2], expected] {
            node.send(clients[0], "GET k\r\n");
            node.client(&format!("PUBLISH c {}", "x".repeat(30_000)));
            assert_eq!(clients.map(|it| node.is_open(it)), expected, "{class}");
        }
        assert!(node.run("INFO stats").contains("client_output_buffer_limit_disconnections:1 "));
    }
}

/// As in Redis 7 and 8. Valkey 9 spares only the strings that it sends without a copy.
#[test]
fn one_reply_above_the_hard_limit_closes_its_client() {
    let mut node = Node::new();
    node.client("CONFIG SET client-output-buffer-limit 'normal 100kb 0 0'");
    let client = node.client("SETRANGE k 200000 x");
    node.send(client, "GET k\r\n");
    assert!(!node.is_open(client));
}

#[test]
fn a_pop_beyond_the_hard_limit_loses_no_element() {
    let mut node = Node::new();
    node.client("CONFIG SET client-output-buffer-limit 'normal 20kb 0 0'");
    let worker = node.client("BLPOP q 0");
    node.client(&format!("RPUSH q {}", "x".repeat(30_000)));
    assert!(!node.is_open(worker));
    assert_eq!(node.run("LLEN q"), ":1");
}

#[test]
fn a_soft_limit_closes_a_client_that_stays_above_it() {
    let mut node = Node::new();
    node.client("CONFIG SET client-output-buffer-limit 'normal 0 20kb 3'");
    let [slow, catching_up] = [(); 2].map(|()| node.client("SETRANGE k 30000 x"));
    node.send(slow, "GET k\r\n");
    for is_open in [true, false] {
        node.send(catching_up, "GET k\r\n");
        node.wait_seconds(2);
        assert!(node.call(catching_up, "PING").ends_with("+PONG"));
        assert_eq!(node.is_open(slow), is_open);
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_subscriber_may_use_a_raised_limit() {
    let mut node = Node::new();
    let publisher = node.client("CONFIG SET client-output-buffer-limit 'pubsub 100mb 0 0'");
    let subscriber = node.client("SUBSCRIBE c");
    for is_open in [true, false] {
        (0..70).for_each(|_| {
            node.send(publisher, encode_command(&[b"PUBLISH", b"c", &vec![0; 1 << 20]]));
        });
        node.wait_seconds(15);
        assert_eq!(node.is_open(subscriber), is_open);
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_shared_limit_refuses_and_names_only_the_client_that_has_exhausted_it() {
    let long = "x".repeat(1020);
    for (command, prefix, count) in
        [("PSUBSCRIBE", "", 10_000), ("PSUBSCRIBE", &long, 2048), ("SSUBSCRIBE", "{a}", 250_000)]
    {
        let mut node = Node::new();
        let leaker = node.client("CLIENT SETNAME leaker");
        let step = if prefix.len() > 3 { 32 } else { 2000 };
        for start in (0..count).step_by(step) {
            let line = format!("{command} {}", numbered(prefix, start..start + step));
            assert!(node.call(leaker, &line).ends_with(&format!(":{}", start + step)), "{start}");
        }
        for name in ["a", "b"] {
            let line = format!("{command} {name}");
            assert!(node.call(leaker, &line).starts_with("-ERR too many subscriptions"));
            assert!(node.run(&line).ends_with(":1"));
            node.wait_seconds(1);
        }
        let actions = std::iter::from_fn(|| node.0.next_action());
        let warnings =
            actions.filter(|it| matches!(it, Action::Warn(text) if text.contains("name=leaker")));
        assert_eq!((warnings.count(), node.count(ClientLimit::Subscriptions)), (1, 2));
    }
}

#[test]
fn a_client_with_all_prefixes_leaves_some_for_others() {
    let mut node = Node::new();
    let track = |numbers| format!("CLIENT TRACKING ON BCAST {}", numbered("PREFIX ", numbers));
    let largest = node.client(&track(0..999));
    assert_eq!(node.run(&track(1000..1010)), "+OK");
    assert!(node.call(largest, &track(999..1000)).starts_with("-ERR too many prefixes"));
    assert_eq!(node.count(ClientLimit::TrackingPrefixes), 1);
}

#[test]
fn a_client_that_watches_too_much_leaves_memory_for_others_and_is_in_the_status_for_a_minute() {
    let mut node = Node::new();
    node.0.clients.connections.budget.bytes_max_override = Some(1 << 20);
    let (leaker, key) = (node.client("CLIENT SETNAME leaker"), "k".repeat(20_000));
    assert!((0..30).any(|it| node.call(leaker, &format!("WATCH {key}{it}")).starts_with("-OOM")));
    assert_eq!(node.run(&format!("MULTI\r\nSET {key} {key}")), "+OK +QUEUED");
    for count in [1, 0] {
        node.wait_seconds(31);
        let warnings = ClientLimitGauges::recent_warnings(&node.0.env.context.shared);
        assert_eq!(warnings.iter().filter(|it| it.contains("name=leaker")).count(), count);
    }
}

#[test]
fn each_memory_limit_of_a_script_names_the_setting_and_follows_it() {
    let write = "for i = 1, 20 do redis.call('rpush', KEYS[2], ('j'):rep(2^20)) end return 9";
    for script in [MOVE_JOBS, write, "return #('x'):rep(18 * 2^20) / 2^21"] {
        for target in ["{k}2", "other"] {
            let mut node = Node::new();
            node.client(
                "EVAL \"for i = 1, 9 do redis.call('rpush', 'k', i .. ('j'):rep(2^20)) end\" 1 k",
            );
            node.client("CONFIG SET script-memory-max 8mb");
            let line = format!("EVAL \"redis.call('rpush', KEYS[2], 1) {script}\" 2 k {target}");
            let error = node.run(&line);
            assert!(
                error.starts_with("-LIMIT") && error.contains("script-memory-max"),
                "{line}: {error}"
            );
            assert_eq!(node.run(&format!("LLEN {target}")), ":0", "{line}");
            node.client("CONFIG SET script-memory-max 32mb");
            assert_eq!(node.run(&line), ":9", "{line}");
        }
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_with_more_memory_reads_more_than_a_frame_from_another_node() {
    let mut cluster = Cluster::new();
    cluster.set_states(B, [State::Alive; 3]);
    cluster.create_slot(C, slot_of(b"other"));
    for node in [A, B, C] {
        assert_eq!(call_at(&mut cluster, node, "CONFIG SET script-memory-max 100mb"), "+OK");
    }
    let client = cluster.client(B);
    for number in 0..70 {
        cluster.send(client, &["RPUSH", "k", &format!("{number}{}", "j".repeat(1 << 20))]);
        assert_eq!(read(&mut cluster, client), format!(":{}", number + 1));
    }
    cluster
        .receive(client, &encode_command(&[b"EVAL", MOVE_JOBS.as_bytes(), b"2", b"k", b"other"]));
    (0..2000).for_each(|_| _ = cluster.run_round());
    (0..40).for_each(|_| cluster.wait(Duration::from_millis(50)));
    assert_eq!(read(&mut cluster, client), ":70");
    assert_eq!(call(&mut cluster, client, "LLEN other"), ":70");
}
