//! Tests of scripts: the script cache, and Piccolo's limits on scripts.

use std::time::Duration;

use crate::{Node, send};

/// The SHA-1 of `return 1`.
const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
/// Three writes to the key `a`, the second by a script that then exceeds its memory limit.
const ABORTED_IN_A: &str =
    "INCR a\nEVAL \"redis.call('incr', 'a') return ('x'):rep(2^29)\" 1 a\nINCR a\n";

#[test]
fn a_sha_is_cached_from_load_or_eval_until_script_flush() {
    let (mut node, queries) =
        (Node::new(None), format!("SCRIPT EXISTS {SHA}\nEVALSHA {SHA} 0\nPING\n"));
    for loading_lines in ["SCRIPT LOAD 'return 1'\nFLUSHALL\n", "EVAL 'return 1' 0\n"] {
        node.send(loading_lines);
        assert_eq!(node.send(&queries.to_uppercase()).0, "*1\n:1\n:1\n+PONG\n");
        node.send("SCRIPT FLUSH\n");
        assert_eq!(
            node.send(&queries).0,
            "*1\n:0\n-NOSCRIPT No matching script. Please use EVAL.\n+PONG\n"
        );
    }
}

#[test]
fn a_script_without_declared_keys_is_executed_once_though_it_catches_errors() {
    let replies =
        send("EVAL \"pcall(redis.call, 'incr', 'k') return redis.pcall('incr', 'k')\" 0\n");
    assert_eq!(replies.0, ":2\n");
}

#[test]
fn info_in_a_script_has_the_same_version_and_role_as_outside() {
    let mut node = Node::new(None);
    let outside = node.send("INFO server memory replication\n").0;
    for sections in ["", "ALL", "replication Server"] {
        let call = format!("EVAL \"return redis.call('info', unpack(ARGV))\" 0 {sections}\n");
        let inside = node.send(&call).0;
        assert!(inside.contains("\nredis_version:") && inside.contains("\nrole:"), "{inside}");
        for line in inside.lines().skip(1).filter(|it| !it.starts_with("used_memory:")) {
            assert!(
                outside.lines().any(|client_line| client_line == line),
                "{line} is not in {outside}"
            );
        }
    }
}

#[test]
fn a_script_that_requests_other_info_sections_is_refused_and_rolled_back() {
    let replies =
        send("EVAL \"redis.call('incr', 'k') redis.call('info', 'stats')\" 1 k\nEXISTS k\n");
    assert!(replies.0.starts_with("-LIMIT ") && replies.0.ends_with("\n:0\n"), "{replies:?}");
}

#[test]
fn a_full_node_lets_a_script_release_a_lock_and_take_none() {
    let mut node = Node::new(None);
    node.send("SET lock 1\nSET other 1\nCONFIG SET maxmemory 1\n");
    assert!(node.send("SCRIPT LOAD 'return 1'\n").0.contains(SHA));
    assert_eq!(node.send("EVAL \"return redis.call('del', KEYS[1])\" 1 lock\n").0, ":1\n");
    assert!(node.send("EVAL \"redis.call('set', KEYS[1], 1)\" 1 lock\n").0.starts_with("-OOM"));
}

#[test]
fn a_script_leaves_nothing_to_the_next() {
    let mut node = Node::new(None);
    for change in [
        "cjson.encode = nil",
        "rawset(_G, 'x', 1)",
        "getmetatable('').__index = {}",
        "setmetatable(_G, {})",
    ] {
        assert!(
            node.send(&format!("EVAL \"{change}\" 0\n")).0.contains("readonly table"),
            "{change}"
        );
    }
    node.send("EVAL 'cjson.encode_number_precision(1) ARGV[1] = 5' 0\n");
    assert_eq!(node.send("EVAL 'return cjson.encode({123, #ARGV})' 0\n").0, "$7\n[123,0]\n");
}

#[test]
fn a_script_with_a_utf8_bom_runs_and_utf16_is_reported() {
    assert_eq!(send("EVAL \"\\xef\\xbb\\xbf-- a\\r\\nreturn 1\\r\\n\" 0\n").0, ":1\n");
    assert!(send("EVAL \"\\xff\\xfer\\x00\" 0\n").0.contains("UTF-16"));
}

