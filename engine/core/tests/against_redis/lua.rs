//! Where Luau differs from Lua 5.1, scripts still get the results of Redis.

use piccolo_schema::time::UnixMillis;

use crate::ours::Node;
use crate::redis::{Redis, words};

/// Joins the values that a script returns.
const SHOW: &str = "local function show(...)
    local texts = {}
    for n = 1, select('#', ...) do texts[n] = tostring((select(n, ...))) end
    return {ok = table.concat(texts, ' | ')}
end";

/// Calls commands in two slots before a case, and between the case and `show`.
const ACROSS_SLOTS: &str = "local plain = show \
    local function show(...) redis.call('incr', 'a') return plain(...) end \
    redis.call('incr', 'a') redis.call('incr', 'b')";

/// Checks each script of `lua.txt` twice: as it is, and padded to be too long for Luau's optimizer.
/// `prelude` runs before it.
fn check_all(prelude: &str, mut send: impl FnMut(&[Vec<u8>]) -> Vec<u8>) {
    let mut wrong = Vec::new();
    let text = include_str!("lua.txt");
    let cases = text.split("\n\n").skip(1).map(|case| case.split_once("\n=>").expect("a reply"));
    for (code, expected) in cases {
        for padding in [0, 9000] {
            let script =
                format!("{SHOW} {prelude} return show((function() {code} end)()){:padding$}", "");
            let reply = String::from_utf8(send(&words(["EVAL", &script, "0"]))).expect("text");
            if reply.strip_prefix('+').unwrap_or("error").trim() != expected.trim() {
                wrong.push(format!("{code}\n  {padding} spaces: {reply}  expected: {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn scripts_get_the_results_of_lua_5_1() {
    let mut node = Node::start(UnixMillis(1));
    check_all("", |words| node.send(words));
}

#[test]
fn scripts_across_slots_get_the_results_of_lua_5_1() {
    let mut node = Node::start(UnixMillis(1));
    check_all(ACROSS_SLOTS, |words| node.send(words));
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn functions_get_the_results_of_lua_5_1() {
    let mut node = Node::start(UnixMillis(1));
    check_all("", |eval| {
        let code = String::from_utf8_lossy(&eval[1]);
        let library =
            format!("#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {code} end)");
        let loaded = node.send(&words(["FUNCTION", "LOAD", "REPLACE", &library]));
        if loaded.starts_with(b"-") { loaded } else { node.send(&words(["FCALL", "f", "0"])) }
    });
}

#[test]
#[ignore = "needs redis-server"]
fn the_expected_results_are_those_of_redis() {
    let redis = Redis::start("lua");
    let mut connection = redis.connect();
    for prelude in ["", ACROSS_SLOTS] {
        check_all(prelude, |words| connection.send(words));
    }
}
