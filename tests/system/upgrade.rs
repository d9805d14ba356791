//! The released node and today's in one cluster: nodes are replaced one by one under load.
//!
//! `tests/run --full` builds the released node from its commit and names it in `PICCOLO_RELEASED`.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use piccolo_schema::key_slot::slot_of;

use crate::collections::models::{compare, planned, say, written};
use crate::harness::process::{piccolo, show};
use crate::harness::{Client, Cluster, Node, Reply, until};
use crate::loadgen::{end_without_loss, verify, wait_for_keys};

/// Keys that share a slot, beside those that are written all the time.
const TAGGED: usize = 300;
/// Of collections: so many that each node leads some.
const SIZES: [usize; 8] = [1, 2, 3, 4, 5, 6, 200, 10_000];
/// How long verify may take to read everything back.
const READ_BACK_LIMIT: Duration = Duration::from_mins(2);

/// Up one by one, one of them back and up again, with a crash and a leave while they are mixed.
#[test]
#[ignore = "the long set builds the released node"]
fn nodes_are_replaced_one_by_one_and_nothing_is_lost() {
    let released = released();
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

#[test]
#[ignore = "the long set builds the released node"]
fn collections_are_refused_until_the_last_released_node_is_replaced() {
    let mut cluster = Cluster::start_as("upgrade-refused", 3, &[], &released());
    (0..2).for_each(|at| replace(&mut cluster, at, &piccolo()));
    let mut client = cluster.nodes[0].connect();
    for command in planned(&SIZES).1 {
        let reply = say(&mut client, &command);
        assert!(reply.text().contains("upgrade every node first"), "{command:.40}: {reply:?}");
    }
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    replace(&mut cluster, 2, &piccolo());
    compare(&mut cluster.nodes[2].connect(), &written(&mut client, &SIZES));
}

#[test]
#[ignore = "the long set builds the released node"]
fn a_released_node_that_joins_gets_no_slot_with_collections() {
    let mut cluster = Cluster::start("upgrade-late", 3, &[]);
    let (mut client, admin) = (cluster.nodes[0].connect(), cluster.nodes[0].admin);
    let mut models = written(&mut client, &SIZES);
    let slots: Vec<usize> =
        models.iter().map(|model| slot_of(model.key.as_bytes()).index()).collect();
    let late = Node::new("d", &cluster.folder).program(&released());
    cluster.nodes.push(late.flags(["--join", &cluster.seeds()]));
    cluster.nodes[3].start();
    until(READ_BACK_LIMIT, "it has all other slots that are meant for it", || {
        for model in &mut models {
            assert_eq!(say(&mut client, &model.change()).error(), None, "{}", model.key);
        }
        let (leaders, wished) = (admin.leaders()?, admin.wished()?);
        assert!(slots.iter().all(|slot| leaders[*slot] != "d"));
        let astray: Vec<usize> =
            (0..leaders.len()).filter(|at| leaders[*at] != wished[*at]).collect();
        let is_done = !astray.is_empty() && astray.iter().all(|slot| slots.contains(slot));
        is_done.then_some(()).ok_or(format!("{} slots are astray", astray.len()))
    });
    let printed = cluster.nodes[3].running().printed();
    assert!(!printed.contains("cannot be read"), "{printed}");
    cluster.nodes[1].kill();
    compare(&mut client, &models);
    cluster.nodes[1].start();
    replace(&mut cluster, 3, &piccolo());
    compare(&mut cluster.nodes[3].connect(), &models);
}

#[test]
#[ignore = "the long set builds the released node"]
fn collections_pass_a_released_node_by_when_their_holder_stops() {
    let flags = ["--replicas", "1"];
    let mut cluster = Cluster::start("upgrade-passed", 2, &flags);
    let models = written(&mut cluster.nodes[0].connect(), &SIZES);
    let late = Node::new("c", &cluster.folder).program(&released());
    cluster.nodes.push(late.flags(["--join", &cluster.seeds()]));
    cluster.nodes[2].start();
    until(READ_BACK_LIMIT, "it leads a slot", || {
        let leads = cluster.nodes[0].admin.leaders()?.iter().any(|leader| leader == "c");
        leads.then_some(()).ok_or("none".to_owned())
    });
    cluster.nodes[0].stop();
    compare(&mut cluster.nodes[1].connect(), &models);
}

fn released() -> PathBuf {
    env::var_os("PICCOLO_RELEASED").expect("the released node").into()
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
