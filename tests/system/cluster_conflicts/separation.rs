//! Cluster names and passwords keep a real node out of a cluster that it was not meant for.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use crate::collections::models::call_line;
use crate::harness::process::{folder, piccolo, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};

const NAMED: [&str; 2] = ["--cluster-name=production", "--requirepass=production"];

#[test]
fn a_node_with_another_name_or_password_exits_and_both_sides_say_why() {
    let cluster = Cluster::start("separation-refused", 1, &NAMED);
    for (flags, reason) in [
        (
            "--cluster-name=staging --requirepass=production",
            "has the cluster name production, and this node has staging",
        ),
        ("--requirepass=staging", "shares no password with this node"),
        ("--cluster-name=production", "shares no password with this node"),
    ] {
        assert_refused(&cluster, &cluster.seeds(), flags, reason);
    }
    let member = &cluster.nodes[0];
    member.running().wait_for_output("has the cluster name staging, and this node has production");
    member.running().wait_for_output("shares no password with this node");
    assert_eq!(member.admin.members().unwrap().len(), 1);
}

#[test]
fn a_node_joins_with_the_configured_password_and_not_with_one_from_a_command() {
    let cluster = Cluster::start("separation-changed", 1, &["--requirepass=flag"]);
    let mut client = cluster.nodes[0].connect();
    for line in ["AUTH flag", "CONFIG SET requirepass set"] {
        assert_eq!(call_line(&mut client, line), Reply::ok(), "{line}");
    }
    let seed = cluster.seeds();
    assert_refused(&cluster, &seed, "--requirepass=set", "shares no password with this node");
    let mut node = Node::new("b", &cluster.folder).flags(["--join", &seed, "--requirepass=flag"]);
    node.start();
    node.running().wait_for_output("entered");
}

#[test]
fn a_member_with_the_key_that_restarts_with_another_password_is_reported() {
    let key = folder("separation-key").join("cluster.key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let key = format!("--cluster-key={}", key.display());
    let mut cluster = Cluster::start("separation-restart", 3, &[NAMED[0], NAMED[1], &key]);
    cluster.nodes[1].stop();
    cluster.nodes[1].set_flag("--requirepass", "staging");
    cluster.rejoin(1);
    cluster.nodes[1].wait_ready();
    let text = "--requirepass differs (a password on a, c; another password on b)";
    until(HANG_TIMEOUT, "status reports it", || {
        let status = status(&cluster.nodes[0]);
        (status.starts_with("OK") && status.contains(text)).then_some(()).ok_or(status)
    });
}

/// The stage of that name runs these tests with each release.
mod upgrade {
    use super::*;

    #[test]
    #[ignore = "needs a released node in PICCOLO_RELEASED"]
    fn released_nodes_without_a_name_and_named_nodes_join_each_other() {
        let released = PathBuf::from(env::var_os("PICCOLO_RELEASED").expect("the released node"));
        let start_released = |node: &mut Node| node.set_program(&released);
        let mut cluster =
            Cluster::start_with("separation-released", 1, &NAMED[1..], start_released);
        let named = cluster.add(&NAMED);
        let seed = cluster.nodes[named].peer.to_string();
        let mut old = Node::new("old", &cluster.folder).flags(["--join", &seed, NAMED[1]]);
        start_released(&mut old);
        old.start();
        old.wait_ready();
        assert_refused(&cluster, &cluster.seeds(), "--requirepass=staging", "shares no password");
    }
}

#[track_caller]
fn assert_refused(cluster: &Cluster, seeds: &str, flags: &str, reason: &str) {
    let mut stranger =
        Node::new("stranger", &cluster.folder).flags(["--join", seeds]).flags(flags.split(' '));
    stranger.start();
    let status = stranger.process.as_mut().unwrap().wait(HANG_TIMEOUT);
    let printed = stranger.running().printed();
    assert_eq!(status.code(), Some(2), "{printed}");
    assert!(printed.lines().last().is_some_and(|line| line.contains(reason)), "{printed}");
}

fn status(node: &Node) -> String {
    let admin = format!("--admin={}", node.admin.0);
    run_ok(Command::new(piccolo()).args(["status", &admin]))
}
