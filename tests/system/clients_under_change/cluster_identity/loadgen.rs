//! loadgen.

use std::process::Command;
use std::time::Duration;

use super::{key_count, replace_with_other_cluster, retrying};
use crate::harness::process::{folder, loadgen};
use crate::harness::wait::until_every;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Process};
use crate::loadgen::{finish_without_loss, wait_for_keys, wait_for_writes};

fn start(case: &str, args: &str) -> Process {
    let mut command = Command::new(loadgen());
    command.args(args.split(' ')).args(["--duration", "1h", "--format", "json", "-c", "6"]);
    Process::start("loadgen", command, &folder(&format!("{case}-loadgen")))
}

/// How often the running nodes have been asked for their slots.
fn slot_query_count(cluster: &Cluster) -> u32 {
    let count = |node: &Node| {
        let stats = node.connect().call(&["INFO", "commandstats"]).text();
        let (_, rest) = stats.split_once("cmdstat_cluster|slots:calls=")?;
        rest.split(',').next()?.parse::<u32>().ok()
    };
    cluster.live().filter_map(count).sum()
}

#[test]
fn verify_and_a_benchmark_send_nothing_to_another_cluster_at_the_address_of_a_member() {
    let case = "identity-loadgen";
    let mut cluster = Cluster::start(case, 3, &[]);
    // After a failure, the first leader of slot 0 is the first to be asked for the slots.
    let leader = cluster.nodes[0].admin.leaders().unwrap().remove(0);
    cluster.nodes.sort_by_key(|node| node.name == leader);
    let seed = format!("resp+cluster://{}", cluster.nodes[0].cluster_client);
    let native = format!("capnp://{} capnp://{}", cluster.nodes[0].client, cluster.nodes[2].client);
    let mut verifiers = [&seed, &native].map(|to| start(case, &format!("verify {to} --keys 50")));
    wait_for_keys(&cluster, 100);
    let _benchmark = start(case, &format!("run {seed} --keys 50 --rate 200"));
    retrying(|| if key_count(&cluster.nodes[0]) > 100 { Ok(()) } else { Err("no key yet") });

    let other = replace_with_other_cluster(&mut cluster.nodes[2], case, &[]);
    let queries_before = slot_query_count(&cluster);
    until_every(Duration::from_millis(200), HANG_TIMEOUT, "they reconnect", || {
        assert_eq!(key_count(&other), 0);
        cluster.nodes[0].connect().call(&["CLIENT", "KILL", "TYPE", "normal"]);
        let queries = slot_query_count(&cluster) - queries_before;
        if queries >= 6 { Ok(()) } else { Err(format!("{queries} queries")) }
    });
    wait_for_writes(&cluster, 500);
    assert_eq!(key_count(&other), 0);
    for verify in &mut verifiers {
        finish_without_loss(verify);
    }
}

#[test]
fn verify_stops_when_its_cluster_is_replaced() {
    for scheme in ["resp", "capnp", "resp+cluster"] {
        let case = format!("identity-verify-{scheme}");
        let mut cluster = Cluster::start(&case, 1, &[]);
        let node = &cluster.nodes[0];
        let address = if scheme == "resp+cluster" { node.cluster_client } else { node.client };
        let mut verify = start(&case, &format!("verify {scheme}://{address} --keys 50"));
        wait_for_keys(&cluster, 50);
        let other = replace_with_other_cluster(&mut cluster.nodes[0], &case, &[]);
        assert_eq!(verify.wait(HANG_TIMEOUT).code(), Some(1), "{}", verify.printed());
        assert!(verify.printed().contains("has replaced cluster"), "{}", verify.printed());
        assert_eq!(key_count(&other), 0);
    }
}

#[test]
fn a_benchmark_follows_a_recreated_cluster() {
    let case = "identity-benchmark";
    let mut node = Node::start_single(case, &[]);
    let _run =
        start(case, &format!("run resp+cluster://{} --keys 50 --rate 200", node.cluster_client));
    let has_keys = |node: &Node| if key_count(node) > 0 { Ok(()) } else { Err("no key yet") };
    retrying(|| has_keys(&node));
    let new = replace_with_other_cluster(&mut node, case, &[]);
    retrying(|| has_keys(&new));
}
