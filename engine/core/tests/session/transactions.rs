//! Transactions across slots on one shard. The keys `a`, `b` and `c` are in three slots.

use std::time::Duration;

use crate::Node;

/// Guards against a transaction that never ends.
const ROUNDS_MAX: usize = 1000;

impl Node {
    /// Sends `lines`, and returns their replies however many turns they take.
    fn run(&mut self, lines: &str) -> String {
        let mut replies = self.send(&format!("{lines}\nECHO end\n")).0;
        for _ in 0..ROUNDS_MAX {
            if let Some(replies) = replies.strip_suffix("$3\nend\n") {
                return replies.trim_end().replace('\n', " ");
            }
            replies += &self.send("").0;
        }
        panic!("{lines}: only {replies}");
    }
}

#[test]
fn a_move_across_slots_waits_for_an_element_and_wakes_the_waiter_of_its_destination() {
    for command in ["BLMOVE a b RIGHT LEFT 0", "BRPOPLPUSH a b 0"] {
        let mut node = Node::new(None);
        let [mover, consumer] = [(); 2].map(|()| node.connect());
        assert_eq!(node.call(mover, &format!("{command}\nPING")), "");
        assert_eq!(node.call(consumer, "BLPOP b 0"), "");
        assert_eq!(node.run("RPUSH a x y"), ":2");
        assert_eq!([mover, consumer].map(|it| node.call(it, "")), ["$1 y +PONG", "*2 $1 b $1 y"]);
        assert_eq!(node.run("LRANGE a 0 -1\nEXISTS b"), "*1 $1 x :0");
    }
}

#[test]
fn a_move_across_slots_ends_at_its_timeout_as_in_one_slot() {
    let replies = ["{a}b", "b"].map(|to| {
        let mut node = Node::new(None);
        assert_eq!(node.call(node.client, &format!("BLMOVE a {to} LEFT LEFT 0.3")), "");
        node.wait(299);
        assert_eq!(node.call(node.client, ""), "");
        node.wait(1);
        node.run(&format!("RPUSH a x\nLLEN a\nLLEN {to}"))
    });
    assert_eq!(replies, ["*-1 :1 :1 :0"; 2]);
}

#[test]
fn moves_across_slots_are_served_in_order() {
    for pushes in [&["RPUSH a x y"][..], &["RPUSH a x", "RPUSH a y"]] {
        let mut node = Node::new(None);
        let movers = ["b", "c", "b"].map(|to| {
            let mover = node.connect();
            node.wait(1);
            assert_eq!(node.call(mover, &format!("BLMOVE a {to} LEFT LEFT 0")), "");
            mover
        });
        for push in pushes {
            node.run(push);
        }
        assert_eq!(movers.map(|it| node.call(it, "")), ["$1 x", "$1 y", ""]);
        assert_eq!(node.run("LLEN a\nLRANGE b 0 -1\nLRANGE c 0 -1"), ":0 *1 $1 x *1 $1 y");
    }
}

#[test]
fn a_move_across_slots_takes_nothing_for_a_client_that_has_gone() {
    let mut node = Node::new(None);
    let [gone, next] = [(); 2].map(|()| node.connect());
    node.call(gone, "BLMOVE a b LEFT LEFT 0");
    node.wait(1);
    node.call(next, "BLMOVE a c LEFT LEFT 0");
    node.shard.closed(gone);
    node.run("RPUSH a x y");
    assert_eq!(node.call(next, ""), "$1 x");
    assert_eq!(node.run("LLEN a\nLLEN b\nLLEN c"), ":1 :0 :1");
}

#[test]
fn a_client_that_goes_during_its_move_loses_no_element() {
    for turns in 0..8 {
        let mut node = Node::new(None);
        let mover = node.connect();
        node.call(mover, "BLMOVE a b LEFT LEFT 0");
        node.shard.received(node.client, b"RPUSH a x\r\n");
        (0..turns).for_each(|_| node.shard.turn());
        node.shard.closed(mover);
        assert_eq!(node.call(node.client, ""), ":1");
        let lengths = node.run("RPUSH a y\nRPUSH b y");
        assert!([":2 :1", ":1 :2"].contains(&&lengths[..]), "{turns}: {lengths}");
    }
}

