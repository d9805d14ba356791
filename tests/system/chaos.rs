//! Chaos test: five real nodes on lossy links, under load, with several kinds of faults at once.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::harness::cluster::{PASSWORD, SETTLE_TIMEOUT};
use crate::harness::network::Network;
use crate::harness::process::{folder, run_ok, show};
use crate::harness::wait::sleep_for;
use crate::harness::{Cluster, HANG_TIMEOUT, Process, cpu};
use crate::histories::{ConcurrentClients, HistoryStats};
use crate::loadgen::verify;

const NODES: usize = 5;
/// How long a node is paused, and how long the cluster is partitioned.
const PAUSE_TIME: Duration = Duration::from_secs(3);
const PARTITION_TIME: Duration = Duration::from_secs(8);

/// Every frame between nodes, and between nodes and clients, is delayed, and some are dropped. No
/// acknowledged write may be lost, and the histories of the shared keys must be linearizable.
#[test]
#[ignore = "needs root and python"]
fn mixed_faults_on_a_lossy_network_lose_nothing() {
    let _cpu = cpu::reserve();
    let mut network = Network::new(NODES);
    let logs = folder("cables");
    let _lossy_links: Vec<Process> =
        (0..NODES).map(|at| network.add_lossy_link(at, &logs)).collect();
    let (mut cluster, _relays) = Cluster::in_namespaces("chaos", &network, NODES);
    let mut verify = verify(&cluster, "chaos", &["--password", PASSWORD, "--strict-unknown"]);
    let clients =
        ConcurrentClients::start(cluster.nodes.iter().map(|node| node.client).collect(), 1);

    crash_one_node_while_another_is_paused(&mut cluster);
    partition_the_cluster(&network);
    rolling_restart(&mut cluster);
    leave_during_a_one_way_partition(&mut cluster, &network);
    cluster.settle();

    clients.wait_for_calls(2000);
    let stats = clients.stop_and_check();
    assert!(verify.exit_status().is_none(), "verify ended early: {}", verify.printed());
    verify.signal("TERM");
    let status = verify.wait(HANG_TIMEOUT);
    let printed = verify.printed();
    let found: Value = serde_json::from_str(&printed).expect("verify prints JSON alone");
    for count in ["lost", "stale", "corrupt", "unread"] {
        assert_eq!(found[count], 0, "{count}, {status}: {printed}");
    }
    let HistoryStats { calls, unknown, refused, unchecked_keys: (unchecked, keys) } = stats;
    show(&format!(
        "chaos: {} writes acknowledged, {} unknown, {} refused; {calls} calls on {keys} shared \
         keys, {unknown} unknown, {refused} refused, {unchecked} keys too crowded to judge\n",
        found["acknowledged"], found["unknown"], found["refused"]
    ));
    assert!(unchecked * 5 < keys, "{stats:?}");
}

fn crash_one_node_while_another_is_paused(cluster: &mut Cluster) {
    cluster.nodes[0].kill();
    cluster.nodes[1].running().signal("STOP");
    sleep_for(PAUSE_TIME);
    cluster.nodes[1].running().signal("CONT");
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
}

/// Partitions nodes a and b from the other nodes. Clients still reach all of them.
fn partition_the_cluster(network: &Network) {
    let cuts = (0..2).flat_map(|one| (2..NODES).flat_map(move |two| [(one, two), (two, one)]));
    cuts.clone().for_each(|(from, to)| network.cut_one_way(from, to));
    sleep_for(PARTITION_TIME);
    cuts.for_each(|(from, to)| network.heal_one_way(from, to));
}

fn rolling_restart(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.wait_ready();
        node.stop();
        node.start();
        node.wait_ready();
    }
}

fn leave_during_a_one_way_partition(cluster: &mut Cluster, network: &Network) {
    network.cut_one_way(3, 4);
    // The relay is not on loopback, so `piccolo leave` would withhold the password.
    let url = format!("http://default:{PASSWORD}@{}/v1/node/leave", cluster.nodes[2].admin.0);
    run_ok(Command::new("curl").args(["-fsS", "--noproxy", "*", "-X", "POST", &url]));
    let mut process = cluster.nodes[2].process.take().expect("it runs");
    let exit_status = process.wait(SETTLE_TIMEOUT);
    assert!(exit_status.success(), "{exit_status}: {}", process.printed());
    network.heal_one_way(3, 4);
}
