//! An address passes to a node of another cluster, or a whole cluster is created again.

mod client;
mod command_line;
mod gateway;
mod loadgen;

use crate::harness::process::folder;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};

/// A user who may run neither `INFO` nor any other administrative command.
const USER: [&str; 8] = ["ACL", "SETUSER", "ada", "on", ">pw", "~*", "&*", "+@all"];

fn add_user(node: &Node) {
    assert_eq!(node.connect().call_retrying(&[&USER[..], &["-@dangerous"]].concat()), Reply::ok());
}

/// Kills `old`, and creates a cluster of one node on its ports for clients.
fn replace_with_other_cluster(old: &mut Node, case: &str, flags: &[&str]) -> Node {
    old.kill();
    let mut new = Node::new("other", &folder(&format!("{case}-other")));
    (new.client, new.cluster_client) = (old.client, old.cluster_client);
    new.add_flags([&["--create"], flags].concat());
    new.start();
    new.wait_ready();
    new
}

/// Kills all nodes. The new cluster has the address of the first one only.
fn recreate(cluster: &mut Cluster, case: &str, flags: &[&str]) -> Node {
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    replace_with_other_cluster(&mut cluster.nodes[0], case, flags)
}

fn key_count(node: &Node) -> i64 {
    match node.connect().call_retrying(&["DBSIZE"]) {
        Reply::Integer(count) => count,
        reply => panic!("{}", reply.text()),
    }
}

/// Repeats a call that may fail while the cluster elects leaders, or a client waits to follow.
#[track_caller]
fn retrying<T, E: ToString>(mut call: impl FnMut() -> Result<T, E>) -> T {
    until(HANG_TIMEOUT, "the call succeeds", || call().map_err(|error| error.to_string()))
}
