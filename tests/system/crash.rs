//! Nodes killed under load, while `loadgen verify` looks for what is lost.

use std::time::Duration;

use crate::harness::process::show;
use crate::harness::{Client, Cluster, Node, Reply, Stopwatch};
use crate::loadgen::{end_without_loss, verify, wait_for_keys};

/// Crashes in a row, each of another node; `PICCOLO_CRASHES` says how many in the long set.
const CRASHES: usize = 3;
/// Within which every slot of the node that crashed must take writes again. The goal is 2 s at the
/// 99th percentile; the rest is room for a busy machine.
const FAILOVER_LIMIT: Duration = Duration::from_secs(4);
/// How long verify may take to read everything back.
const READ_BACK_LIMIT: Duration = Duration::from_mins(2);

/// Each key is on three nodes: whoever crashes takes nothing acknowledged along, and its slots take
/// writes again soon.
#[test]
fn crashes_under_load_lose_nothing() {
    let mut cluster = Cluster::start("crash", 3, &[]);
    let mut verify = verify(&cluster, "crash", &[]);
    wait_for_keys(&cluster, 2000);
    let mut took = Vec::new();
    let crashes = std::env::var("PICCOLO_CRASHES").map_or(CRASHES, |count| count.parse().unwrap());
    for at in (0..3).cycle().take(crashes) {
        let leaders = cluster.settle();
        let name = cluster.nodes[at].name.clone();
        cluster.nodes[at].kill();
        let watch = Stopwatch::start();
        every_slot_takes_writes(&cluster.nodes[(at + 1) % 3], &leaders, &name);
        took.push(watch.passed());
        restart(&mut cluster, at);
    }
    cluster.settle();
    let found = end_without_loss(&mut verify, READ_BACK_LIMIT);
    show(&format!(
        "crash: {} writes acknowledged, {} unknown, {} reads; slots took writes after {took:?}\n",
        found["acknowledged"], found["unknown"], found["reads"]
    ));
    assert!(took.iter().all(|took| *took < FAILOVER_LIMIT), "{took:?}");
}

/// Writes a key into some slots that the node led; each write waits until it is taken.
#[track_caller]
fn every_slot_takes_writes(node: &Node, leaders: &[String], lost: &str) {
    let mut client: Client = node.connect();
    for at in 0..200 {
        let key = format!("after:{at}");
        if leaders[super::restart::slot(&key)] == lost {
            assert_eq!(client.call(&["SET", &key, "x"]), Reply::ok(), "{key}");
        }
    }
}

/// Starts a node again that was killed, into the cluster of the others.
#[track_caller]
fn restart(cluster: &mut Cluster, at: usize) {
    let (seeds, old) = (cluster.seeds(), &cluster.nodes[at]);
    let addresses = [old.client, old.cluster_client, old.peer, old.admin.0];
    let node = Node::at(&old.name, addresses, &cluster.folder).flags(["--join", seeds.as_str()]);
    cluster.nodes[at] = node;
    cluster.nodes[at].start();
    cluster.nodes[at].wait_ready();
}
