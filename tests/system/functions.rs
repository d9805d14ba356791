//! Function libraries on real nodes.

use std::process::Command;

use crate::harness::process::{folder, piccolo, run_ok};
use crate::harness::resp::command;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, until};

/// A library whose function `f` increments its keys, and then runs `code`.
fn library(code: &str) -> String {
    format!(
        "#!lua name=shop\nredis.register_function('f', function(keys)
            for i = 1, #keys do redis.call('incr', keys[i]) end {code} end)"
    )
}

#[track_caller]
fn load_version(node: &Node, version: i64) {
    let code = library(&format!("return {version}"));
    let reply = node.connect().call_retrying(&["FUNCTION", "LOAD", "REPLACE", &code]);
    assert_eq!(reply.text(), "shop");
}

/// Calls `f` at each node: without a key, at many leaders, and across slots.
#[track_caller]
fn assert_version(cluster: &Cluster, version: i64) {
    for mut client in cluster.live().map(Node::connect) {
        for keys in (0..12).map(|key| format!("1 {key}")).chain(["0".into(), "2 a b".into()]) {
            let words: Vec<_> = ["FCALL", "f"].into_iter().chain(keys.split(' ')).collect();
            assert_eq!(client.call_retrying(&words), Reply::Integer(version), "{keys}");
        }
    }
}

