//! Functions, where Piccolo has rules or limits of its own.

use piccolo_core::shard::ListenerKind;

use crate::Node;

/// Loads the library `name`, with one function of the same name.
fn load(name: &str, body: &str) -> String {
    let code = format!("redis.register_function('{name}', function(keys, args) {body} end)");
    format!("FUNCTION LOAD REPLACE \"#!lua name={name}\\n{code}\"")
}

/// Loads the function `f`, after a line of other code.
fn load_after(top_level: &str, body: &str) -> String {
    load("f", body).replacen("\\n", &format!("\\n{top_level}\\n"), 1)
}

fn node_with(body: &str) -> Node {
    let mut node = Node::new(None);
    assert_eq!(node.call(node.client, &load("f", body)), "$1 f");
    node
}

#[track_caller]
fn assert_reply(node: &mut Node, lines: &str, part: &str) {
    let reply = node.call(node.client, lines);
    assert!(reply.contains(part), "{reply}");
}

#[test]
fn a_cluster_client_can_repeat_a_change_at_every_node() {
    let mut node = Node::new(None);
    node.client = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    let [one, other] = ["return 1", "return 2"].map(|it| load("f", it).replace("REPLACE ", ""));
    assert_reply(&mut node, &format!("{one}\n{one}\n{other}"), "$1 f $1 f -ERR Library 'f' al");
    let deletes = "FUNCTION DELETE f\nFUNCTION DELETE f\nFUNCTION DELETE g";
    assert_reply(&mut node, deletes, "+OK +OK -ERR Library not found");
}

#[test]
fn a_queued_call_runs_the_code_of_the_time_of_exec() {
    let mut node = node_with("return 1");
    node.call(node.client, "MULTI\nFCALL f 0\nFCALL f 1 a\nFCALL g 2 a b\nFCALL h 0");
    let other = node.connect();
    node.call(other, &[load("f", "return 2"), load("g", "return 3")].join("\n"));
    assert_reply(&mut node, "EXEC", "*4 :2 :2 :3 -ERR Function not found");
}

#[test]
fn the_changes_of_a_transaction_apply_in_order_at_exec() {
    let mut node = node_with("return 1");
    let (other, [g, invalid]) = (node.connect(), ["return 2", "("].map(|body| load("g", body)));
    let deletes = "FUNCTION DELETE f\nFUNCTION DELETE f";
    node.call(node.client, &format!("MULTI\n{invalid}\n{g}\n{deletes}\nPING\nFUNCTION LIST"));
    assert_eq!(node.call(other, "FCALL f 0\nFCALL g 0"), ":1 -ERR Function not found");
    let replies = "$1 g +OK -ERR Library not found +PONG *1 *6 $12 library_name $1 g";
    assert_reply(&mut node, "EXEC", replies);
    assert_eq!(node.call(other, "FCALL f 0\nFCALL g 0"), "-ERR Function not found :2");
    assert_reply(&mut node, &format!("MULTI\nFUNCTION FLUSH\n{g}\nEXEC\nFCALL g 0"), "+OK $1 g :2");
}

#[test]
fn a_transaction_starts_again_if_another_change_comes_first() {
    let mut node = node_with("return 1");
    let (other, add) = (node.connect(), load("g", "").replace("REPLACE ", ""));
    node.call(node.client, &format!("MULTI\n{add}{}", "\nPING".repeat(20)));
    node.shard.received(node.client, b"EXEC\r\n");
    (0..8).for_each(|_| node.shard.turn());
    assert_eq!(node.call(other, &add), "$1 g");
    assert_reply(&mut node, "", "*21 -ERR Library 'g' already exists +PONG");
}

#[test]
fn a_transaction_with_both_libraries_and_keys_changes_nothing() {
    let mut node = node_with("return 1");
    for start in ["MULTI\nSET a 1", "MULTI\nFCALL f 0", "MULTI\nPUBLISH c m", "WATCH a\nMULTI"] {
        let lines = format!("{start}\nFUNCTION FLUSH\nEXEC\nFCALL f 0\nDBSIZE");
        assert_reply(&mut node, &lines, "Send the FUNCTION commands separately. :1 :0");
    }
}

