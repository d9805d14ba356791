//! Key groups and `--single-slot-databases`, on two shards.

use std::sync::Arc;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Now;

use crate::shard::testing::{exchange, lookups, send_line};
use crate::shard::{Control, ListenerKind, Shard, ShardConfig, SharedCounters};

struct Node([Shard; 2]);

impl Node {
    fn new(locator: &str) -> Self {
        let shared: Arc<[SharedCounters]> = (0..2).map(|_| SharedCounters::default()).collect();
        shared[0].state.locator.set(Locator::decode(locator.as_bytes()).unwrap()).unwrap();
        let mut shards = [0, 1].map(|index| {
            let mut shard =
                Shard::new(&ShardConfig::new(index, NodeId(1), shared.clone()), Now::default());
            shard.control(Control::Enter { cluster: ClusterId(7), create: true });
            shard
        });
        exchange(&mut shards);
        Self(shards)
    }

    /// The replies to a pipeline of commands, which `;` separates.
    fn call_at(&mut self, at: usize, port: ListenerKind, lines: &str) -> String {
        let client = self.0[at].accept_client(([127, 0, 0, 1], 2).into(), port);
        let mut replies =
            send_line(&mut self.0[at], client, &(lines.replace(';', "\r\n") + "\r\nPING"));
        for _ in 0..10_000 {
            if let Some(replies) = replies.strip_suffix("+PONG\r\n") {
                return replies.trim_end().replace("\r\n", " ");
            }
            exchange(&mut self.0);
            replies += &send_line(&mut self.0[at], client, "");
        }
        panic!("{lines}: only {replies}");
    }

    fn call(&mut self, lines: &str) -> String {
        self.call_at(0, ListenerKind::Client, lines)
    }

    fn transactions_across_slots(&self) -> u64 {
        self.0[0].env.context.shared.iter().map(|it| it.transactions.committed.get()).sum()
    }
}

/// Each way to locate a key writes or reads what another way reads or writes.
const STEPS: [&str; 26] = [
    "MSET q:a:1 1 q:a:2 2 q:b:1 3 x 4",
    "GET q:a:1;GET q:b:1;MGET x q:a:2 q:b:1",
    "RENAME q:a:1 q:c:1;GET q:c:1",
    "COPY q:c:1 q:d:1 DB 1;MOVE q:c:1 1",
    "SELECT 1;GET q:d:1;GET q:c:1;SELECT 2;SET q:a:1 z;SELECT 0;GET q:a:2",
    "SELECT 2;GET q:a:1",
    "MSETNX q:e:1 5 q:b:1 6;MSETNX q:e:1 5 q:f:1 6;GET q:f:1",
    "SADD q:a:s 1 2;SADD q:b:s 2 3",
    "SINTERSTORE q:c:s q:a:s q:b:s;SMEMBERS q:c:s",
    "SORT q:a:s GET q:a:*;SORT q:a:s GET q:b:* STORE q:d:l;LRANGE q:d:l 0 -1",
    "MULTI;SORT q:a:s GET {q:a:s}*;EXEC",
    "RPUSH q:a:l 1 2 3 4",
    "BLMOVE q:a:l q:b:l LEFT LEFT 0;BLMOVE q:a:l q:a:m LEFT LEFT 0;LLEN q:a:m",
    "BLPOP q:none:l q:b:l 0;LMPOP 2 q:none:l q:a:l LEFT",
    "WATCH q:a:2;INCR q:a:2;MULTI;INCR x;EXEC",
    "WATCH q:a:2;MULTI;INCR q:b:1;MGET q:a:2 x;EXEC",
    "XADD q:a:x 1-1 f v;XADD q:b:x 1-1 f w",
    "XREAD STREAMS q:a:x q:b:x 0 0",
    "EVAL \"return(redis.call('incr','q:a:2'))\" 0",
    "EVAL \"return(redis.call('mget','q:a:2','q:b:1'))\" 1 q:a:1",
    "EVAL \"redis.call('select',1)return(redis.call('mget','q:c:1','q:d:1'))\" 0",
    "BITOP OR q:g:1 q:a:2 q:b:1;GET q:g:1",
    "DBSIZE;KEYS q:g*;EVAL \"return(redis.call('dbsize'))\" 0",
    "DEL q:a:2 q:b:1 x;EXISTS q:a:2 q:g:1",
    "FLUSHDB;DBSIZE;SELECT 1;DBSIZE",
    "FLUSHALL;SELECT 1;DBSIZE;SELECT 2;DBSIZE",
];

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn replies_do_not_depend_on_the_locator() {
    for at in 0..2 {
        let mut nodes = ["none none", "{q:*}: none", "{q:*}: 0,1"].map(Node::new);
        for step in STEPS {
            let [plain, grouped, single] =
                nodes.each_mut().map(|it| it.call_at(at, ListenerKind::Client, step));
            assert!(!plain.starts_with('-') && !plain.contains(" -"), "{step}: {plain}");
            assert_eq!([&grouped, &single], [&plain; 2], "{step}");
        }
        assert_eq!(nodes[2].transactions_across_slots(), 0);
    }
}

