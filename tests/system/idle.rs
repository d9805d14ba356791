//! What a cluster costs that has nothing to do.

use std::time::Duration;

use crate::harness::process::show;
use crate::harness::wait::pass;
use crate::harness::{Cluster, Stopwatch};

/// How long it is watched.
const WATCHED: Duration = Duration::from_secs(10);
/// Bytes that a node may send to others in a second: heartbeats and probes as datagrams, and on
/// links the digests of routes, which each of its shards states.
const DATAGRAM_BYTES_A_SECOND_MAX: f64 = 1500.0;
const LINK_BYTES_A_SECOND_MAX: f64 = 15_000.0;

#[test]
fn three_idle_nodes_say_little_to_each_other() {
    let cluster = Cluster::start("idle", 3, &[]);
    cluster.settle();
    let ways = [("gossip", DATAGRAM_BYTES_A_SECOND_MAX), ("peer", LINK_BYTES_A_SECOND_MAX)];
    let sent = || -> Vec<f64> {
        let metrics = cluster.nodes.iter().map(|node| node.admin.get("/metrics").unwrap().1);
        metrics.flat_map(|text| ways.map(|(way, _)| sent(&text, way))).collect()
    };
    let (before, watch) = (sent(), Stopwatch::start());
    pass(WATCHED);
    let seconds = watch.passed().as_secs_f64();
    let each =
        sent().iter().zip(&before).map(|(now, then)| (now - then) / seconds).collect::<Vec<_>>();
    show(&format!("idle: bytes sent a second and node, as datagrams and on links: {each:.0?}\n"));
    for (each, (way, most)) in each.iter().zip(ways.iter().cycle()) {
        assert!((100.0..*most).contains(each), "{way}: {each} bytes a second");
    }
}

/// Bytes that a node has sent to others in this way.
fn sent(metrics: &str, way: &str) -> f64 {
    let name = format!("piccolo_network_transmit_bytes_total{{proto=\"{way}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}