#[test]
fn a_function_has_the_permissions_of_its_caller() {
    let mut node = node_with("return redis.call('incr', args[1])");
    node.call(node.client, "ACL SETUSER u on nopass +@all ~a ~b\nAUTH u any");
    for keys in ["0", "1 a", "2 a b"] {
        for call in [format!("FCALL f {keys} KEY"), format!("MULTI\nFCALL f {keys} KEY\nEXEC")] {
            assert_reply(&mut node, &call.replace("KEY", "{a}x"), "ACL failure in script");
            node.call(node.client, &call.replace("KEY", "a"));
        }
    }
    assert_reply(&mut node, "GET a\nFCALL f 1 c a", "$1 6 -NOPERM");
    assert_reply(&mut node, "FCALL f \"1 127.0.0.1:1 x\" a c", "Bad number of keys");
}

#[test]
fn an_aborted_function_is_rolled_back() {
    let mut node = node_with("redis.call('set', 'a', 1) while true do end");
    for call in ["FCALL f 1 a", "FCALL f 2 a b"] {
        assert_reply(&mut node, call, "-LIMIT Script aborted");
        assert_reply(&mut node, "EXISTS a", ":0");
    }
}

#[test]
fn the_keys_that_a_function_reads_are_tracked() {
    let mut node = node_with("return redis.call('get', 'a')");
    node.call(node.client, "HELLO 3\nCLIENT TRACKING ON\nFCALL f 1 b");
    assert_reply(&mut node, "SET a 1", "invalidate *1 $1 a");
}

#[test]
fn a_function_does_not_see_the_input_of_an_earlier_script() {
    let lines = "FCALL f 0\nEVAL \"return 1\" 0 secret\nFCALL f 0";
    assert_reply(&mut node_with("return ARGV"), lines, ":1 -ERR user_function:2: Script attempted");
}

#[test]
fn script_flush_keeps_a_library_whose_key_is_as_long_as_a_sha() {
    let (mut node, name) = (Node::new(None), "n".repeat(32));
    node.call(node.client, &load(&name, "return 1"));
    let memory = |node: &mut Node| {
        let info = node.call(node.client, "INFO memory");
        info.split(' ').find(|it| it.starts_with("used_memory:")).unwrap().to_owned()
    };
    let before = memory(&mut node);
    assert_reply(&mut node, "SCRIPT FLUSH", "+OK");
    assert_eq!(memory(&mut node), before);
    assert_reply(&mut node, &format!("FCALL {name} 0"), ":1");
}

#[test]
fn a_library_beyond_a_limit_is_refused() {
    let mut node = Node::new(None);
    let library = |name, code: &str| format!("FUNCTION LOAD \"#!lua name=l{name}\\n{code}\"");
    let register = "redis.register_function";
    for (code, error) in [
        ("while true do end".into(), "FUNCTION LOAD timeout"),
        ("local text = ('x'):rep(2^29)".into(), "more than 64 MiB"),
        (format!("{register}(('x'):rep(2^21), function() end)"), "-LIMIT a library may have"),
        (format!("{register}('a', function() end) {register}('A', function() end)"), "exists"),
    ] {
        assert_reply(&mut node, &library(0, &code), error);
    }
    assert_reply(&mut node, &load(&"n".repeat(1024), ""), "-LIMIT a library's first line");
    for number in 0..17 {
        let rest = "callback=function() end, description=('x'):rep(1e6)";
        let code = format!("{register}{{function_name='f{number}', {rest}}}");
        assert_reply(&mut node, &library(number, &code), if number < 16 { "$" } else { "16 MiB" });
    }
}