#[test]
fn a_pipeline_of_endless_scripts_lets_each_turn_end() {
    for keys in ["0", "1 k"] {
        let mut node = Node::with_script_time(Duration::from_millis(50));
        node.shard.received(
            node.client,
            format!("EVAL 'while 1 do end' {keys}\r\n").repeat(9).as_bytes(),
        );
        node.shard.turn();
        let first = String::from_utf8_lossy(node.shard.output(node.client)).lines().count();
        assert!((1..=2).contains(&first), "{first}");
        assert_eq!(node.send("").0.matches("ran longer than 50 ms").count(), 9);
    }
}

#[test]
fn the_time_limit_is_checked_before_each_slow_command() {
    // Without a clock, this allows ten time checks.
    let mut node = Node::with_script_time(Duration::from_millis(1));
    let mut run = |command| {
        node.send(&format!("EVAL \"for _ = 1, 11 do redis.call('{command}', 's') end\" 1 s\n")).0
    };
    assert!(run("sunion").contains("ran longer than 1 ms"));
    assert_eq!(run("scard"), "$-1\n");
}

#[test]
fn a_time_limit_of_zero_disables_even_compilation() {
    let mut node = Node::with_script_time(Duration::ZERO);
    assert_eq!(node.send("EVAL ( 0\nSCRIPT LOAD (\n").0.matches("turned off").count(), 2);
}

#[test]
fn neither_flushdb_nor_a_transaction_lets_scripts_write_more() {
    let write = "redis.call('setrange', KEYS[1], 5e7, 'x')";
    let flushing = format!("EVAL \"for i = 1, 4 do {write} redis.call('flushdb') end\" 1 k\n");
    let four = ["a", "b", "c", "d"].map(|key| format!("EVAL \"{write}\" 1 {key}\n")).concat();
    for (lines, refused) in [(flushing, 1), (format!("MULTI\n{four}EXEC\n"), 1), (four, 0)] {
        assert_eq!(send(&format!("SELECT 16\n{lines}")).0.matches("LIMIT").count(), refused);
    }
}

/// phpredis hides an `ERR`.
#[test]
fn limits_that_redis_lacks_have_another_code_than_err() {
    let fill = "for i = 1, 70 do redis.call('rpush', 'l', ('x'):rep(2^20)) end";
    for (script, code) in [
        ("return ('x'):rep(2^29)", "-LIMIT "),
        ("while true do end", "-LIMIT "),
        (&format!("{fill} redis.call('lrange', 'l', 0, -1)"), "-LIMIT the reply is longer"),
    ] {
        let replies = send(&format!("EVAL \"{script}\" 0\n")).0;
        assert!(replies.starts_with(code), "{script}: {replies}");
    }
}

#[test]
fn unpack_ends_where_that_of_redis_does() {
    let counts = [7999, 8000]
        .map(|count| format!("EVAL \"return select('#', unpack({{}}, 1, {count}))\" 0\n"));
    let replies = send(&counts.concat()).0;
    assert!(
        replies.starts_with(":7999\n-ERR user_script:1: too many results to unpack"),
        "{replies}"
    );
}

#[test]
fn the_memory_limit_counts_replies_but_not_garbage() {
    let mut node = Node::new(None);
    node.send("SETRANGE k 10000000 x\n");
    let mut run = |text: &str| node.send(&format!("EVAL \"{text}\" 1 k\n")).0;
    let reads = "local t = {} for i = 1, 20 do t[i % 4] = redis.call('getrange', 'k', i, -1) end";
    assert_eq!(run(reads), "$-1\n");
    let refusal = run(&format!("redis.call('mget'{})", ", 'k'".repeat(7)));
    assert!(refusal.contains("too many values at once: raise script-memory-max"), "{refusal}");
}

#[test]
fn the_shebang_flag_of_upstash_is_accepted() {
    assert_eq!(send("EVAL \"#!lua flags=allow-key-locking\\nreturn 1\" 0\n").0, ":1\n");
}

