//! Lua scripts and numbered databases on real nodes.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use piccolo_client::{Database, Options};

use crate::harness::process::{folder, piccolo, run_ok};
use crate::harness::resp::command;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, cpu, until};

/// CPU time within which a script with a limit of 100 ms is stopped.
const CPU_MAX: Duration = Duration::from_secs(10);
const TIME_LIMIT_ERROR: &str = "ran longer than";
const ROLLED_BACK_ERROR: &str = "(--script-time-max). Nothing was changed";
const MEMORY_LIMIT_ERROR: &str = "more than 64 MiB";
/// Matches both the time limit and the memory limit. The machine's speed decides which is hit.
const ANY_LIMIT_ERROR: &str = "Script aborted";

/// Runaway and invalid scripts, each with a part of its expected error.
const RUNAWAY_SCRIPTS: &[(&str, &str)] = &[
    ("while true do end", TIME_LIMIT_ERROR),
    ("while true do pcall(function() while true do end end) end", TIME_LIMIT_ERROR),
    ("local function f() while 1 do xpcall(f, f) end end f()", TIME_LIMIT_ERROR),
    (
        "while 1 do coroutine.resume(coroutine.create(function() while 1 do end end)) end",
        TIME_LIMIT_ERROR,
    ),
    ("table.sort({1, 2}, function() while true do end end)", TIME_LIMIT_ERROR),
    ("return ('a'):rep(99):find(('a*'):rep(20) .. 'b')", TIME_LIMIT_ERROR),
    ("while true do redis.call('incr', KEYS[1]) end", ROLLED_BACK_ERROR),
    ("return ('a'):rep(2^22):find(('a'):rep(2^21) .. 'b', 1, true)", "pattern is too long"),
    ("return ('x'):rep(2^29)", MEMORY_LIMIT_ERROR),
    ("while true do pcall(string.rep, 'x', 2^29) end", MEMORY_LIMIT_ERROR),
    ("local t = {} while true do t = {t} end", ANY_LIMIT_ERROR),
    ("return cjson.decode('[' .. ('{},'):rep(2^22) .. '1]')", ANY_LIMIT_ERROR),
    ("local t = {} for i = 1, 60 do t = {t, t} end return t", ANY_LIMIT_ERROR),
    ("local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)", ANY_LIMIT_ERROR),
    ("local t = {} for i = 1, 9 do t[i] = t end return cmsgpack.pack(t)", ANY_LIMIT_ERROR),
    (
        "local k = 'k' for i = 1, 9 do redis.call('setrange', k, 2^25, 'x') k = '{k}' .. i end",
        "twice script-memory-max",
    ),
    (
        "redis.call('setrange', 'k', 2^25, 'x') \
        local t = {} for i = 1, 9 do t[i] = redis.call('getrange', 'k', i, -1) end",
        ANY_LIMIT_ERROR,
    ),
    ("local function f() return 1 + f() end return f()", "stack overflow"),
    ("return setmetatable({}, {__index = function(t, k) return t[k] end}).x", "stack overflow"),
    ("local t = {} t[1] = t return cjson.encode(t)", "excessive nesting"),
    ("cjson.decode_max_depth(1e9) return cjson.decode(('['):rep(1e6))", "too many nested"),
    ("return cmsgpack.unpack(('\\145'):rep(1e6))", "stack overflow"),
    ("return redis.call(unpack({}, 1, 999990))", "too many"),
    ("return unpack({}, -2^31, 2^31 - 1)", "too many"),
    ("error(setmetatable({}, {__tostring = error, __index = error}))", "unknown error"),
    ("coroutine.yield()", "yield"),
    ("\x1bLua\x06\0\x01", "Error compiling"),
    ("return )(", "Error compiling"),
];

fn connect_to_database(node: &Node, database: &str) -> Client {
    let mut client = node.connect();
    assert_eq!(client.call(&["SELECT", database]), Reply::ok());
    client
}

/// Repeats a script until it finishes within the time limit, which a busy machine may prevent.
#[track_caller]
fn eval_in_time(client: &mut Client, script: &str) -> Reply {
    until(HANG_TIMEOUT, "the script finishes in time", || {
        match client.call(&["EVAL", script, "1", "k"]) {
            Reply::Error(text) if text.contains(TIME_LIMIT_ERROR) => Err(text),
            reply => Ok(reply),
        }
    })
}