#[test]
fn wait_and_waitaof_return_at_once() {
    let mut node = node_with("return redis.pcall(unpack(args))");
    for call in ["FCALL f 0", "FCALL f 2 a b", "EVAL \"return redis.pcall(unpack(ARGV))\" 1 a"] {
        for (command, reply) in [
            ("WAIT 1 0", ":0"),
            ("WAIT 1 -1", "-ERR timeout is negative"),
            ("WAITAOF 0 1 0", "*2 :0 :0"),
            ("WAITAOF 0 x 0", "-ERR value is not an integer"),
            ("WAITAOF 1 0 0", "no --data-dir"),
        ] {
            assert_reply(&mut node, &format!("{call} {command}"), reply);
        }
    }
}

#[test]
fn info_reports_the_memory_of_functions_and_scripts_until_they_are_flushed() {
    let mut node = node_with("return 1");
    for (lines, expected) in [
        ("FCALL f 0", [true, true, false, false]),
        ("FUNCTION FLUSH", [false; 4]),
        ("EVAL \"return 1\" 0", [false, false, true, true]),
        ("SCRIPT FLUSH", [false; 4]),
    ] {
        node.call(node.client, lines);
        let info = node.call(node.client, "INFO memory");
        let is_used = ["vm_functions", "functions", "vm_eval", "scripts_eval"]
            .map(|name| !info.contains(&format!("used_memory_{name}:0")));
        assert_eq!(is_used, expected, "{lines}: {info}");
    }
}

#[test]
fn a_call_of_an_unavailable_function_names_it() {
    let mut node = Node::new(None);
    for (body, reply) in [
        ("server.register_function{}", ":2: attempt to call field 'register_function' (a nil"),
        ("return (function(...)os.time(arg) end)()", "attempt to call field 'time' (a nil value)"),
        ("return type(redis.register_function)", "$3 nil"),
        ("local os = {} function os.f(x) return x end return os.f(3) + ({os=os}).os.f(4)", ":7"),
    ] {
        assert_reply(&mut node, &format!("{}\nFCALL f 0", load("f", body)), reply);
    }
}

#[test]
fn the_top_level_fails_at_its_first_missing_global() {
    let mut node = Node::new(None);
    for (code, name) in [("getmetatable(_G)", "getmetatable"), ("type(math)", "type"), ("_G", "_G")]
    {
        let error = format!("nonexistent global variable '{name}'");
        assert_reply(&mut node, &load_after(&format!("local x = {code}"), ""), &error);
    }
}

#[test]
fn a_call_that_changes_its_library_fails_and_is_rolled_back() {
    let mut node = Node::new(None);
    for (top_level, change) in [
        ("local seen = {}", "if not seen.x then seen.x = true redis.call('sadd', 'i', 1) end"),
        ("local t = {{list = {}}} t.t = t", "table.insert(t[1].list, 1)"),
        ("local t = {[{}] = 1}", "rawset(next(t), 1, 1)"),
        ("local t = {2, 1}", "table.sort(t)"),
        ("local t = {}", "setmetatable(t, {})"),
        ("local n = 0", "n = n + 1"),
        ("local n = 0", "pcall(function() n = 1 error('x') end)"),
        ("local n = 0", "n = 1 error('x')"),
        ("local done", "if not done then done = true redis.call('set', 'i', 1) end"),
        ("local t = {}", "pcall(function() redis.call('incr', 'b') t.x = 1 end)"),
        ("local t = {}", "xpcall(function() redis.call('incr', 'b') t.x = 1 end, type)"),
        ("local t = {}", "coroutine.resume(coroutine.create(rawset), t, 1, 1)"),
        ("local json", "if not json then json = cjson redis.call('incr', 'b') end"),
        ("local cache", "cache = cache or {}"),
        ("local t, chosen = {}", "chosen = t"),
        ("local m = {} do local n = 0 function m.add() n = n + 1 end end", "m.add()"),
        ("local letters = ('abc'):gmatch('.')", "letters()"),
    ] {
        let load = load_after(top_level, &format!("redis.call('incr', 'a') {change} return 1"));
        assert_reply(&mut node, &load, "$1 f");
        for call in ["FCALL f 0", "FCALL f 1 a", "FCALL f 2 a b", "MULTI\nFCALL f 1 a\nEXEC"] {
            let reply = node.call(node.client, call);
            assert!(reply.contains("Keep state in keys"), "{change}: {call}: {reply}");
            assert_eq!(node.call(node.client, "DBSIZE"), ":0", "{change}: {call}");
        }
    }
}

