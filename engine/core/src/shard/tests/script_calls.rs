//! The calls of a script across slots: their results, and the work that they take.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;
use piccolo_store::collection::testing::{steps_of, use_small_pages};

use super::cluster::{A, B, C, Cluster, requests, slot};
use super::messaging::{call, read};
use crate::shard::Shard;
use crate::shard::clients::session::ListenerKind;
use crate::shard::protocol::encode_command;
use crate::shard::testing::leader;
use crate::shard::transport::ConnectionId;

/// How `k` gets its element `i`, and what a script then does for each `i`. `{k}2` is in the slot of
/// `k`, and the key `other` may be in another.
const WORKLOADS: [(&str, &str); 13] = [
    ("r('zadd',k,i,i)", "r('zrem',k,i) r('zadd',k,-i,-i) r('zrange',k,0,2) r('zcard',k)"),
    (
        "r('rpush',k,i)",
        "r('lpush',k,-i) r('lset',k,i*7,'x') r('lindex',k,7) r('rpoplpush',k,other)",
    ),
    ("r('hset',k,i,i)", "r('hincrby',k,1,1) r('hdel',k,i+1) r('hmget',k,1,i) r('hlen',k)"),
    (
        "r('hset',k,i,i) r('hexpire',k,900,'fields',1,i)",
        "r('hpersist',k,'fields',1,i) r('httl',k,'fields',2,1,i+1)",
    ),
    ("r('sadd',k,i)", "r('smove',k,other,i) r('sadd',k,-i) r('smismember',k,1,-1)"),
    (
        "r('xadd',k,i,'f',i) if i == 1 then r('xgroup','create',k,'g',0) end",
        "if i == 1 then r('xgroup','create',other,'g',0,'mkstream') end r('xadd',k,1e6+i,'f',i) \
         r('xreadgroup','group','g','c','count',1,'streams',k,other,'>','>') r('xack',k,'g',i)",
    ),
    (
        "r('append',k,string.rep('x',2000))",
        "r('setbit',k,i*99,i%2) r('getbit',k,99) r('append',k,i) r('setrange',k,5000+i,'ab'..i) \
         r('getrange',k,4999+i,5009+i) r('bitfield',k,'incrby','u13','#9',i) r('ttl',k) \
         r('expire',k,900+i)",
    ),
    ("r('rpush',k,i)", "r('rename',k,'{k}2') r('lpop','{k}2') r('exists',k) r('rename','{k}2',k)"),
    ("r('rpush',k,i)", "r('move',k,1) r('select',1) r('lpop',k) r('move',k,0) r('select',0)"),
    (
        "r('sadd',k,i)",
        "r('sadd','{k}2',i) r('del',other) r('sadd',other,i) r('sdiffstore','{k}3',other,k)",
    ),
    (
        "r('rpush',k,i) r('set','{k}w'..i,-i)",
        "r('lpop',k) r('incr','{k}w'..i+1) r('sort',k,'by','nosort','limit',0,3,'get','{k}w*')",
    ),
    (
        "r('hset',k,i,i) r('set','{k}w'..i,-i)",
        "r('hdel',k,i) r('lpush','{k}2',i) r('ltrim','{k}2',0,2) \
         r('sort','{k}2','by','{k}w*','store','{k}3') r('lpop','{k}3')",
    ),
    (
        "r('rpush',k,i) r('set','{k}w'..i,-i)",
        "r('lpop',k) r('sort',k,'by','nosort','limit',0,2,'get','{k}w*','store',other) \
         r('lpop',other)",
    ),
];

struct Node(Shard, ConnectionId);

impl Node {
    fn new() -> Self {
        let mut shard = leader(Now::default());
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        Self(shard, client)
    }

    fn call(&mut self, words: &[&str]) -> String {
        let Self(shard, client) = self;
        let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
        shard.received(*client, &encode_command(&words));
        let mut has_reply = |_| {
            shard.turn();
            !shard.output(*client).is_empty()
        };
        assert!((0..100_000).any(&mut has_reply), "no reply");
        let reply = shard.output(*client).to_vec();
        shard.sent(*client, reply.len());
        shard.turn();
        String::from_utf8_lossy(&reply).into()
    }

    /// Runs `body` for each `i` up to `count`, and returns the replies of all its calls.
    fn repeat(&mut self, count: usize, body: &str, other: &str) -> String {
        let script = format!(
            "local k, other, all = KEYS[1], KEYS[2], {{}} \
             local function r(...) all[#all + 1] = redis.call(...) end \
             for i = 1, {count} do {body} end return all"
        );
        self.call(&["EVAL", &script, "2", "k", other])
    }

    /// Like [`Self::repeat`], with one script for each `i`, in a MULTI that also writes `other`.
    /// Every 50th script turns out to need `other` after its writes.
    fn repeat_in_multi(&mut self, count: usize, body: &str, other: &str) -> String {
        let script = format!(
            "local k, other, i, all = KEYS[1], '{{k}}4', ARGV[1] + 0, {{}} \
             local function r(...) all[#all + 1] = redis.call(...) end \
             {body} if i % 50 == 0 then r('incr','{other}') end return all"
        );
        self.call(&["DEL", "{k}4"]);
        self.call(&["MULTI"]);
        self.call(&["SET", other, "1"]);
        for i in 1..=count {
            self.call(&["EVAL", &script, "1", "k", &i.to_string()]);
        }
        self.call(&["EXEC"])
    }