#[test]
fn a_script_on_undeclared_keys_of_its_group_stays_in_its_slot() {
    let script = "EVAL \"return(redis.call('incr','q:a:'..redis.call('incr',KEYS[1])))\" 1 q:a:id";
    for (locator, transactions) in [("none none", 1), ("{q:*}: none", 0)] {
        let mut node = Node::new(locator);
        assert_eq!(node.call(script), ":1");
        assert_eq!(node.transactions_across_slots(), transactions);
    }
}

#[test]
fn a_key_cannot_move_between_a_single_slot_database_and_a_spread_one() {
    let mut node = Node::new("none 0");
    node.call("SET k 0;SELECT 1;SET a 1");
    for lines in
        ["MOVE k 1", "SELECT 1;COPY a b DB 0", "SELECT 1;EVAL \"redis.call('select',0)\" 2 a b"]
    {
        assert!(node.call(lines).contains("--single-slot-databases"), "{lines}");
    }
}

#[test]
fn the_cluster_port_follows_the_hash_slots_of_redis_cluster() {
    let mut nodes = ["none none", "{q:*}: none", "none 0,1"].map(Node::new);
    for step in [
        "SET q:a:1 v;GET q:a:1;CLUSTER KEYSLOT q:a:1",
        "MGET q:a:1 q:a:2",
        "EVAL return(1) 2 q:a:1 q:a:2",
        "MULTI;GET q:a:1;GET q:a:2;EXEC",
        "MULTI;GET q:a:1;EVAL return(1) 1 q:a:1;EXEC",
        "RENAME q:a:1 {q:a:1}x;RENAME {q:a:1}x q:a:1",
        "MULTI;GET q:a:1;GET {q:a:1}x;EXEC",
        "EVAL \"return(redis.call('get','{q:a:1}x'))\" 1 q:a:1",
        "DBSIZE;KEYS *;RANDOMKEY;SELECT 1;DBSIZE",
    ] {
        for at in 0..2 {
            let [plain, grouped, single] =
                nodes.each_mut().map(|it| it.call_at(at, ListenerKind::Cluster, step));
            assert_eq!([&grouped, &single], [&plain; 2], "{step}");
        }
    }
}

/// Cluster clients combine any keys of one hash slot, such as `q:a:1` and this one.
fn colliding_key() -> String {
    let mut keys = (0..u32::MAX).map(|number| number.to_string());
    keys.find(|key| slot_of(key.as_bytes()) == slot_of(b"q:a:1")).unwrap()
}

fn call_with_colliding_key(node: &mut Node, lines: &str) -> String {
    node.call_at(0, ListenerKind::Cluster, &lines.replace('#', &colliding_key()))
}