#[test]
fn a_change_to_a_library_does_not_outlive_its_call() {
    let mut node = Node::new(None);
    let body = "n = n + #args if n > 7 then pcall(table.insert, t, 1) end return n + #t";
    node.call(node.client, &load_after("local n, t = 7, {}", body));
    for call in ["FCALL f 1 a", "FCALL f 2 a b"] {
        assert_reply(&mut node, &format!("{call} x"), "Keep state in keys");
        assert_eq!(node.call(node.client, call), ":7");
    }
}

#[test]
fn a_library_can_have_constants_and_helpers() {
    let mut node = Node::new(None);
    for (top_level, body) in [
        ("local t, n = {}, 0 local function add() n = n + 1 t[n] = n end add()", "return t[n]"),
        ("local g local function f() return g() end function g() return 1 end", "return g() * f()"),
        (
            "local function new() local n = 0 return function() n = n + 1 return n end end",
            "return new()()",
        ),
        ("local class = {x = 1} class.__index = class", "return setmetatable({}, class).x"),
        ("local json", "json = json or cjson return json.decode('1')"),
        ("local call, kind", "if not call then call, kind = redis.call, type end return 1"),
        ("local nan nan = 0/0", "return nan ~= nan"),
        ("local n = 0", "n = n + 1 redis.call('get', 'c') n = n - 1 return n + 1"),
        ("local t = {} for i = 1, 20000 do t = {t} end", "return #t"),
    ] {
        let lines = load_after(top_level, body) + "\nFCALL f 0\nFCALL f 1 a\nFCALL f 2 a b";
        assert_eq!(node.call(node.client, &lines), "$1 f :1 :1 :1", "{body}");
    }
}

#[test]
fn lua_code_sees_the_name_of_the_server() {
    let load = load_after("local name = server.SERVER_NAME", "return {name, server.SERVER_NAME}");
    assert_reply(&mut Node::new(None), &(load + "\nFCALL f 0"), "*2 $7 piccolo $7 piccolo");
}

#[test]
fn a_write_pause_spares_code_that_declares_no_writes() {
    for (flag, quoted, is_spared) in [("no-writes", "'no-writes'", true), ("", "", false)] {
        let mut node = Node::new(None);
        let fields =
            format!("function_name='g', callback=function() return 7 end, flags={{{quoted}}}");
        node.call(node.client, &load_after(&format!("redis.register_function{{{fields}}}"), ""));
        let script = format!("\"#!lua flags={flag}\\nreturn 7\"");
        let sha = node.call(node.client, &format!("SCRIPT LOAD {script}")).replace("$40 ", "");
        // The lease on the libraries expires.
        node.wait(120_000);
        for call in ["FCALL g".into(), format!("EVAL {script}"), format!("EVALSHA {sha}")] {
            for (before, during) in [
                (String::new(), format!("{call} 1 a")),
                (format!("MULTI\n{call} 1 a"), "EXEC".into()),
            ] {
                let client = node.connect();
                node.call(client, &before);
                node.call(node.client, "CLIENT PAUSE 60000 WRITE");
                assert_eq!(node.call(client, &during).ends_with(":7"), is_spared, "{call}");
                node.call(node.client, "CLIENT UNPAUSE");
                assert_eq!(node.call(client, "").ends_with(":7"), !is_spared, "{call}");
            }
        }
    }
}