#[test]
fn a_waiting_move_to_a_key_of_another_type_fails_and_leaves_the_element() {
    let mut node = Node::new(None);
    let mover = node.connect();
    node.call(mover, "BLMOVE a b LEFT LEFT 0");
    node.run("SET b text\nRPUSH a x");
    assert!(node.call(mover, "").starts_with("-WRONGTYPE"));
    assert_eq!(node.run("LLEN a"), ":1");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_clears_the_keys_that_it_finds() {
    let by_keys = "local n = 0 for _, key in ipairs(redis.call('keys', 'old:*')) do \
        n = n + redis.call('del', key) end return n";
    let by_scan = "local at, n = '0', 0 repeat \
        local page = redis.call('scan', at, 'match', 'old:*', 'count', 100) \
        at, n = page[1], n + redis.call('del', '', unpack(page[2])) until at == '0' return n";
    let pairs: Vec<_> = (0..500).map(|number| format!("old:{number} 1")).collect();
    for script in [by_keys, by_scan] {
        let mut node = Node::new(None);
        node.run(&format!("MSET kept 1 {}", pairs.join(" ")));
        assert_eq!(node.run(&format!("EVAL \"{script}\" 0\nKEYS *")), ":500 *1 $4 kept");
    }
}

#[test]
fn a_script_that_leaves_its_slot_inside_pcall_writes_once() {
    for leaving in [
        "redis.pcall('incr', 'b')",
        "pcall(redis.call, 'incr', 'b')",
        "pcall(function() redis.call('incr', 'b') end)",
    ] {
        for keys in ["0", "1 a"] {
            let mut node = Node::new(None);
            let script =
                format!("redis.call('incr', 'a') {leaving} return redis.call('incr', 'a')");
            // The second run finds the script cached, and so starts on the fast path.
            let eval = format!("EVAL \"{script}\" {keys}\n");
            assert_eq!(node.run(&format!("{eval}MGET a b")), ":2 *2 $1 2 $1 1", "{eval}");
            assert_eq!(node.run(&format!("{eval}MGET a b")), ":4 *2 $1 4 $1 2", "{eval}");
            let replies = node.run(&format!("MULTI\nINCR a\n{eval}EXEC\nMGET a b"));
            assert!(replies.ends_with("*2 :5 :7 *2 $1 7 $1 3"), "{eval}: {replies}");
        }
    }
}

#[test]
fn a_pipeline_keeps_its_order_around_a_script_that_leaves_its_slot() {
    let mut node = Node::new(None);
    let script = "redis.call('append', 'a', 's') redis.call('append', 'b', 's')";
    let round = |keys| {
        format!("APPEND a 1\nAPPEND b 1\nEVAL \"{script}\" {keys}\nAPPEND b 2\nAPPEND a 2\n")
    };
    let replies = node.run(&(["1 a", "1 a", "0", "2 a b"].map(round).concat() + "MGET a b"));
    assert!(replies.starts_with(":1 :1 $-1 :3 :3 :4 :4 $-1 :6 :6 "), "{replies}");
    assert!(replies.ends_with("*2 $12 1s21s21s21s2 $12 1s21s21s21s2"), "{replies}");
}

#[test]
fn a_script_that_leaves_its_slot_publishes_once_and_in_order() {
    let mut node = Node::new(None);
    let subscriber = node.connect();
    node.call(subscriber, "SUBSCRIBE c");
    let eval = "EVAL \"redis.call('publish', 'c', 2) redis.call('incr', 'a') \
        redis.call('incr', 'b') redis.call('publish', 'c', 3)\" 1 a";
    for lines in [
        format!("PUBLISH c 1\n{eval}\nPUBLISH c 4"),
        format!("PUBLISH c 1\nMULTI\n{eval}\nINCR c\nPUBLISH c 4\nEXEC"),
        format!("MULTI\nPUBLISH c 1\n{eval}\nPUBLISH c 4\nEXEC"),
    ] {
        node.run(&lines);
        let payloads = node.call(subscriber, "").replace("*3 $7 message $1 c $1 ", "");
        assert_eq!(payloads, "1 2 3 4", "{lines}");
    }
}

#[test]
fn select_inside_multi_applies_to_later_commands_and_lasts() {
    let mut node = Node::new(None);
    let replies =
        node.run("MULTI\nSET a 0\nSELECT 1\nSET b 1\nRENAME b a\nSELECT 16\nSET a 16\nEXEC");
    assert!(replies.ends_with("*6 +OK +OK +OK +OK +OK +OK"), "{replies}");
    let replies = node.run("GET a\nSELECT 1\nMGET a b\nSELECT 0\nGET a");
    assert_eq!(replies, "$2 16 +OK *2 $1 1 $-1 +OK $1 0");
}

#[test]
fn select_inside_a_multi_that_watch_aborts_has_no_effect() {
    let mut node = Node::new(None);
    let replies =
        node.run("WATCH a\nSET a 0\nMULTI\nSELECT 1\nSET b 1\nEXEC\nGET a\nSELECT 1\nGET b");
    assert!(replies.ends_with("*-1 $1 0 +OK $-1"), "{replies}");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_that_exceeds_a_limit_names_it_and_changes_nothing() {
    for (rest, limit) in [
        ("while true do end", "-LIMIT Script aborted: it ran longer than"),
        ("return ('x'):rep(2^29)", "-LIMIT Script aborted: it needs more than 64 MiB"),
        (
            "local v = ('x'):rep(2^23) for i = 1, 9 do redis.pcall('set', '{a}' .. i, v) end",
            "-LIMIT a script across slots may write at most script-memory-max",
        ),
        ("pcall(coroutine.wrap(redis.call), 'get', 'a')", "cannot call a command from a coroutine"),
        ("('a'):gsub('a', function() redis.call('get', 'a') end)", "cannot call a command from"),
    ] {
        let mut node = Node::with_script_time(Duration::from_millis(50));
        let script = format!("redis.call('incr', 'a') redis.call('incr', 'b'); {rest}");
        let replies = node.run(&format!("EVAL \"{script}\" 0"));
        assert!(replies.starts_with('-') && replies.contains(limit), "{rest}: {replies}");
        assert_eq!(node.run("DBSIZE\nINCR a\nINCR b"), ":0 :1 :1", "{rest}");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_that_holds_locks_for_a_minute_is_aborted_and_changes_nothing() {
    let mut node = Node::with_script_time(Duration::from_hours(1));
    let eval =
        "EVAL \"redis.call('incr', 'a') while true do redis.call('get', 'b') end\" 2 a b\r\n";
    node.shard.received(node.client, eval.as_bytes());
    for _ in 0..125 {
        node.shard.turn();
        node.wait(500);
    }
    let replies = node.run("INCR a");
    assert!(replies.starts_with("-LIMIT") && replies.contains("at most 60 s"), "{replies}");
    assert!(replies.ends_with(" :1"), "{replies}");
}

/// The slot of `c` is prepared beside that of `b`, and decides beside that of `a`.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_multi_may_write_more_to_a_slot_than_fits_in_a_value() {
    for other in ["a", "b"] {
        let mut node = Node::new(None);
        node.run("SETRANGE c 34000000 x");
        let lines = format!("MULTI\nCOPY c {{c}}1\nCOPY c {{c}}2\nMSETNX {other} 1 e 1\nEXEC");
        let replies = node.run(&lines);
        assert!(replies.ends_with("*3 :1 :1 :1"), "{replies}");
        assert_eq!(node.run("GETRANGE {c}2 34000000 -1\nDBSIZE"), "$1 x :5");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_multi_may_copy_a_collection_that_is_longer_than_a_change() {
    let mut node = Node::new(None);
    let push = "EVAL \"return redis.call('rpush', KEYS[1], ('x'):rep(2^24))\" 1 c";
    (1..=6).for_each(|length| assert_eq!(node.run(push), format!(":{length}")));
    let replies = node.run("MULTI\nCOPY c {c}1\nMSETNX a 1 b 1\nEXEC\nLLEN {c}1");
    assert!(replies.ends_with("*2 :1 :1 :6"), "{replies}");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn only_a_script_is_limited_to_128_mib_of_uncommitted_writes_by_a_small_memory_limit() {
    let mut node = Node::new(None);
    assert_eq!(node.run("CONFIG SET maxmemory 100000000"), "+OK");
    let script = "for _, key in ipairs(KEYS) do redis.call('setrange', key, 45e6, 'x') end";
    let replies = node.run(&format!("EVAL \"{script}\" 3 a b c\nDBSIZE"));
    assert!(replies.contains("uncommitted writes") && replies.ends_with(" :0"), "{replies}");
    node.wait(100);
    let writes = ["a", "b", "c"].map(|key| format!("SETRANGE {key} 45000000 x")).join("\n");
    let replies = node.run(&format!("MULTI\nMSETNX d 1 e 1\n{writes}\nEXEC\nDBSIZE"));
    assert!(replies.ends_with(":45000001 :5"), "{replies}");
}

#[test]
fn a_script_across_slots_on_a_full_node_gets_oom_unless_it_has_already_written() {
    let mut node = Node::new(None);
    node.run("SETRANGE c 2000000 x\nCONFIG SET maxmemory 1000000");
    let eval = |first| format!("EVAL \"redis.call('{first}', 'd') redis.call('incr', 'b')\" 2 d b");
    let replies = node.run(&format!("{}\nEXISTS b", eval("get")));
    assert!(replies.contains("OOM") && replies.ends_with(" :0"), "{replies}");
    assert_eq!(node.run(&format!("{}\nEXISTS b", eval("del"))), "$-1 :1");
}
