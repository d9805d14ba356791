//! The guide's Rust examples, which `tests/compat/rust-clients` compiles.

use std::process::Command;

use crate::harness::process::{run_ok, rust_clients};
use crate::harness::{Cluster, Reply};

#[test]
fn the_compiled_examples_match_the_guide() {
    let blocks = include_str!("../../docs/applications/clients.md").split("```");
    let lines = blocks.filter_map(|block| block.strip_prefix("rust")).flat_map(str::lines);
    for line in lines.filter(|line| !line.contains("://")) {
        assert!(include_str!("../compat/rust-clients/src/guide.rs").contains(line), "{line}");
    }
}

#[test]
#[ignore = "needs piccolo-rust-clients"]
fn each_example_connects_and_increments() {
    let cluster = Cluster::start("guide-in-rust", 2, &["--replicas", "1"]);
    let [a, b] = [0, 1].map(|at| &cluster.nodes[at]);
    let addresses = [a.client, a.cluster_client, b.cluster_client].map(|at| at.to_string());
    run_ok(Command::new(rust_clients()).arg("guide").args(addresses));
    assert_eq!(cluster.nodes[0].connect().call(&["GET", "n"]), Reply::bulk(b"4"));
}
