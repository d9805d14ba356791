//! The released node and today's in one cluster: nodes are replaced one by one under load.
//!
//! `tests/run --full` builds the released node from its commit and names it in `PICCOLO_RELEASED`.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::process::{piccolo, show};
use crate::harness::{Client, Cluster, Node, Reply};
use crate::loadgen::{end_without_loss, verify, wait_for_keys};

/// Keys that share a slot, beside those that are written all the time.
const TAGGED: usize = 300;
/// How long verify may take to read everything back.
const READ_BACK_LIMIT: Duration = Duration::from_mins(2);

/// Up one by one, one of them back and up again, with a crash and a leave while they are mixed.
#[test]
#[ignore = "the long set builds the released node"]
fn nodes_are_replaced_one_by_one_and_nothing_is_lost() {
    let released = PathBuf::from(env::var_os("PICCOLO_RELEASED").expect("the released node"));
    let mut cluster = Cluster::start_as("upgrade", 3, &[], &released);
    write_tagged(&mut cluster.nodes[0].connect());
    let mut verify = verify(&cluster, "upgrade", &[]);
    wait_for_keys(&cluster, 2000 + TAGGED as i64);
    replace(&mut cluster, 0, &piccolo());
    every_client_finds_all(&cluster);
    for reply in try_what_is_new(&cluster.nodes[0]) {
        assert!(reply.text().contains("upgrade every node first"), "{reply:?}");
    }
    // Crashed, and started again as what it was not before.
    cluster.nodes[1].kill();
    replace(&mut cluster, 1, &piccolo());
    every_client_finds_all(&cluster);
    replace(&mut cluster, 0, &released);
    every_client_finds_all(&cluster);
    for at in [2, 0] {
        replace(&mut cluster, at, &piccolo());
        every_client_finds_all(&cluster);
    }
    assert_eq!(
        try_what_is_new(&cluster.nodes[0]),
        [Reply::ok(), Reply::Integer(1), Reply::Integer(0)]
    );
    let found = end_without_loss(&mut verify, READ_BACK_LIMIT);
    for node in &cluster.nodes {
        let printed = node.running().printed();
        assert!(!printed.contains("cannot be read"), "{}: {printed}", node.name);
    }
    show(&format!("upgrade: {} writes acknowledged\n", found["acknowledged"]));
}

fn try_what_is_new(node: &Node) -> [Reply; 3] {
    let commands: [&[&str]; 3] =
        [&["SELECT", "1"], &["EVAL", "return 1", "1", "k"], &["MOVE", "k", "2"]];
    commands.map(|command| node.connect().call(command))
}

/// Stops a node, if it runs, and starts it anew as `program`.
#[track_caller]
fn replace(cluster: &mut Cluster, at: usize, program: &Path) {
    if cluster.nodes[at].process.is_some() {
        cluster.nodes[at].stop();
    }
    let (seeds, old) = (cluster.seeds(), &cluster.nodes[at]);
    let addresses = [old.client, old.cluster_client, old.peer, old.admin.0];
    let node = Node::at(&old.name, addresses, &cluster.folder).program(program);
    cluster.nodes[at] = node.flags(["--join", seeds.as_str()]);
    cluster.nodes[at].start();
    cluster.nodes[at].wait_ready();
    cluster.settle();
}

#[track_caller]
fn write_tagged(client: &mut Client) {
    let sets: Vec<_> = (0..TAGGED).map(|at| ["SET".to_owned(), tagged(at), "1".into()]).collect();
    assert!(client.call_all(&sets).iter().all(|reply| *reply == Reply::ok()));
}

fn tagged(at: usize) -> String {
    format!("{{shop}}:{at}")
}

/// A transaction at each node, and a scan that asks another one for each page.
#[track_caller]
fn every_client_finds_all(cluster: &Cluster) {
    let mut clients: Vec<Client> = cluster.nodes.iter().map(Node::connect).collect();
    for client in &mut clients {
        assert_eq!(client.call(&["MULTI"]), Reply::ok());
        for command in [["INCR", "{shop}:0"], ["DECR", "{shop}:0"]] {
            assert_eq!(client.call(&command).text(), "QUEUED");
        }
        let done = Reply::Array(vec![Reply::Integer(2), Reply::Integer(1)]);
        assert_eq!(client.call(&["EXEC"]), done);
    }
    let (mut cursor, mut found, mut pages) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let scan = ["SCAN", cursor.as_str(), "MATCH", "{shop}:*", "COUNT", "7"];
        let reply = clients[pages % 3].call(&scan);
        let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
        let [next, Reply::Array(keys)] = &parts[..] else { panic!("{reply:?}") };
        (cursor, pages) = (next.text(), pages + 1);
        found.extend(keys.iter().map(Reply::text));
        assert!(pages < 20_000, "a scan without end");
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    found.dedup();
    assert_eq!(found.len(), TAGGED);
}
