//! Crash recovery from disk: one node, or three at once, are killed under load and restarted with
//! the same command lines.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use std::{fs, thread};

use crate::harness::process::{folder, piccolo, run, show, unpack_fixture};
use crate::harness::wait::sleep_for;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, Stopwatch, until};

const COUNTERS: [&str; 8] = ["k", "k1", "k2", "k3", "k4", "k5", "k6", "k7"];

/// Keys that are written once, most of them in different slots.
pub(crate) const PRELOADED_KEYS: usize = 2000;

fn started(names: &[&str], sync: &str, folder: PathBuf) -> Cluster {
    started_with(names, &["--sync", sync], folder)
}

/// Starts a settled cluster whose command lines differ only in name, ports and data directory.
pub(crate) fn started_with(names: &[&str], flags: &[&str], folder: PathBuf) -> Cluster {
    let cluster = launched(names, flags, folder);
    cluster.settle();
    cluster
}

fn launched(names: &[&str], flags: &[&str], folder: PathBuf) -> Cluster {
    let nodes: Vec<Node> = names.iter().map(|name| Node::new(name, &folder)).collect();
    let seeds: Vec<String> = nodes.iter().map(|node| node.peer.to_string()).collect();
    let (seeds, expect) = (seeds.join(","), names.len().to_string());
    let start =
        if names.len() == 1 { &["--create"][..] } else { &["--join", &seeds, "--expect", &expect] };
    let nodes = nodes.into_iter().map(|node| {
        let data = folder.join(&node.name);
        node.paced().flags([start, flags, &["--data-dir", data.to_str().unwrap()]].concat())
    });
    let mut cluster = Cluster { nodes: nodes.collect(), folder };
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster
}

/// Starts a cluster with data directories, and writes the preloaded keys.
pub(crate) fn start_preloaded(names: &[&str], sync: &str) -> Cluster {
    let cluster = started(names, sync, folder("outage"));
    let pairs = (0..2 * PRELOADED_KEYS).map(|at| (at / 2).to_string());
    let words: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
    assert_eq!(cluster.nodes[0].connect().call(&words), Reply::ok());
    cluster
}

/// Returns a client once all preloaded keys can be read through the node.
pub(crate) fn wait_until_served(node: &Node) -> Client {
    let keys = || (0..PRELOADED_KEYS).map(|at| at.to_string());
    let words: Vec<String> = std::iter::once("MGET".to_owned()).chain(keys()).collect();
    let (client, values) = until(HANG_TIMEOUT, "every key is served", || {
        let mut client = Client::try_connect(node.client).map_err(|_| node.running().printed())?;
        match client.call(&words) {
            Reply::Array(values) => Ok((client, values)),
            other => Err(format!("{other:?}\n{}", node.running().printed())),
        }
    });
    assert!(values.into_iter().eq(keys().map(|key| Reply::bulk(key.as_bytes()))), "keys are lost");
    client
}

/// Increments `key` until the node is gone, and publishes each acknowledged number in `last`.
/// Returns the numbers with the times of their acknowledgment.
fn count(
    address: SocketAddr,
    key: &str,
    last: &AtomicI64,
    watch: Stopwatch,
) -> Vec<(i64, Duration)> {
    let (mut client, mut acknowledged) = (Client::connect(address), Vec::new());
    while let Ok(reply) = client.try_call(&["INCR", key]) {
        if let Reply::Integer(number) = reply {
            acknowledged.push((number, watch.elapsed()));
            last.store(number, Ordering::Relaxed);
        }
    }
    acknowledged
}

