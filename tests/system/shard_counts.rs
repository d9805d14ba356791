//! Nodes with many shards, and with unequal numbers of them.

use crate::harness::process::folder;
use crate::harness::tls::Certificates;
use crate::harness::{Cluster, Node, Reply, cpu};

#[test]
#[ignore = "needs an optimized build"]
fn an_empty_node_with_many_shards_is_small() {
    let _cpu = cpu::reserve();
    for (shards, mib_max) in [("63", 160), ("191", 400)] {
        let data = folder(&format!("shards-{shards}")).join("data").display().to_string();
        let node = Node::start_single("shards-memory", &["--shards", shards, "--data-dir", &data]);
        assert_eq!(node.connect().call_retrying(&["GET", "k"]).error(), None);
        let mib = node.running().resident_bytes_peak() >> 20;
        assert!(mib <= mib_max, "{mib} MiB with {shards} shards");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn nodes_with_unequal_shard_counts_replicate_over_tls() {
    let (_cpu, certificates) = (cpu::reserve(), Certificates::new());
    let mut cluster = Cluster::start_with("shards-unequal", 3, &[], |node| {
        node.add_flags([if node.name == "c" { "--shards=6" } else { "--shards=16" }]);
        certificates.secure(node);
    });
    let keys: Vec<String> = (0..1000).map(|key| key.to_string()).collect();
    let sets: Vec<_> = keys.iter().map(|key| ["SET", key, key]).collect();
    for reply in cluster.nodes[0].connect().call_all(&sets) {
        assert_eq!(reply, Reply::ok());
    }
    cluster.nodes[0].kill();
    for mut client in cluster.live().map(Node::connect) {
        for key in &keys {
            assert_eq!(client.call_retrying(&["GET", key]), Reply::bulk(key.as_bytes()));
        }
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn one_of_many_shards_may_use_most_of_the_memory() {
    let node = Node::start_single("shards-share", &["--shards=16", "--max-memory=32m"]);
    let (mut client, value) = (node.connect(), "v".repeat(8 << 20));
    for key in ["{a}1", "{a}2", "{a}3"] {
        assert_eq!(client.call_retrying(&["SET", key, &value]), Reply::ok());
    }
}
