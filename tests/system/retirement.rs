//! A member that the cluster has retired returns without an operator.

use std::fs;

use crate::harness::process::folder;
use crate::harness::{Cluster, HANG_TIMEOUT, until};
use crate::leave_by_name::{assert_keys, assert_leave, write_keys};

const STORE: [&str; 1] = ["--data-dir"];
const CACHE: [&str; 3] = ["--cache", "--max-memory=64m", "--members-dir"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    Kept,
    Lost,
}

#[test]
#[ignore = "needs an optimized build"]
fn a_retired_node_returns_with_its_disk() {
    assert_returns(&STORE, Disk::Kept);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_retired_node_returns_without_its_disk() {
    assert_returns(&STORE, Disk::Lost);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_retired_node_of_a_cache_returns_with_its_disk() {
    assert_returns(&CACHE, Disk::Kept);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_retired_node_of_a_cache_returns_without_its_disk() {
    assert_returns(&CACHE, Disk::Lost);
}

/// Node c crashes, is replaced by d, and returns once it is retired. Then a leaves and b crashes,
/// so d has a majority only with c. The last of the `flags` takes the node's directory.
fn assert_returns(flags: &[&str], disk: Disk) {
    let is_store = flags == STORE;
    let root = folder("retirement-data");
    let directory = |name: &str| root.join(name).to_str().unwrap().to_owned();
    let flags = [&["--down-grace=3", "--shards=1"], flags].concat();
    let mut cluster = Cluster::start_with("retirement", 3, &flags, |node| {
        node.add_flags([directory(&node.name).as_str()]);
    });
    write_keys(&cluster.nodes[0], "old");
    cluster.nodes[2].kill();
    cluster.add(&[&flags[..], &[&directory("d")]].concat());
    wait_for_log(&cluster, "c is retired");
    cluster.settle();
    assert_leave(cluster.nodes[0].admin.0, &["c"], 1, "c is retired, and has no slots");
    write_keys(&cluster.nodes[0], "new");

    if disk == Disk::Lost {
        fs::remove_dir_all(directory("c")).unwrap();
    }
    cluster.nodes[2].start();
    wait_for_log(&cluster, "c has returned");
    cluster.settle();
    assert_keys(&cluster.nodes[2], "new");

    assert_leave(cluster.nodes[2].admin.0, &["a", "--wait=600"], 0, "a has left");
    assert!(cluster.nodes[0].process.take().unwrap().wait(HANG_TIMEOUT).success());
    cluster.settle();
    cluster.nodes[1].kill();
    if is_store {
        assert_keys(&cluster.nodes[2], "new");
    }
    write_keys(&cluster.nodes[3], "last");
    assert_keys(&cluster.nodes[2], "last");
}

/// Waits until a running node has logged `text`.
#[track_caller]
fn wait_for_log(cluster: &Cluster, text: &str) {
    until(HANG_TIMEOUT, &format!("a node logs {text:?}"), || {
        let is_logged = cluster.live().any(|node| node.running().printed().contains(text));
        is_logged.then_some(()).ok_or(String::new())
    });
}