#[test]
fn sources_in_one_hash_slot_count_once_on_both_ports() {
    for port in [ListenerKind::Cluster, ListenerKind::Client] {
        let mut node = Node::new("{q:*}: none");
        assert_eq!(node.call_at(0, port, &format!("SUNION q:a:1 {}", colliding_key())), "*0");
        // The commit follows the reply.
        (0..4).for_each(|_| exchange(&mut node.0));
        assert_eq!(node.0.iter().map(lookups).sum::<u64>(), 2, "{port:?}");
    }
}

#[test]
fn keys_of_one_hash_slot_are_atomic_on_the_cluster_port() {
    let mut nodes = ["none none", "{q:*}: none"].map(Node::new);
    for (count, step) in (1..).zip([
        "MSET q:a:1 1 # 2",
        "MGET q:a:1 #",
        "MULTI;INCR #;INCR q:a:1;EXEC",
        "MULTI;INCR #;MGET # q:a:1;EXEC",
        "WATCH #;MULTI;INCR q:a:1;EXEC",
        "RENAME # q:a:1",
        "DEL # q:a:1",
        "RPUSH # 1 2;BLPOP q:a:1 # 0;BLMOVE # q:a:1 LEFT LEFT 0",
    ]) {
        let [plain, grouped] = nodes.each_mut().map(|it| call_with_colliding_key(it, step));
        assert_eq!(grouped, plain, "{step}");
        assert_eq!(nodes.each_ref().map(Node::transactions_across_slots), [0, count], "{step}");
    }
    for step in [
        "MULTI;MSET q:a:1 1 # 2;GET x;EXEC",
        "WATCH #;MULTI;EVAL return(1) 1 q:a:1;EXEC",
        "MULTI;DEL q:a:1 #;FLUSHDB;EXEC",
        "EVAL return(1) 2 q:a:1 #",
    ] {
        assert!(call_with_colliding_key(&mut nodes[1], step).contains("-CROSSSLOT "), "{step}");
    }
}

#[test]
fn a_move_within_a_hash_slot_blocks_on_the_cluster_port() {
    let mut node = Node::new("{q:*}: none");
    let line = format!("BLMOVE q:a:1 {} LEFT LEFT 0", colliding_key());
    let client = node.0[0].accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    let mut reply = send_line(&mut node.0[0], client, &line);
    (0..10).for_each(|_| exchange(&mut node.0));
    node.call("RPUSH q:a:1 x");
    (0..10).for_each(|_| exchange(&mut node.0));
    reply += &send_line(&mut node.0[0], client, "");
    assert_eq!(reply, "$1\r\nx\r\n");
}

#[test]
fn a_listed_database_obeys_the_eviction_policy() {
    let mut node = Node::new("none 0");
    node.call("CONFIG SET maxmemory 2000000 maxmemory-policy allkeys-lru");
    for key in 0..600 {
        assert_eq!(node.call(&format!("SET {key} {key:010000}")), "+OK");
    }
    let kept: usize = node.call("DBSIZE")[1..].parse().unwrap();
    assert!((100..220).contains(&kept), "{kept}");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_in_a_listed_database_flushes_all_databases() {
    let mut node = Node::new("none 0");
    let library = "#!lua name=l\\nredis.register_function('f',function()redis.call('FLUSHALL')end)";
    assert_eq!(node.call(&format!("FUNCTION LOAD \"{library}\"")), "$1 l");
    for (at, flush) in [
        (0, "EVAL \"redis.call('flushall')\" 1 k"),
        (1, "EVAL \"redis.call('flushall')\" 1 k"),
        (0, "MULTI;EVAL redis.call(ARGV[1]) 0 FlushAll;EXEC"),
        (1, "FCALL f 0"),
    ] {
        node.call("SET k 1;SELECT 1;SET a 1");
        let lines = format!("{flush};INCR k;SELECT 1;GET a");
        let replies = node.call_at(at, ListenerKind::Client, &lines);
        assert!(replies.ends_with("$-1 :1 +OK $-1"), "{flush}: {replies}");
    }
}