/// Writes a marker to the slot of each counter, and waits until a majority of the nodes have it in
/// their WAL files. Whatever a slot acknowledged before its marker is then in those files too.
fn wait_for_wal(cluster: &Cluster) {
    /// More than the preallocated zeros at the end of a WAL file, which new blocks overwrite.
    const PREALLOCATED_BYTES: usize = 1 << 20;
    static NEXT: AtomicI64 = AtomicI64::new(0);
    let files = |node: &Node| fs::read_dir(cluster.folder.join(&node.name)).unwrap().flatten();
    // A WAL has many megabytes after some kills, and only its end can hold the markers.
    let lengths: BTreeMap<PathBuf, usize> = (cluster.nodes.iter().flat_map(files))
        .filter_map(|file| Some((file.path(), file.metadata().ok()?.len() as usize)))
        .collect();
    let mut client = cluster.nodes[0].connect();
    let markers = COUNTERS.map(|key| {
        let marker = format!("<marker {}>", NEXT.fetch_add(1, Ordering::Relaxed));
        assert_eq!(
            client.call_retrying(&["SET", &format!("{{{key}}}marker"), &marker]),
            Reply::ok()
        );
        marker
    });
    let wal = |node: &Node| -> String {
        let appended = files(node).filter_map(|file| {
            let bytes = fs::read(file.path()).ok()?;
            let length = lengths.get(&file.path()).copied().unwrap_or(0);
            let before = length.saturating_sub(PREALLOCATED_BYTES);
            Some(String::from_utf8_lossy(bytes.get(before..)?).into_owned())
        });
        appended.collect()
    };
    until(HANG_TIMEOUT, "the markers are in the WAL", || {
        let wals: Vec<String> = cluster.nodes.iter().map(wal).collect();
        let replicas = |marker: &str| wals.iter().filter(|wal| wal.contains(marker)).count();
        let missing = markers.iter().find(|marker| replicas(marker) <= wals.len() / 2);
        missing.map_or(Ok(()), |marker| Err(format!("{marker} is missing")))
    });
}

/// The outcome of killing all nodes once.
struct Kill {
    writes: usize,
    /// The age of the oldest acknowledged write that was lost.
    lost: Option<Duration>,
    /// The time from the restart until all keys were served.
    down: Duration,
}

/// Kills all nodes `after` some more load, and asserts that no write is lost that was in the WAL.
fn kill_under_load(cluster: &mut Cluster, after: Duration) -> Kill {
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.client).collect();
    let (watch, lasts) = (Stopwatch::start(), Arc::new(COUNTERS.map(|_| AtomicI64::new(0))));
    // Not scoped: after a failed assertion the counters run until the nodes are dropped.
    let counter = |at: usize| {
        let (address, lasts) = (addresses[at % addresses.len()], Arc::clone(&lasts));
        thread::spawn(move || count(address, COUNTERS[at], &lasts[at], watch))
    };
    let counters: Vec<_> = (0..COUNTERS.len()).map(counter).collect();
    let logged = until(HANG_TIMEOUT, "every counter is incremented", || {
        let lasts = lasts.each_ref().map(|last| last.load(Ordering::Relaxed));
        if lasts.contains(&0) { Err(format!("{lasts:?}")) } else { Ok(lasts) }
    });
    wait_for_wal(cluster);
    sleep_for(after);
    cluster.kill_all();
    let counted: Vec<_> = counters.into_iter().map(|counter| counter.join().unwrap()).collect();
    let end = counted.iter().flatten().map(|(_, time)| *time).max().unwrap_or_default();
    let started = Stopwatch::start();
    cluster.nodes.iter_mut().for_each(Node::start);
    let (mut client, down) = (wait_until_served(&cluster.nodes[0]), started.elapsed());
    let lost = COUNTERS.iter().zip(&counted).zip(logged).filter_map(|((key, counted), logged)| {
        let reply = client.call_retrying(&["INCRBY", key, "0"]);
        let Reply::Integer(kept) = reply else { panic!("{key}: {reply:?}") };
        assert!(kept >= logged, "{key} is {kept}, but {logged} was in the WAL");
        let (_, time) = counted.iter().find(|(number, _)| *number > kept)?;
        Some(end.saturating_sub(*time))
    });
    Kill { lost: lost.max(), writes: counted.iter().map(Vec::len).sum(), down }
}