#[test]
#[ignore = "needs an optimized build"]
fn runaway_scripts_are_aborted_with_the_reason() {
    let node = Node::start_single("scripts-wild", &["--script-time-max", "500"]);
    let mut client = node.connect();
    let long = [
        "(",
        "{",
        "not ",
        "1+",
        "a.",
        "'x'..",
        "f()",
        "function() return ",
        "                    ",
    ];
    let long = long.map(|part| format!("return {}x", part.repeat(55_000)));
    let long = long.iter().map(|text| (text.as_str(), "Error compiling"));
    for (script, why) in RUNAWAY_SCRIPTS.iter().copied().chain(long) {
        let may_time_out =
            [TIME_LIMIT_ERROR, ANY_LIMIT_ERROR, ROLLED_BACK_ERROR, "stack overflow"].contains(&why);
        let reply = if may_time_out {
            client.call(&["EVAL", script, "1", "k"])
        } else {
            eval_in_time(&mut client, script)
        };
        let is_expected = |text: &str| {
            text.contains(why) || text.contains(TIME_LIMIT_ERROR) && why.contains("stack")
        };
        assert!(reply.error().is_some_and(is_expected), "{script:.80}: {reply:?}");
        assert_eq!(eval_in_time(&mut client, "return #('x'):rep(2^24)"), Reply::Integer(1 << 24));
    }
    assert!(node.running().resident_bytes_peak() < 600 << 20);
    node.running().wait_for_output("in database 0 hit a limit, and its writes were");
}

#[test]
#[ignore = "needs an optimized build"]
fn long_work_without_a_loop_is_aborted_too() {
    let node = Node::start_single("scripts-straight", &["--script-time-max", "100"]);
    let mut client = node.connect();
    let values = "local a, t, c = ('1'):rep(4e6), {} local b = a .. 1 \
        for i = 1, 7000 do t[i] = a end";
    let folded = format!("local a = '{}' c = `{}`", "x".repeat(500_000), "{a}".repeat(2200));
    for (work, why) in [
        (folded.as_str(), "Error compiling"),
        (&"c = tonumber(a) ".repeat(5000), TIME_LIMIT_ERROR),
        (&"c = a < b ".repeat(10_000), TIME_LIMIT_ERROR),
        (&format!("coroutine.wrap(function() {} end)()", "c=a+a ".repeat(1200)), TIME_LIMIT_ERROR),
        ("table.sort(t, math.fmod)", TIME_LIMIT_ERROR),
        ("table.sort(t, math.randomseed)", "number expected"),
        ("table.foreach(t, function() c = -a end)", TIME_LIMIT_ERROR),
        ("math.max(unpack(t))", TIME_LIMIT_ERROR),
        ("('%g'):rep(7000):format(unpack(t))", TIME_LIMIT_ERROR),
        ("bit.bor(unpack(t))", "number expected"),
        ("a:find('[' .. ('b'):rep(500) .. '1]*c')", "pattern is too long"),
    ] {
        let before = node.running().cpu_time();
        let output = client.call(&["EVAL", &format!("--!optimize 2\n{values} {work}"), "0"]).text();
        assert!(output.contains(why) || output.contains(TIME_LIMIT_ERROR), "{work:.80}: {output}");
        let used = node.running().cpu_time().saturating_sub(before);
        assert!(used < CPU_MAX, "{work:.80}: {used:?}");
    }
    assert!(node.running().resident_bytes_peak() < 300 << 20);
}

#[test]
fn script_kill_at_another_shard_aborts_a_script_that_has_not_written() {
    let node = Node::start_single("scripts-kill", &["--script-time-max", "60000"]);
    let (mut runner, mut killer) =
        (connect_to_database(&node, "0"), connect_to_database(&node, "0"));
    runner.send(&command(&["EVAL", "while true do end", "0"])).unwrap();
    until(HANG_TIMEOUT, "it is killed", || {
        killer.call(&["SCRIPT", "KILL"]).error().map_or(Ok(()), |text| Err(text.to_owned()))
    });
    assert!(runner.receive().unwrap().text().contains("killed by user"));
}

