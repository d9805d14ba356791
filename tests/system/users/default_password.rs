//! The default user's password, where a node's `--requirepass` meets the cluster's users.

use std::fs;
use std::process::Command;

use super::{assert_error, call_ok, connect_as};
use crate::collections::models::call_line;
use crate::harness::process::{folder, run_ok};
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, ports, until};

/// The flags of a node with the password `secret`, a directory, and an ACL file with `users`.
fn flags(test: &str, users: &str) -> [String; 3] {
    let root = folder(&format!("{test}-files"));
    fs::write(root.join("users.acl"), users).unwrap();
    [
        "--requirepass=secret".to_owned(),
        format!("--aclfile={}/users.acl", root.display()),
        format!("--data-dir={}/data", root.display()),
    ]
}

fn start(test: &str, users: &str) -> Node {
    Node::start_single(test, &flags(test, users).each_ref().map(String::as_str))
}

/// There, CONFIG SET changes only the node.
fn connect_to_cluster_port(node: &Node, user: &str) -> Client {
    let mut client = Client::try_connect(node.cluster_client).unwrap();
    call_ok(&mut client, &format!("AUTH {user} secret"));
    client
}

#[track_caller]
fn assert_needs(node: &Node, password: &str) {
    let mut client = node.connect();
    assert_error(&call_line(&mut client, "GET k"), "NOAUTH");
    call_ok(&mut client, &format!("AUTH {password}"));
}

#[test]
fn nopass_in_an_acl_file_opens_no_node_that_has_a_password() {
    let node = start("password-nopass", "user default on nopass ~* &* +@all");
    assert_needs(&node, "secret");
    call_ok(&mut connect_as(&node, "default"), "ACL LOAD");
    assert_needs(&node, "secret");
}

#[test]
fn acl_save_keeps_a_changed_password_and_leaves_a_configured_one_to_its_node() {
    let mut node = start("password-save", "");
    for (lines, expected) in [
        (["ACL SAVE", "CONFIG SET requirepass unsaved"], "secret"),
        (["CONFIG SET requirepass saved", "ACL SAVE"], "saved"),
    ] {
        let mut admin = connect_to_cluster_port(&node, "default");
        for line in lines {
            call_ok(&mut admin, line);
        }
        node.kill();
        node.start();
        node.wait_ready();
        assert_needs(&node, expected);
    }
}

#[test]
fn before_a_node_has_joined_only_its_own_password_gives_access_to_that_password() {
    let flags = flags("password-unconfirmed", "user former on >secret +@all");
    let mut node = Node::new("a", &folder("password-unconfirmed"))
        .flags(flags.iter().map(String::as_str))
        .flags([&format!("--join=127.0.0.1:{}", ports::free()), "--leader-wait=100"]);
    node.start();
    until(HANG_TIMEOUT, "it listens", || {
        Client::try_connect(node.client).map_err(|error| error.to_string())
    });
    let [mut former, mut operator] =
        ["former", "default"].map(|user| connect_to_cluster_port(&node, user));
    assert_eq!(call_line(&mut former, "CONFIG GET maxmemory").error(), None);
    for line in
        ["CONFIG GET Req*", "CONFIG SET timeout 0 protected-mode no", "CONFIG SET RequirePass new"]
    {
        assert_error(&call_line(&mut former, line), "CLUSTERDOWN");
        assert_eq!(call_line(&mut operator, line).error(), None, "{line}");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn removing_the_password_of_the_cluster_brings_back_no_earlier_one() {
    let cluster = Cluster::start("password-former", 2, &["--replicas=1"]);
    let [mut first, mut second] = [0, 1].map(|at| cluster.nodes[at].connect());
    call_ok(&mut second, "SET k 1");
    call_ok(&mut first, "ACL SETUSER default >initial");
    call_ok(&mut first, "CONFIG SET requirepass former");
    call_ok(&mut second, "CONFIG SET requirepass latest");
    assert_needs(&cluster.nodes[0], "latest");
    assert_eq!(second.call_retrying(&["CONFIG", "SET", "requirepass", ""]).error(), None);
    call_ok(&mut cluster.nodes[0].connect(), "SET k 2");
}

#[test]
fn the_process_list_shows_neither_password() {
    let flags = ["--requirepass", "hunter1", "--requirepass-alternate=hunter2"];
    let node = Node::start_single("password-list", &flags);
    let pid = node.running().pid().to_string();
    let line = run_ok(Command::new("ps").args(["-ww", "-o", "args=", "-p", &pid]));
    assert!(line.contains(" serve ") && !line.contains("hunter"), "{line}");
    assert_needs(&node, "hunter2");
}