/// Kills all nodes repeatedly, alternately when all replicas are complete and while they are
/// catching up. Returns the age of the oldest lost write.
fn measure_losses(names: &[&str], sync: &str) -> Option<Duration> {
    let usual = if names.len() == 1 { 5 } else { 2 };
    let count: u64 = std::env::var("PICCOLO_CRASHES").map_or(usual, |count| count.parse().unwrap());
    let (mut cluster, mut kills) = (start_preloaded(names, sync), Vec::new());
    for number in 0..count {
        let mut after = Duration::from_millis(150 + number * 37 % 200);
        if number % 2 == 0 {
            cluster.nodes.iter_mut().for_each(Node::wait_ready);
        } else if names.len() > 1 {
            after *= 12;
        }
        kills.push(kill_under_load(&mut cluster, after));
    }
    kills.sort_unstable_by_key(|kill| kill.lost);
    let [median, worst] = [kills.len() / 2, kills.len() - 1].map(|at| kills[at].lost);
    let (writes, down) = (
        kills.iter().map(|kill| kill.writes).sum::<usize>(),
        kills.iter().map(|kill| kill.down).max(),
    );
    show(&format!(
        "{names:?}, {sync}: {count} kills, {writes} writes; lost: median {median:?}, most \
         {worst:?}; served again within {down:?}\n"
    ));
    worst
}

#[test]
#[ignore = "needs an optimized build"]
fn one_node_with_sync_always_loses_no_acknowledged_write() {
    assert_eq!(measure_losses(&["a"], "always"), None);
}

/// The simulator asserts how old the lost writes may be.
#[test]
#[ignore = "needs an optimized build"]
fn one_node_with_sync_everysec_keeps_what_reached_the_wal() {
    measure_losses(&["a"], "everysec");
}

#[test]
#[ignore = "needs an optimized build"]
fn three_nodes_with_sync_always_lose_no_acknowledged_write() {
    assert_eq!(measure_losses(&["a", "b", "c"], "always"), None);
}

#[test]
#[ignore = "needs an optimized build"]
fn three_nodes_with_sync_everysec_keep_what_reached_the_wal() {
    measure_losses(&["a", "b", "c"], "everysec");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_missing_majority_is_awaited_until_an_operator_recovers() {
    let mut cluster = start_preloaded(&["a", "b", "c"], "always");
    cluster.kill_all();
    cluster.nodes[0].start();
    let admin = cluster.nodes[0].admin;
    let recover = |more: &[&str]| {
        run(Command::new(piccolo()).args(["recover", "--admin", &admin.0.to_string()]).args(more)).1
    };
    until(HANG_TIMEOUT, "it is known what would go on", || {
        let printed = recover(&[]);
        let is_known = printed.starts_with("b and c are dead")
            && printed.contains("16384 slots have lost quorum");
        is_known.then_some(()).ok_or(printed)
    });
    assert!(admin.get("/readyz").unwrap().1.contains("b and c are missing, and"));
    let (status, printed) =
        run(Command::new(piccolo()).args(["remove", "c", "--admin", &admin.0.to_string()]));
    assert!(!status.success(), "it is given up without a warning: {printed}");
    assert!(recover(&["--yes"]).ends_with("all slots are served\n"));
    assert_eq!(wait_until_served(&cluster.nodes[0]).call(&["SET", "later", "1"]), Reply::ok());
    cluster.nodes[2].start();
    cluster.nodes[2].wait_ready();
    assert_eq!(wait_until_served(&cluster.nodes[2]).call(&["GET", "later"]), Reply::bulk(b"1"));
}

/// The fixture was written by two nodes that were then killed. It never changes: every later
/// version must load all of it.
#[test]
#[ignore = "needs tar"]
fn format_2_loads_completely() {
    let cluster = started(&["n0", "n1"], "everysec", unpack_fixture("format-2"));
    let mut client = wait_until_served(&cluster.nodes[0]);
    for database in ["1", "15", "16", "31"] {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        assert_eq!(client.call(&["GET", "database"]), Reply::bulk(database.as_bytes()));
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(1));
    }
}

/// The fixture has two of three nodes that were killed, and never changes. They can serve only with
/// their stored votes.
#[test]
#[ignore = "needs tar, and an optimized build"]
fn format_7_serves_with_two_of_three_directories() {
    wait_until_served(&launched(&["n0", "n1"], &[], unpack_fixture("format-7")).nodes[0]);
}
