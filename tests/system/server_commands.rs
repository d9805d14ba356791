//! SAVE, SHUTDOWN SAFE and CLUSTERSCAN on a cluster.

use std::collections::BTreeSet;

use crate::harness::process::folder;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Reply, until};
use crate::outage::{PRELOADED_KEYS, start_preloaded, started_with};

/// All keys that CLUSTERSCAN returns, if each call goes to the next node.
fn scan(cluster: &Cluster, options: &[&str]) -> BTreeSet<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), BTreeSet::new());
    for node in cluster.nodes.iter().cycle() {
        let words = [&["CLUSTERSCAN", &cursor], options].concat();
        let reply = Client::connect(node.cluster_client).call_retrying(&words);
        let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
        let Reply::Array(page) = &parts[1] else { panic!("{reply:?}") };
        keys.extend(page.iter().map(Reply::text));
        cursor = parts[0].text();
        if cursor == "0" {
            break;
        }
    }
    keys
}

#[test]
#[ignore = "needs an optimized build"]
fn clusterscan_continues_at_any_node() {
    let cluster = start_preloaded(&["a", "b", "c"], "never");
    assert_eq!(scan(&cluster, &["COUNT", "200"]).len(), PRELOADED_KEYS);
    cluster.nodes[0].connect().call_retrying(&["MSET", "{a}1", "", "{a}2", "", "{b}", ""]);
    let found = scan(&cluster, &["COUNT", "1", "SLOT", "15495", "MATCH", "{*"]);
    assert_eq!(Vec::from_iter(found), ["{a}1", "{a}2"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_save_advances_lastsave_on_every_node_and_fails_without_a_majority() {
    let mut cluster = start_preloaded(&["a", "b", "c"], "never");
    let mut client = cluster.nodes[0].connect();
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let written_at = now();
    until(HANG_TIMEOUT, "the next second", || {
        (now() > written_at).then_some(()).ok_or(String::new())
    });
    assert_eq!(client.call_retrying(&["BGSAVE"]).text(), "Background saving started");
    for node in &cluster.nodes {
        let saved = node.connect().call(&["LASTSAVE"]);
        assert!(matches!(saved, Reply::Integer(at) if at > written_at), "{saved:?}");
    }
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    assert!(client.call(&["SAVE"]).error().is_some());
}

#[test]
#[ignore = "needs an optimized build"]
fn shutdown_safe_stops_one_of_three_nodes_but_not_a_second() {
    let cluster = Cluster::start("shutdown-safe", 3, &[]);
    until(HANG_TIMEOUT, "the first node accepts", || {
        let reply = cluster.nodes[0].connect().try_call(&["SHUTDOWN", "SAFE"]);
        reply.map_or(Ok(()), |refusal| Err(format!("{refusal:?}")))
    });
    until(HANG_TIMEOUT, "the first node exits", || {
        std::net::TcpStream::connect(cluster.nodes[0].admin.0)
            .map_or(Ok(()), |_| Err(String::new()))
    });
    let reply = cluster.nodes[1].connect().call(&["SHUTDOWN", "SAFE"]);
    assert!(reply.error().is_some_and(|it| it.contains("or moves, or add FORCE")), "{reply:?}");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_save_fails_while_the_only_replica_of_a_slot_is_down() {
    let mut cluster = started_with(&["a", "b", "c"], &["--replicas", "1"], folder("save"));
    let mut client = cluster.nodes[0].connect();
    assert_eq!(client.call_retrying(&["SAVE"]), Reply::ok());
    cluster.nodes[2].kill();
    until(HANG_TIMEOUT, "the node is known to be down", || {
        let reply = client.call(&["SAVE"]);
        assert_ne!(reply, Reply::ok());
        reply.text().contains("no live leader").then_some(()).ok_or(reply.text())
    });
    // This node has had no save that timed out.
    let mut client = cluster.nodes[1].connect();
    assert!(client.call(&["BGSAVE"]).error().is_some());
    assert!(client.call(&["INFO", "persistence"]).text().contains("rdb_last_bgsave_status:err"));
}
