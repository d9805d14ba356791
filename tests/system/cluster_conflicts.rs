//! Membership conflicts: two clusters claim the same node after an operator error or a pause.

mod separation;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::harness::process::folder;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, until};

/// Starts nodes on loopback with identical flags. Any two of them bootstrap a cluster.
fn bootstrap_cluster(names: &[&str], case: &str) -> Cluster {
    let folder = folder(case);
    let nodes: Vec<_> = names.iter().map(|name| Node::new(name, &folder)).collect();
    let seeds = nodes.iter().map(|node| node.peer.to_string()).collect::<Vec<_>>().join(",");
    let flags = ["--join", &seeds, "--expect", "2"];
    let nodes = nodes.into_iter().map(|node| node.flags(flags)).collect();
    let mut cluster = Cluster { nodes, folder };
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    cluster
}

/// Waits until the node exits by itself with code 2, and returns its output.
fn wait_for_exit(node: &mut Node) -> String {
    let mut process = node.process.take().expect("the node runs");
    let status = process.wait(HANG_TIMEOUT);
    let printed = process.printed();
    assert_eq!(status.code(), Some(2), "{printed}");
    printed
}

/// Whether a write is acknowledged on a new connection.
fn accepts_write(address: SocketAddr) -> bool {
    let Ok(mut stream) = TcpStream::connect(address) else { return false };
    let mut reply = [0; 3];
    stream.set_read_timeout(Some(HANG_TIMEOUT)).expect("a timeout");
    stream.write_all(b"SET k v\r\n").is_ok()
        && stream.read_exact(&mut reply).is_ok()
        && reply == *b"+OK"
}

/// One node of three is paused while the other two are killed and bootstrap a new cluster. When the
/// paused node resumes it must exit, and the keys written in the meantime must survive.
#[test]
#[ignore = "needs an optimized build"]
fn a_stale_node_exits_and_the_new_cluster_survives() {
    let mut cluster = bootstrap_cluster(&["a", "b", "c"], "stale");
    cluster.settle();
    cluster.nodes[1].running().signal("STOP");
    for at in [0, 2] {
        cluster.nodes[at].kill();
        cluster.nodes[at].start();
    }
    for at in [0, 2] {
        cluster.nodes[at].wait_ready();
    }
    let mut client = cluster.nodes[0].connect();
    for key in 0..200 {
        assert_eq!(client.call(&["SET", &format!("k{key}"), "v"]).text(), "OK");
    }
    cluster.nodes[1].running().signal("CONT");
    let printed = wait_for_exit(&mut cluster.nodes[1]);
    assert!(
        printed.contains("of the 3 members of this node's cluster were restarted"),
        "{printed}"
    );
    for key in 0..200 {
        assert_eq!(client.call(&["GET", &format!("k{key}")]).text(), "v");
    }
    cluster.nodes[1].start();
    cluster.nodes[1].wait_ready();
    cluster.settle();
}

/// A member that is restarted with `--create` while its cluster runs exits, and prints how to join.
#[test]
#[ignore = "needs an optimized build"]
fn a_member_restarted_with_create_exits() {
    let mut cluster = Cluster::start("created", 2, &[]);
    // Node a serves until node b contacts it.
    cluster.nodes[1].running().signal("STOP");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    let address = cluster.nodes[0].client;
    until(HANG_TIMEOUT, "it serves", || {
        if accepts_write(address) { Ok(()) } else { Err("no".into()) }
    });
    let mut idle_connection = TcpStream::connect(address).expect("it serves");
    idle_connection.set_read_timeout(Some(HANG_TIMEOUT)).expect("a timeout");
    cluster.nodes[1].running().signal("CONT");
    // The node closes its client connections first. A write acknowledged after that would be lost.
    while idle_connection.read(&mut [0]).is_ok_and(|bytes| bytes > 0) {}
    while TcpStream::connect(address).is_ok() {
        assert!(!accepts_write(address), "acknowledged by a node that is at its end");
    }
    let printed = wait_for_exit(&mut cluster.nodes[0]);
    assert!(printed.contains("lists this node as its member"), "{printed}");
    let seeds = cluster.seeds();
    assert!(printed.contains(&format!("--join {seeds}")), "it says what to do: {printed}");
}

/// `--join` names members of two clusters, and both reply at once. The new node exits with an
/// error.
#[test]
#[ignore = "needs an optimized build"]
fn a_newcomer_between_two_clusters_harms_neither() {
    let (first, second) = (Cluster::start("one", 1, &[]), Cluster::start("other", 1, &[]));
    let seeds = format!("{},{}", first.seeds(), second.seeds());
    let mut newcomer = Node::new("new", &first.folder).flags(["--join", &seeds]);
    newcomer.start();
    let printed = wait_for_exit(&mut newcomer);
    assert!(printed.contains("names members of two clusters"), "{printed}");
    for cluster in [&first, &second] {
        cluster.settle();
        let printed = cluster.nodes[0].complete_log();
        assert!(!printed.contains("LOST"), "{printed}");
    }
}

/// A terminal that closes sends SIGHUP.
#[test]
fn sighup_does_not_stop_a_node() {
    let cluster = Cluster::start("hangup", 1, &[]);
    let node = &cluster.nodes[0];
    node.running().signal("HUP");
    node.running().wait_for_output("SIGHUP: there is no --cluster-key");
    assert_eq!(node.connect().call(&["PING"]).text(), "PONG");
}
