//! Kills nodes under load, while `loadgen verify` checks for lost writes.

use crate::harness::process::show;
use crate::harness::{Client, Cluster, Node, Reply, Stopwatch, cpu};
use crate::loadgen::{finish_without_error, verify, wait_for_keys};

/// Consecutive crashes, each of a different node. `tests/run --full` raises it with
/// `PICCOLO_CRASHES`.
const CRASHES: usize = 3;

/// Each key has three replicas, so a crash loses no acknowledged write. The crashed node's slots
/// fail over before the node is back and before its grace period expires.
#[test]
#[ignore = "needs an optimized build"]
fn crashes_under_load_lose_nothing() {
    let _cpu = cpu::reserve();
    let flags = ["--down-grace=3600", "--leader-wait=10000", "--leader-placement=spread"];
    let mut cluster = Cluster::start_paced("crash", 3, &flags);
    let mut verify = verify(&cluster, "crash", &["--strict-unknown"]);
    wait_for_keys(&cluster, 2000);
    let mut took = Vec::new();
    let crashes = std::env::var("PICCOLO_CRASHES").map_or(CRASHES, |count| count.parse().unwrap());
    for at in (0..3).cycle().take(crashes) {
        let leaders = cluster.settle();
        let name = cluster.nodes[at].name.clone();
        cluster.nodes[at].kill();
        let watch = Stopwatch::start();
        wait_for_failover(&cluster.nodes[(at + 1) % 3], &leaders, &name);
        took.push(watch.elapsed());
        cluster.rejoin(at);
    }
    cluster.settle();
    let found = finish_without_error(&mut verify);
    show(&format!(
        "crash: {} writes acknowledged, {} unknown, {} reads; failovers took {took:?}\n",
        found["acknowledged"], found["unknown"], found["reads"]
    ));
}

/// Writes to some slots that the node `lost` led, retrying each write until it is accepted.
#[track_caller]
fn wait_for_failover(node: &Node, leaders: &[String], lost: &str) {
    let mut client: Client = node.connect();
    for at in 0..200 {
        let key = format!("after:{at}");
        if leaders[super::restart::slot(&key)] == lost {
            assert_eq!(client.call_retrying(&["SET", &key, "x"]), Reply::ok(), "{key}");
        }
    }
}