#[test]
fn script_kill_undoes_a_script_that_has_written() {
    let node = Node::start_single("scripts-kill-writer", &["--script-time-max", "60000"]);
    let mut runner = connect_to_database(&node, "0");
    // One on each shard, since the shard that runs the script replies to no other client.
    let killers = [connect_to_database(&node, "0"), connect_to_database(&node, "0")];
    let is_killed = &AtomicBool::new(false);
    let script = "while true do redis.call('incr', KEYS[1]) end";
    runner.send(&command(&["EVAL", script, "1", "k"])).unwrap();
    thread::scope(|scope| {
        for mut killer in killers {
            scope.spawn(move || {
                until(HANG_TIMEOUT, "it is killed", || {
                    let reply = killer.call(&["SCRIPT", "KILL"]);
                    is_killed.fetch_or(reply == Reply::ok(), Relaxed);
                    if is_killed.load(Relaxed) { Ok(()) } else { Err(reply.text()) }
                });
            });
        }
    });
    assert!(runner.receive().unwrap().text().contains("killed by user"));
    assert_eq!(runner.call(&["EXISTS", "k"]), Reply::Integer(0));
}

#[test]
#[ignore = "needs an optimized build"]
fn a_runaway_script_causes_no_failover_and_loaded_scripts_survive_one() {
    let _cpu = cpu::reserve();
    // The script gets 2 s of CPU time, which on a busy machine outlasts the default wait.
    let mut cluster = Cluster::start("scripts-cluster", 3, &["--leader-wait=10000"]);
    let leaders = cluster.settle();
    let mut client = connect_to_database(&cluster.nodes[0], "16");
    let mut native =
        piccolo_client::Client::connect(&[cluster.nodes[1].client.to_string()], Options::default())
            .unwrap();
    native.select(Database::new(16).unwrap());
    let before = native.set(b"count", b"0").unwrap();
    let reply = client.call(&["EVAL", "while true do end", "0"]).text();
    assert!(reply.contains(TIME_LIMIT_ERROR), "{reply}");
    // A leader change in between would have started a new term, and the version would have jumped.
    assert_eq!(native.set(b"count", b"0"), Ok(before + 1));
    assert!(cluster.nodes.iter().all(|node| node.admin.leaders().as_ref() == Ok(&leaders)));
    assert_eq!(native.scan(0, 10, b"").unwrap().keys, [b"count"]);
    for node in &cluster.nodes {
        until(HANG_TIMEOUT, "status shows the database", || {
            let output = run_ok(Command::new(piccolo()).args([
                "status",
                "--admin",
                &node.admin.0.to_string(),
            ]));
            let is_database_row =
                |line: &str| line.split_whitespace().take(3).eq(["16", &leaders[512], "1"]);
            output.lines().any(is_database_row).then_some(()).ok_or(output)
        });
    }

    let load = |by| {
        client
            .call(&["SCRIPT", "LOAD", &format!("return redis.call('incr', 'count') -- {by}")])
            .text()
    };
    let names: Vec<String> = (0..20).map(load).collect();
    cluster.nodes[0].kill();
    let mut client = connect_to_database(&cluster.nodes[1], "16");
    assert_eq!(client.call_retrying(&["GET", "count"]), Reply::bulk(b"0"));
    let calls: Vec<_> = names.iter().map(|name| ["EVALSHA", name, "0"]).collect();
    assert_eq!(client.call_all(&calls), (1..=20).map(Reply::Integer).collect::<Vec<_>>());
    assert_eq!(cluster.nodes[2].connect().call(&["SCRIPT", "FLUSH"]), Reply::ok());
    assert!(client.call(&calls[0]).text().starts_with("NOSCRIPT"));
}

/// Moves due jobs as Laravel does. The second script writes more than one change can hold.
#[test]
#[ignore = "needs an optimized build"]
fn a_script_that_moves_a_large_list_loses_nothing() {
    let mut cluster = Cluster::start("scripts-moving", 3, &["--script-time-max", "60000"]);
    let leaders = cluster.settle();
    let at = cluster.nodes.iter().position(|node| node.name == leaders[512]).unwrap();
    let mut client = connect_to_database(&cluster.nodes[at], "16");
    let job = "j".repeat(100_000);
    client.call_all(&vec![["RPUSH", "due", &job]; 400]);
    let all = "local all = redis.call('lrange', KEYS[1], 0, -1) redis.call('del', KEYS[1]) \
        for _, job in ipairs(all) do redis.call('rpush', KEYS[2], job) end return #all";
    assert_eq!(client.call(&["EVAL", all, "2", "due", "queue"]), Reply::Integer(400));
    client.call_all(&vec![["RPUSH", "queue", &job]; 300]);
    let each = "while redis.call('rpoplpush', KEYS[1], KEYS[2]) do end return 1";
    assert_eq!(client.call(&["EVAL", each, "2", "queue", "done"]), Reply::Integer(1));
    cluster.nodes[at].kill();
    let mut client = connect_to_database(&cluster.nodes[(at + 1) % 3], "16");
    until(HANG_TIMEOUT, "another node has all jobs", || match client.call(&["LLEN", "done"]) {
        Reply::Integer(700) => Ok(()),
        other => Err(other.text()),
    });
}