    fn refill(&mut self, size: usize, fill: &str) {
        self.call(&["DEL", "k", "{k}2", "{k}3", "{k}other", "other"]);
        for done in (0..size).step_by(500) {
            let body = format!("local i = i + {done} {fill}");
            let reply = self.repeat(500.min(size - done), &body, "k");
            assert!(reply.starts_with('*'), "{fill}: {reply}");
        }
    }

    fn digest(&self) -> impl PartialEq + use<> {
        let slots = &self.0.slots;
        let tables = &slots.local_slots[slots.slot_index(slot())].table;
        tables.digest(&self.0.env.context.hasher)
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_work_of_a_script_is_linear_in_its_calls_whatever_the_size_of_its_keys() {
    let mut node = Node::new();
    for (fill, body) in WORKLOADS {
        let [base, larger, longer] = [(1000, 20), (10_000, 20), (1000, 80)].map(|(size, count)| {
            node.refill(size, fill);
            let (reply, steps) = steps_of(|| node.repeat(count, body, "other"));
            assert!(reply.starts_with('*'), "{body}: {reply}");
            steps
        });
        assert!(larger < base * 5 / 4 && longer < base * 5, "{body}: {base}, {larger}, {longer}");
    }
}

#[test]
fn a_script_across_slots_gets_the_replies_that_it_gets_in_one_slot() {
    use_small_pages();
    let mut node = Node::new();
    for (fill, body) in WORKLOADS {
        let [across, within] = ["other", "{k}other"].map(|other| {
            node.refill(600, fill);
            node.repeat(40, body, other)
        });
        assert_eq!(across, within, "{body}");
    }
}

#[test]
fn many_scripts_in_a_multi_across_slots_get_the_replies_that_they_get_in_one_slot() {
    let mut node = Node::new();
    for (fill, body) in WORKLOADS {
        let [across, within] = ["other", "{k}other"].map(|other| {
            node.refill(450, fill);
            node.repeat_in_multi(60, body, other) + &node.repeat(1, "r('exists',k,'{k}3')", "k")
        });
        assert!(across.starts_with("*61"), "{body}: {across}");
        assert_eq!(across, within, "{body}");
    }
}

#[test]
fn the_work_of_a_multi_across_slots_is_linear_in_its_scripts() {
    let [few, many] = [100, 400].map(|count| {
        let mut node = Node::new();
        let (_, steps) = steps_of(|| node.repeat_in_multi(count, "r('incr',k)", "other"));
        assert_eq!(node.call(&["GET", "k"]), format!("$3\r\n{count}\r\n"));
        steps
    });
    assert!(many < few * 5, "{few}, {many}");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_work_of_a_script_is_linear_in_its_flushes() {
    let body = "r('flushdb') for j = 1, 1000 do r('incr','{k}'..j) end all = {all[#all]}";
    let mut node = Node::new();
    node.refill(1100, "r('set','{k}'..i,7)");
    let (reply, steps) = steps_of(|| node.repeat(4, body, "other"));
    assert_eq!(reply + &node.call(&["DBSIZE"]), "*1\r\n:1\r\n:1000\r\n");
    assert!(steps < 2 * 4000, "4000 writes took {steps} steps");
}

#[test]
fn the_slot_has_none_of_the_writes_of_a_script_that_is_rolled_back() {
    use_small_pages();
    let mut node = Node::new();
    for (fill, body) in WORKLOADS {
        node.refill(600, fill);
        let before = node.digest();
        let body = format!("{body} if i == 40 then r('set',k,string.rep('x',2^28)) end");
        let reply = node.repeat(40, &body, "other");
        assert!(reply.starts_with("-LIMIT") && node.digest() == before, "{body}: {reply}");
    }
}

#[test]
fn a_script_that_passes_on_the_limit_error_of_a_command_is_rolled_back() {
    let mut node = Node::new();
    let script = "local e = redis.pcall('info', 'stats') redis.call('set', KEYS[1], 1) return e";
    assert!(node.call(&["EVAL", script, "2", "k", "other"]).starts_with("-LIMIT"));
    assert_eq!(node.call(&["EXISTS", "k"]), ":0\r\n");
}

#[test]
fn a_script_finds_no_key_that_it_has_flushed() {
    let mut node = Node::new();
    node.refill(1, "r('mset',k,1,'{k}2',1,'{k}3',1)");
    let body = "r('incr',k) r('incr',k) r('flushdb') r('incr','{k}2') r('exists',k,'{k}3')";
    assert_eq!(node.repeat(1, body, "other"), "*5\r\n:2\r\n:3\r\n+OK\r\n:1\r\n:0\r\n");
}

#[test]
fn scanning_and_deleting_the_keys_of_one_slot_is_linear() {
    let mut node = Node::new();
    node.refill(2000, "r('set','{k}'..i,1)");
    let script = "local cursor, count = '0', 0 repeat local page = redis.call('scan', cursor) \
        for _, key in ipairs(page[2]) do count = count + redis.call('del', key) end \
        cursor = page[1] until cursor == '0' return count";
    let (reply, steps) = steps_of(|| node.call(&["EVAL", script, "2", "k", "other"]));
    assert!(reply == ":2000\r\n" && steps <= 4000, "{reply} in {steps} steps");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn listing_keys_applies_no_write_again() {
    for call in ["'keys','*'", "'dbsize'", "'randomkey'", "'scan',0"] {
        let body = format!("for j = 1, 50 do r('rpush',k,j) end r({call})");
        let mut node = Node::new();
        let (reply, steps) = steps_of(|| node.repeat(3, &body, "other"));
        let once = format!("for j = 1, 150 do r('rpush',k,j) end r({call})");
        node.call(&["DEL", "k"]);
        let (_, steps_max) = steps_of(|| node.repeat(1, &once, "other"));
        assert!(reply.starts_with('*') && steps <= steps_max, "{call}: {steps} > {steps_max}");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_lists_the_keys_that_exist_after_its_commit() {
    let list = "r('dbsize') r('keys','*') local cursor = '0' repeat \
        local page = redis.call('scan',cursor,'count',7,'type','string') cursor = page[1] \
        for _, key in ipairs(page[2]) do all[#all + 1] = key end until cursor == '0'";
    let writes = "for j = 1, 60, 4 do r('del','{k}'..j) r('incr','{k}'..j+1) r('set','{k}n'..j,1) \
        r('sadd','{k}s'..j,1) r('move','{k}'..j+2,1) end";
    for first in ["r('set',k,1) r('randomkey')", "r('flushdb')"] {
        let mut node = Node::new();
        node.refill(60, "r('set','{k}'..i,1)");
        let within = node.repeat(1, &format!("{first} {writes} all = {{}} {list}"), "other");
        assert!(within.starts_with('*'), "{within}");
        assert_eq!(within, node.repeat(1, list, "other"), "{first}");
    }
}

#[test]
fn a_script_draws_different_random_keys() {
    let mut node = Node::new();
    node.refill(500, "r('set',i,1)");
    let reply = node.repeat(5, "r('randomkey')", "other");
    let keys: Vec<_> = reply.lines().skip(2).step_by(2).collect();
    assert!(keys.iter().any(|key| *key != keys[0]), "{reply}");
}

#[test]
fn calls_whose_replies_are_ignored_keep_their_order_and_their_errors() {
    let mut node = Node::new();
    let mut run = |last: &str| {
        let script = format!(
            "for i = 1, 300 do redis.call('del', 'k') redis.call('set', 'k', i) end {last}"
        );
        node.call(&["EVAL", &script, "2", "k", "other"]) + &node.call(&["GET", "k"])
    };
    assert_eq!(run("return redis.call('incr', 'k')"), ":301\r\n$3\r\n301\r\n");
    assert_eq!(run("return redis.call('del', 'k')"), ":1\r\n$-1\r\n");
    for failure in ["error('x')", "redis.call('expire', 'k', 'x')", "redis.call('lpop', 'k')"] {
        let replies = run(&format!("redis.call('set', 'k', 7) {failure} redis.call('del', 'k')"));
        assert!(replies.starts_with('-') && replies.ends_with("$1\r\n7\r\n"), "{replies}");
    }
}

#[test]
fn locks_in_many_slots_last_as_long_as_the_coordinator_reaches_their_shard() {
    let keys = (0..1000).map(|it| (slot_of(it.to_string().as_bytes()), format!("{it} v")));
    let keys: BTreeMap<_, _> = keys.filter(|(of, _)| *of != slot()).collect();
    let (slots, pairs): (Vec<_>, Vec<_>) = keys.into_iter().take(130).unzip();
    for (is_cut_off, locked_count) in [(false, slots.len()), (true, 0)] {
        let mut cluster = Cluster::new();
        cluster.set_states(B, [State::Alive; 3]);
        for slot in &slots {
            cluster.create_slot(C, *slot);
        }
        cluster.run();
        let client = cluster.client(B);
        cluster.pause(requests(B, A));
        // After COPY nothing is guessed, and so a step may wait for over a second.
        let script = "redis.call('copy',ARGV[1],ARGV[3])\
            redis.call('mset',unpack(ARGV))return(redis.call('incr','k'))";
        call(&mut cluster, client, &format!("EVAL {script} 2 k a {}", pairs.join(" ")));
        if is_cut_off {
            cluster.pause(requests(B, C));
        }
        (0..70).for_each(|_| cluster.wait(Duration::from_millis(50)));
        let locked = cluster.shard(C).slots.local_slots.iter().filter(|it| it.has_locked_keys());
        assert_eq!(locked.count(), locked_count);
        cluster.unpause(requests(B, C));
        cluster.resume(requests(B, A));
        (0..40).for_each(|_| cluster.wait(Duration::from_millis(50)));
        assert_eq!(read(&mut cluster, client), ":1");
    }
}
