//! The setting `read-only` on real nodes.

use std::process::Command;

use crate::harness::process::{piccolo, run, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};

fn admin(node: &Node, args: &[&str]) -> Command {
    let mut command = Command::new(piccolo());
    command.args(args).args(["--admin", &node.admin.0.to_string()]);
    command
}

fn query(node: &Node) -> Reply {
    node.connect().call(&["PICCOLO.BACKUP", "GET", "READ-ONLY"])
}

fn confirm(node: &Node) -> Reply {
    until(HANG_TIMEOUT, "read-only is in force", || match query(node) {
        number @ Reply::Integer(1..) => Ok(number),
        other => Err(format!("{other:?}")),
    })
}

#[track_caller]
fn assert_refuses_writes(node: &Node) {
    let mut client = node.connect();
    for key in ["a", "b", "c", "d", "e", "f"] {
        let reply = client.call_retrying(&["SET", key, "late"]);
        assert!(reply.error().is_some_and(|it| it.starts_with("READONLY")), "{reply:?}");
    }
    assert_eq!(client.call_retrying(&["GET", "a"]).text(), "early");
}

#[test]
#[ignore = "needs an optimized build"]
fn the_mode_comes_into_force_without_a_dead_node_which_then_obeys_it() {
    let mut cluster = Cluster::start("read-only", 3, &[]);
    assert_eq!(cluster.nodes[0].connect().call_retrying(&["SET", "a", "early"]), Reply::ok());
    assert_eq!(query(&cluster.nodes[0]), Reply::Integer(0));
    cluster.nodes[2].kill();
    run_ok(&mut admin(&cluster.nodes[0], &["config", "set", "read-only", "yes"]));
    let number = confirm(&cluster.nodes[1]);
    cluster.nodes[2].start();
    cluster.settle();
    for node in &cluster.nodes {
        assert_refuses_writes(node);
        assert_eq!(confirm(node), number);
    }
    let node = &cluster.nodes[2];
    assert!(run(&mut admin(node, &["status"])).1.contains("the cluster is read-only"));
    assert!(
        run(&mut admin(node, &["status", "--output=json"])).1.contains("\"is_read_only\": true")
    );
    assert_eq!(node.admin.metric("piccolo_cluster_read_only"), Ok(1));
    run_ok(&mut admin(node, &["config", "unset", "read-only"]));
    assert_eq!(cluster.nodes[0].connect().call_retrying(&["SET", "a", "late"]), Reply::ok());
}

#[test]
fn the_setting_works_in_a_node_that_is_compatible_with_0_7() {
    let node = Node::start_single("read-only-compatible", &["--compatible-with", "0.7.0"]);
    assert_eq!(node.connect().call(&["SET", "a", "early"]), Reply::ok());
    assert_eq!(node.connect().call(&["CONFIG", "SET", "read-only", "yes"]), Reply::ok());
    confirm(&node);
    assert_refuses_writes(&node);
}
