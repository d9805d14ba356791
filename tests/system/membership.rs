//! Failure detection on five real nodes, each in a network namespace: which are declared dead.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::cluster::{Cluster, alive};
use crate::harness::network::Network;
use crate::harness::process::show;
use crate::harness::wait::until_every;
use crate::harness::{HANG_TIMEOUT, Stopwatch, until};

const NODES: usize = 5;
/// The duration of the asymmetric partition: four rounds of probes, plus any suspicion that they
/// could raise.
const PARTITION_TIME: Duration = Duration::from_secs(20);

#[test]
#[ignore = "needs root and python"]
fn only_the_crashed_node_is_declared_dead() {
    let network = Network::new(NODES);
    let (mut cluster, _relays) = Cluster::in_namespaces("membership", &network, NODES);
    cluster.settle();

    // Every packet from a to b is dropped, so the direct probes between the two fail in both
    // directions. Indirect probes through the three other nodes succeed.
    network.cut_one_way(0, 1);
    assert_none_dead_for(&cluster, PARTITION_TIME);
    network.heal_one_way(0, 1);
    wait_until_all_alive(&cluster);
    assert_never_declared_dead(&cluster, &["a", "b", "c", "d", "e"]);

    // A paused node is suspected, and is alive again once it runs. Whether it is declared dead in
    // between depends on the length of the pause, which only the simulator controls.
    let stopped = &cluster.nodes[2];
    stopped.running().signal("STOP");
    until(HANG_TIMEOUT, "c is suspected", || {
        let members = cluster.nodes[0].admin.members()?;
        if members["c"] == "alive" { Err(format!("a sees {members:?}")) } else { Ok(()) }
    });
    stopped.running().signal("CONT");
    wait_until_all_alive(&cluster);
    assert_never_declared_dead(&cluster, &["a", "b", "d", "e"]);

    cluster.nodes[3].kill();
    let killed = Stopwatch::start();
    let rest: BTreeSet<&str> = BTreeSet::from(["a", "b", "c", "e"]);
    until(HANG_TIMEOUT, "all know that d is dead", || {
        for node in cluster.live() {
            let members = node.admin.members()?;
            let is_logged = logs_death(&node.running().printed(), "d");
            if members["d"] != "dead" || !is_logged || alive(&members) != rest {
                return Err(format!("{} sees {members:?}", node.name));
            }
        }
        Ok(())
    });
    show(&format!("d was held dead by all after {:.2} s\n", killed.elapsed().as_secs_f64()));
}

/// Polls the nodes for `time`, and asserts that none of them sees a dead member.
#[track_caller]
fn assert_none_dead_for(cluster: &Cluster, time: Duration) {
    let watch = Stopwatch::start();
    until_every(Duration::from_millis(250), HANG_TIMEOUT, "the time is over", || {
        for node in &cluster.nodes {
            let members = node.admin.members()?;
            assert!(
                members.values().all(|state| state != "dead"),
                "{} sees {members:?}",
                node.name
            );
        }
        if watch.elapsed() >= time { Ok(()) } else { Err(format!("{:?}", watch.elapsed())) }
    });
}

/// Checks the nodes' server logs, which record each change of a member's state.
#[track_caller]
fn assert_never_declared_dead(cluster: &Cluster, names: &[&str]) {
    for node in cluster.live() {
        let printed = node.complete_log();
        assert!(!names.iter().any(|name| logs_death(&printed, name)), "{}: {printed}", node.name);
    }
}

fn logs_death(log: &str, name: &str) -> bool {
    log.lines().any(|line| line.contains(&format!(" {name} (")) && line.ends_with(") is dead"))
}

#[track_caller]
fn wait_until_all_alive(cluster: &Cluster) {
    until(HANG_TIMEOUT, "all see all alive", || {
        for node in &cluster.nodes {
            let members = node.admin.members()?;
            if alive(&members).len() < NODES {
                return Err(format!("{} sees {members:?}", node.name));
            }
        }
        Ok(())
    });
}