#[test]
fn libraries_survive_flushes_and_a_crash_and_are_part_of_a_backup() {
    let case = folder("functions-data");
    let [data, copy] = ["data", "copy"].map(|name| case.join(name).display().to_string());
    let flags = ["--data-dir", &data, "--sync", "always", "--key-groups=none"];
    let mut node = Node::start_single("functions", &flags);
    assert_eq!(node.connect().call_retrying(&["SCRIPT", "FLUSH"]), Reply::ok());
    load_version(&node, 7);
    assert_eq!(node.connect().call(&["FLUSHALL"]), Reply::ok());
    node.kill();
    run_ok(Command::new(piccolo()).args(["backup", &copy, "--data-dir", &data]));
    for directory in [data, copy] {
        let node = Node::start_single("functions", &["--data-dir", &directory]);
        assert_eq!(node.connect().call_retrying(&["FCALL", "f", "1", "k"]), Reply::Integer(7));
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn all_nodes_run_the_latest_code_through_a_pause_a_failover_and_a_join() {
    let mut cluster = Cluster::start("functions-cluster", 3, &[]);
    for mut client in cluster.live().map(|node| Client::connect(node.cluster_client)) {
        assert_eq!(
            client.call_retrying(&["FUNCTION", "LOAD", &library("return 1")]).text(),
            "shop"
        );
    }
    assert_version(&cluster, 1);

    let leader_of_libraries = |cluster: &Cluster| {
        let name = cluster.settle().swap_remove(0);
        cluster.nodes.iter().position(|node| node.name == name).unwrap()
    };
    let paused = leader_of_libraries(&cluster);
    let mut client = cluster.nodes[paused].connect();
    assert_eq!(client.call_retrying(&["FCALL", "f", "0"]), Reply::Integer(1));
    cluster.nodes[paused].running().signal("STOP");
    load_version(&cluster.nodes[(paused + 1) % 3], 2);
    client.send(&command(&["FCALL", "f", "0"])).unwrap();
    cluster.nodes[paused].running().signal("CONT");
    assert_ne!(client.receive().unwrap(), Reply::Integer(1));
    assert_version(&cluster, 2);

    let crashed = leader_of_libraries(&cluster);
    cluster.nodes[crashed].kill();
    assert_version(&cluster, 2);
    load_version(&cluster.nodes[(crashed + 1) % 3], 3);
    cluster.add(&[]);
    assert_version(&cluster, 3);
}

#[test]
fn a_busy_function_is_shown_and_killed_from_another_shard() {
    let node =
        Node::start_single("functions-kill", &["--shards", "2", "--script-time-max", "60000"]);
    let [mut busy, mut operator] = [(); 2].map(|()| node.connect());
    assert_eq!(operator.call(&["FUNCTION", "LOAD", &library("while true do end")]).text(), "shop");
    busy.send(&command(&["FCALL", "f", "0", "argument"])).unwrap();
    let running = |client: &mut Client| match client.call(&["FUNCTION", "STATS"]) {
        Reply::Array(mut fields) => fields.swap_remove(1),
        other => other,
    };
    let fields = until(HANG_TIMEOUT, "the function runs", || match running(&mut operator) {
        Reply::Array(fields) => Ok(fields),
        other => Err(other.text()),
    });
    let words = ["FCALL", "f", "0", "argument"].map(|word| Reply::bulk(word.as_bytes()));
    assert_eq!(fields[3], Reply::Array(words.into()));
    assert!(operator.call(&["SCRIPT", "KILL"]).error().unwrap().starts_with("NOTBUSY"));
    assert_eq!(operator.call(&["FUNCTION", "KILL"]), Reply::ok());
    assert!(busy.receive().unwrap().error().unwrap().contains("FUNCTION KILL"));
    assert_eq!(running(&mut operator), Reply::Null);
}

#[test]
fn waitaof_in_a_function_counts_the_disk_with_sync_always() {
    let data = folder("functions-waitaof-data").join("data").display().to_string();
    let node = Node::start_single("functions-waitaof", &["--data-dir", &data, "--sync", "always"]);
    let (mut client, code) = (node.connect(), library("return redis.call('waitaof', 1, 0, 0)[1]"));
    assert_eq!(client.call_retrying(&["FUNCTION", "LOAD", &code]).text(), "shop");
    for call in [&["FCALL", "f", "1", "a"][..], &["FCALL", "f", "2", "a", "b"]] {
        assert_eq!(client.call_retrying(call), Reply::Integer(1));
    }
}

#[test]
fn the_busy_threshold_has_two_names_and_starts_at_the_time_limit() {
    let node = Node::start_single("functions-config", &["--script-time-max", "1234"]);
    let mut client = node.connect();
    for (name, millis) in [("busy-reply-threshold", "1234"), ("lua-time-limit", "10")] {
        let pair = [name, millis].map(|word| Reply::bulk(word.as_bytes()));
        assert_eq!(client.call(&["CONFIG", "GET", name]), Reply::Array(pair.into()));
        assert_eq!(client.call(&["CONFIG", "SET", name, "10"]), Reply::ok());
        assert!(client.call(&["CONFIG", "SET", name, "-1"]).error().unwrap().contains("between"));
    }
}

#[test]
fn other_shards_and_new_clients_get_busy_until_the_right_kill() {
    let node =
        Node::start_single("functions-busy", &["--shards", "2", "--script-time-max", "60000"]);
    let [mut busy, mut other] = [(); 2].map(|()| node.connect());
    let endless = "while true do end";
    assert_eq!(other.call_retrying(&["FUNCTION", "LOAD", &library(endless)]).text(), "shop");
    assert_eq!(other.call(&["CONFIG", "SET", "busy-reply-threshold", "10"]), Reply::ok());
    for (call, right, wrong) in [
        (["FCALL", "f", "0"], "FUNCTION", "SCRIPT"),
        (["EVAL", endless, "0"], "SCRIPT", "FUNCTION"),
    ] {
        busy.send(&command(&call)).unwrap();
        let error = until(HANG_TIMEOUT, "PING fails", || {
            let reply = other.call(&["PING"]);
            reply.error().map(str::to_owned).ok_or(reply.text())
        });
        assert!(error.starts_with("BUSY") && error.contains(right), "{error}");
        for words in [["GET", "a"], ["GET", "b"], [wrong, "KILL"]] {
            assert_eq!(node.connect().call(&words).error(), Some(&*error));
        }
        assert_eq!(other.call(&["FUNCTION", "STATS"]).error().is_none(), right == "FUNCTION");
        assert_eq!(other.call(&["MULTI"]), Reply::ok());
        assert!(other.call(&["EXEC"]).error().unwrap().starts_with("EXECABORT"));
        assert_eq!(other.call(&[right, "KILL"]), Reply::ok());
        assert_eq!(other.call(&["PING"]).text(), "PONG");
        assert!(busy.receive().unwrap().error().unwrap().contains("killed by user"));
    }
}