#[test]
fn a_script_with_a_random_first_key_writes_one_key() {
    let script = "local key = 'r' .. math.random() redis.call('set', key, 1) return key";
    let mut node = Node::new(None);
    let (key, _) = node.send(&format!("EVAL \"{script}\" 0\n"));
    assert_eq!(node.send("KEYS *\n").0, format!("*1\n{key}"));
}

#[test]
fn a_limiter_that_names_requests_by_time_limits_a_pipeline() {
    let limiter = "EVAL \"if redis.call('zcard', KEYS[1]) >= 10 then return 0 end \
        local t = redis.call('time') \
        redis.call('zadd', KEYS[1], t[1], t[1] .. '.' .. t[2]) return 1\" 1 limit\n";
    assert_eq!(send(&limiter.repeat(50)).0, ":1\n".repeat(10) + &":0\n".repeat(40));
}

#[test]
fn time_never_repeats_in_a_pipeline_a_transaction_or_a_script() {
    let script = "EVAL \"return {redis.call('time'), redis.call('time')}\"";
    let replies =
        send(&format!("TIME\nTIME\nMULTI\nTIME\nTIME\nEXEC\n{script} 0\n{script} 1 k\n")).0;
    let micros = replies.split("1700000000\n").skip(1).map(|rest| rest.lines().nth(1).unwrap());
    assert_eq!(micros.collect::<Vec<_>>(), ["0", "1", "2", "3", "4", "5", "6", "7"]);
}

#[test]
fn a_stream_id_is_not_older_than_the_time_that_its_script_has_read() {
    let mut node = Node::with(|config| {
        config.wall_clock = Some(|| Duration::from_micros(1_700_000_000_003_456));
    });
    let script =
        "EVAL \"return {redis.call('time')[2], redis.call('xadd', 's', '*', 1, 1)}\" 1 s\n";
    let replies = node.send(&script.repeat(2)).0;
    assert_eq!(replies, "*2\n$3\n999\n$15\n1700000000000-0\n*2\n$4\n3456\n$15\n1700000000003-0\n");
}

/// The value of `a`, initially 5, after a script that decrements it and then runs `rest`.
fn left_after(rest: &str) -> String {
    let mut node = Node::with_script_time(Duration::from_millis(5));
    let replies =
        node.send(&format!("SET a 5\nEVAL \"redis.call('decr', 'a') {rest}\" 1 a\nGET a\n")).0;
    replies.lines().last().expect("a reply").to_owned()
}

#[test]
fn a_script_that_fails_at_a_limit_has_changed_nothing() {
    for rest in [
        "while 1 do pcall(function() while 1 do end end) end",
        "return ('x'):rep(2^29)",
        "for n = 1, 4 do redis.pcall('setrange', '{a}' .. n, 5e7, 'x') end",
    ] {
        assert_eq!(left_after(rest), "5", "{rest}");
    }
}

#[test]
fn a_script_that_fails_otherwise_keeps_its_writes_as_in_redis() {
    for rest in [
        "error('bad')",
        "redis.call('lpush', 'a', 1)",
        "return redis.error_reply('LIMIT of my own')",
        "redis.pcall('incr', 'b')",
        "redis.pcall('incr', 'b') error('bad')",
    ] {
        assert_eq!(left_after(rest), "4", "{rest}");
    }
}

#[test]
fn an_aborted_script_discards_its_transaction() {
    for other in ["", "INCR b\n"] {
        let replies = send(&format!("MULTI\n{ABORTED_IN_A}{other}EXEC\nEXISTS a b\n")).0;
        assert!(
            replies.contains("\n-EXECABORT Transaction discarded because of: LIMIT"),
            "{replies}"
        );
        assert!(replies.ends_with("\n:0\n"), "{replies}");
    }
}

#[test]
fn an_undone_write_does_not_abort_a_watcher_of_the_key() {
    let aborted = "EVAL \"redis.call('incr', 'a') return ('x'):rep(2^29)\" 1 a\n";
    let replies = send(&format!("SET a 1\nWATCH a\n{aborted}MULTI\nINCR a\nEXEC\n")).0;
    assert!(replies.ends_with("*1\n:2\n"), "{replies}");
}
