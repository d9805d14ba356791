//! Ordinary Redis clients, unmodified, against a cluster of three nodes.

use std::process::Command;

use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::process::{run_ok, rust_clients};
use crate::harness::tools::{python, redis as tool, script};
use crate::harness::{Client, Cluster, Node, Reply, Stopwatch, until};

const BENCHMARK_TESTS: &str = "ping,set,get,incr,lpush,rpop,sadd,hset,spop,zadd,zpopmin,mset";

/// Requests per test of redis-benchmark. Each MSET has ten keys, so nearly every slot is hit.
const BENCHMARK_REQUESTS: &str = "15000";

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_speaks_both_protocols() {
    let cluster = Cluster::start("redis-cli", 3, &[]);
    for (node, protocol) in cluster.nodes.iter().zip(["-2", "-3", "-3"]) {
        let cli = |args: &[&str]| cli(node, protocol, args);
        assert_eq!(cli(&["PING"]), "PONG");
        let watch = Stopwatch::start();
        assert_eq!(cli(&["SET", "greeting", "good day", "EX", "1000"]), "OK");
        assert_eq!(cli(&["GET", "greeting"]), "good day");
        let left: u64 = cli(&["TTL", "greeting"]).parse().unwrap();
        assert!((999 - watch.elapsed().as_secs()..=1000).contains(&left), "TTL {left}");
        assert_eq!(cli(&["MSET", "m1", "1", "m2", "2", "m3", "3"]), "OK");
        assert_eq!(cli(&["MGET", "m1", "m2", "none", "m3"]), "1\n2\n\n3");
        assert_eq!(cli(&["INCRBYFLOAT", "m1", "0.5"]), "1.5");
        assert_eq!(cli(&["DBSIZE"]), "4");
        let mut found: Vec<String> = cli(&["--scan"]).lines().map(str::to_owned).collect();
        found.sort();
        assert_eq!(found, ["greeting", "m1", "m2", "m3"]);
        assert!(cli(&["INFO", "server"]).contains("redis_version:"));
        assert!(cli(&["--bigkeys"]).contains("Biggest string"));
        assert_eq!(cli(&["FLUSHALL"]), "OK");
    }
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_shows_errors_as_with_redis() {
    let cluster = Cluster::start("redis-cli-refusals", 1, &[]);
    let node = &cluster.nodes[0];
    let cli = |args: &[&str]| cli(node, "-2", args);
    assert!(cli(&["VADD", "vectors", "x"]).starts_with("ERR unknown command"));
    assert!(cli(&["GET"]).starts_with("ERR wrong number of arguments for 'get' command"));
    assert_eq!(cli(&["SET", "k", "v"]), "OK");
    assert_eq!(cli(&["INCR", "k"]), "ERR value is not an integer or out of range");
    assert_eq!(cli(&["SELECT", "32"]), "ERR DB index is out of range");
    // With -e, redis-cli exits with a failure on any error reply.
    let mut command = tool("redis-cli", node.client);
    let status = command.args(["-e", "VADD", "vectors", "x"]).status().unwrap();
    assert!(!status.success());
}

#[test]
#[ignore = "needs python with redis-py"]
fn redis_py_works_with_its_default_pipelines() {
    let cluster = Cluster::start("redis-py", 3, &[]);
    let ports: Vec<String> =
        cluster.nodes.iter().map(|node| node.client.port().to_string()).collect();
    let output = run_ok(Command::new(python()).arg(script("clients.py")).args(&ports));
    assert!(output.contains("redis-py: all as expected"), "{output}");
}

#[test]
#[ignore = "needs piccolo-rust-clients"]
fn redis_rs_works() {
    let cluster = Cluster::start("redis-rs", 3, &[]);
    let nodes = cluster.nodes.iter().map(|node| node.client.to_string());
    let output = run_ok(Command::new(rust_clients()).arg("commands").args(nodes));
    assert!(output.contains("redis-rs: all as expected"), "{output}");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_leaving_node_accepts_cluster_clients_until_it_redirects_them() {
    let mut cluster = Cluster::start_paced("redis-cluster-leave", 2, &[]);
    let leaver = &cluster.nodes[1];
    let address = leaver.cluster_client;
    let get = |key: &str| Client::connect(address).call(&["GET", key]);
    let mut keys = (0..1000).map(|at| format!("key:{at}"));
    let key = keys.find(|key| get(key) == Reply::Null).unwrap();
    leaver.running().signal("TERM");
    until(SETTLE_TIMEOUT, "it leaves", || {
        match Client::connect(leaver.client).try_call(&["PING"]) {
            Err(_) => Ok(()),
            Ok(reply) => Err(format!("{reply:?}")),
        }
    });
    // Each request uses a new connection, like a client that has not needed this node before.
    let redirect = until(SETTLE_TIMEOUT, "the key has moved", || match get(&key) {
        Reply::Error(text) => Ok(text),
        other => Err(format!("{other:?}")),
    });
    let new_leader = cluster.nodes[0].cluster_client.to_string();
    assert!(redirect.starts_with("MOVED ") && redirect.ends_with(&new_leader), "{redirect}");
    let mut process = cluster.nodes[1].process.take().unwrap();
    assert!(process.wait(SETTLE_TIMEOUT).success());
}

#[test]
#[ignore = "needs redis-benchmark"]
fn redis_benchmark_gets_no_error() {
    let cluster = Cluster::start("redis-benchmark", 3, &[]);
    for pipeline in ["1", "16"] {
        let mut command = tool("redis-benchmark", cluster.nodes[1].client);
        command.args(["-t", BENCHMARK_TESTS, "-P", pipeline, "-n", BENCHMARK_REQUESTS]);
        // -r spreads the keys over all slots, and so over all nodes. An error reply makes
        // redis-benchmark exit with a failure.
        let output = run_ok(command.args(["-r", "100000", "--csv"]));
        assert!(!output.to_lowercase().contains("error"), "{output}");
        let tests = output.lines().filter(|line| line.starts_with('"')).count();
        assert!(tests >= 14, "each of them, ping twice, and the head: {output}");
    }
}

#[track_caller]
fn cli(node: &Node, protocol: &str, args: &[&str]) -> String {
    let output = run_ok(tool("redis-cli", node.client).arg(protocol).arg("--raw").args(args));
    output.trim_end_matches('\n').to_owned()
}
