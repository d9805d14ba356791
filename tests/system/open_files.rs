//! A node with a low file descriptor limit, and more clients than it has descriptors for.

use std::net::TcpStream;

use crate::harness::process::{folder, show};
use crate::harness::{Client, HANG_TIMEOUT, Node, Reply, Stopwatch, until};

/// Sets the hard limit too, so that the node cannot raise it.
const ULIMIT_PREFIX: [&str; 4] = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"];
/// More clients than the node's limit, but few enough for this process, whose limit may be low too.
const CLIENTS: usize = 400;
/// The maximum number of lines that the node may log about the refused connections.
const LINES_MAX: usize = 4;

#[test]
#[ignore = "needs an optimized build"]
fn a_flood_of_clients_leaves_descriptors_for_peers_and_operators() {
    let folder = folder("files");
    let mut crowded = Node::new("a", &folder).command_prefix(&ULIMIT_PREFIX).flags(["--create"]);
    crowded.start();
    crowded.wait_ready();
    let mut first = crowded.connect();
    assert_eq!(first.call(&["SET", "k", "v"]), Reply::ok());
    let lines = crowded.complete_log().lines().count();
    let held: Vec<TcpStream> =
        (0..CLIENTS).map(|_| TcpStream::connect(crowded.client).unwrap()).collect();

    // Both are answered while every connection is still held.
    let watch = Stopwatch::start();
    let refused = Client::connect(crowded.client).receive().unwrap();
    assert_eq!(refused.error(), Some("ERR max number of clients reached"));
    crowded.admin.ready().unwrap();
    show(&format!("open files: a client and an operator were answered in {:?}\n", watch.elapsed()));

    let seed = crowded.peer.to_string();
    let mut peer_node = Node::new("b", &folder).flags(["--join", &seed]);
    peer_node.start();
    peer_node.wait_ready();
    assert_eq!(peer_node.connect().call_retrying(&["GET", "k"]), Reply::bulk(b"v"));
    let output = crowded.complete_log();
    let about_files = output.lines().skip(lines).filter(|line| line.contains("connection")).count();
    assert!(about_files <= LINES_MAX, "{output}");

    drop(held);
    until(HANG_TIMEOUT, "there is room for a client", || {
        match crowded.connect().try_call(&["PING"]) {
            Ok(Reply::Simple(pong)) => Ok(pong),
            other => Err(format!("{other:?}")),
        }
    });
}