#[test]
#[ignore = "needs an optimized build"]
fn too_long_a_reply_from_another_node_rolls_a_script_back() {
    const SCRIPT: &str = "redis.call('set', KEYS[1], 'written') \
        local keys = {} for i = 1, 80 do keys[i] = KEYS[2] end \
        return #redis.call('mget', unpack(keys))";
    let cluster = Cluster::start("scripts-long-reply", 3, &[]);
    cluster.settle();
    let mut rollbacks = 0;
    for node in &cluster.nodes {
        let mut client = node.connect();
        client.call_all(&[["SET", "mark", "old"], ["SET", "long", &"x".repeat(1_000_000)]]);
        let reply = client.call(&["EVAL", SCRIPT, "2", "mark", "long"]);
        // At the key's leader, the reply need not fit in a frame.
        if reply != Reply::Integer(80) {
            assert!(reply.error().is_some_and(|it| it.starts_with("LIMIT ")), "{reply:?}");
            assert_eq!(client.call(&["GET", "mark"]), Reply::bulk(b"old"));
            rollbacks += 1;
        }
    }
    assert!(rollbacks > 0);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn databases_and_scripts_are_in_the_wal_and_in_its_backup() {
    let case = folder("scripts-data");
    let [data, copy] = ["data", "copy"].map(|name| case.join(name).display().to_string());
    let mut node = Node::start_single("scripts-log", &["--data-dir", &data]);
    let name = node.connect().call(&["SCRIPT", "LOAD", "return redis.call('get', KEYS[1])"]).text();
    for database in ["0", "1", "2", "31"] {
        connect_to_database(&node, database).call(&["SET", "k", database]);
    }
    connect_to_database(&node, "1").call(&["MOVE", "k", "3"]);
    connect_to_database(&node, "2").call(&["FLUSHDB"]);
    node.stop();
    run_ok(Command::new(piccolo()).args(["backup", &copy, "--data-dir", &data]));
    for directory in [data, copy] {
        let node = Node::start_single("scripts-log", &["--data-dir", &directory]);
        let read = |database| {
            connect_to_database(&node, database).call(&["EVALSHA", &name, "1", "k"]).text()
        };
        assert_eq!(["0", "1", "2", "3", "31"].map(read), ["0", "Null", "Null", "1", "31"]);
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_whole_database_may_fill_its_node_and_is_never_evicted() {
    for policy in ["noeviction", "allkeys-lru"] {
        let node = Node::start_single("scripts-full", &["--max-memory", "16m", "--evict", policy]);
        let (mut whole, mut cache, value) =
            (connect_to_database(&node, "16"), connect_to_database(&node, "1"), "v".repeat(16_000));
        let mut taken = 0;
        for key in (0..1500).map(|key: u32| key.to_string()) {
            taken += i64::from(whole.call(&["SET", &key, &value]) == Reply::ok());
            if policy != "noeviction" {
                cache.call(&["SET", &key, &value]);
            }
        }
        assert!((900..1060).contains(&taken), "{policy}: {taken} values of 16 kB");
        assert_eq!(whole.call(&["DBSIZE"]), Reply::Integer(taken));
        let mut key = 0;
        until(HANG_TIMEOUT, "who is refused is told why", || {
            key += 1;
            let output = cache.call(&["SET", &key.to_string(), &value]).text();
            output.contains("16 to 31").then_some(()).ok_or(output)
        });
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn a_cache_refuses_nothing_while_a_whole_database_fits() {
    let flags = ["--max-memory", "16m", "--evict", "allkeys-lru"];
    let fill = |node: &Node, database, keys: u32| {
        let (mut client, value) = (connect_to_database(node, database), "v".repeat(10_000));
        for key in 0..keys {
            let reply = client.call(&["SET", &key.to_string(), &value]);
            assert_eq!(reply, Reply::ok(), "key {key} of database {database}");
        }
    };
    let node = Node::start_single("scripts-crowded", &flags);
    fill(&node, "16", 1000);
    fill(&node, "0", 3000);
    let cluster = Cluster::start("scripts-crowded-cluster", 3, &flags);
    fill(&cluster.nodes[0], "1", 1400);
    fill(&cluster.nodes[0], "16", 900);
}
