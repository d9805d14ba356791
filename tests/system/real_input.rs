//! Real data through ordinary clients while nodes join and leave. Every record of
//! `apt-cache dumpavail` is written through one node and read through another, byte for byte.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::cluster::moved_percent;
use crate::harness::process::run_ok;
use crate::harness::tools::{python, redis, run_with_input, script};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, cpu};
use crate::traffic::{Plan, Records, Traffic};

/// With fewer records the machine has no package lists, and the test would prove nothing.
const RECORDS_MIN: usize = 10_000;
/// No limit on the number of records.
pub(crate) const ALL_RECORDS: usize = usize::MAX;
/// Replies that each loader and reader must get before the next step, so that there is traffic
/// before, during and after every phase.
const REPLIES_PER_PHASE: u64 = 3_000;

#[test]
#[ignore = "needs apt-cache, redis-cli and python"]
fn every_record_survives_a_join_and_a_leave_under_load() {
    let _cpu = cpu::reserve();
    let mut cluster = Cluster::start_paced("real-input", 3, &["--leader-placement=spread"]);
    let (a, b, c) = (0, 1, 2);
    let records = dump(&cluster.folder, ALL_RECORDS);

    load(&cluster.nodes[a], &cluster.folder, records.len());
    read_back(&cluster.nodes[b], &cluster.folder, "before");

    let staying = [cluster.nodes[a].client, cluster.nodes[b].client];
    let traffic = Traffic::start(&Plan { staying, leaving: cluster.nodes[c].client, records });
    traffic.wait_for(REPLIES_PER_PHASE, HANG_TIMEOUT);

    let before = cluster.settle();
    assert!(before == target_leaders(&cluster.nodes[a]), "slots lie elsewhere than on the ring");
    let d = cluster.add(&[]);
    let after = cluster.settle();
    assert!(after == target_leaders(&cluster.nodes[b]), "slots lie elsewhere than on the ring");
    let moved = moved_percent(&before, &after);
    // The new node leads up to 27.5 %, and the lower caps move some leaders among the old nodes.
    assert!((20.0..=35.0).contains(&moved), "{moved:.1} % of the slots moved on the join");
    traffic.wait_for(REPLIES_PER_PHASE, HANG_TIMEOUT);

    cluster.nodes[c].stop();
    let left = cluster.settle();
    assert!(left == target_leaders(&cluster.nodes[d]), "slots lie elsewhere than on the ring");
    traffic.wait_for(REPLIES_PER_PHASE, HANG_TIMEOUT);

    let outcome = traffic.stop();
    outcome.assert_clean();
    outcome.assert_counters(&mut cluster.nodes[d].connect());
    read_back(&cluster.nodes[d], &cluster.folder, "after");
    let keys = (outcome.records + outcome.counters()) as i64;
    assert_eq!(cluster.nodes[b].connect().call(&["DBSIZE"]), Reply::Integer(keys));
    // Overwrite the stored records with the same ones.
    load(&cluster.nodes[d], &cluster.folder, outcome.records);
    read_back(&cluster.nodes[a], &cluster.folder, "again");
    crate::harness::process::show(&format!(
        "real input: {} records, {moved:.1} % of the slots moved, {} replies, {} errors\n",
        outcome.records,
        outcome.replies,
        outcome.faults.len()
    ));
}

/// The leader of each slot in the target placement, according to the node's ring.
#[track_caller]
fn target_leaders(node: &Node) -> Vec<String> {
    node.admin.target_leaders().expect("the ring of a node")
}

/// Writes up to `max` records of this machine's package lists into `folder`, in all formats that
/// the tests need.
#[track_caller]
pub(crate) fn dump(folder: &Path, max: usize) -> Records {
    let path = folder.join("dumpavail.txt");
    let file = File::create(&path).expect("make a file");
    let dumped = Command::new("apt-cache").arg("dumpavail").stdout(file).status();
    assert!(dumped.expect("run apt-cache").success(), "apt-cache dumpavail failed");
    let out = run_with_input(
        Command::new(python()).arg(script("dumpavail.py")).arg(folder).arg(max.to_string()),
        &path,
    );
    let count = String::from_utf8_lossy(&out.stdout).trim().parse::<usize>();
    let count = count.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&out.stderr)));
    assert!(count >= RECORDS_MIN, "{count} records: run `apt-get update` first");
    let records = Records::read(&folder.join("records.txt"));
    assert_eq!(records.len(), count);
    records
}

/// Loads all records with `redis-cli --pipe`, which counts error replies.
#[track_caller]
pub(crate) fn load(node: &Node, folder: &Path, count: usize) {
    let out =
        run_with_input(redis("redis-cli", node.client).arg("--pipe"), &folder.join("load.resp"));
    let output = String::from_utf8_lossy(&out.stdout);
    let wanted = format!("errors: 0, replies: {count}");
    assert!(out.status.success() && output.contains(&wanted), "not {wanted}: {output} {out:?}");
}

/// Reads all records with `redis-cli` and compares the whole output. An error reply would appear in
/// the output and fail the comparison.
#[track_caller]
pub(crate) fn read_back(node: &Node, folder: &Path, when: &str) {
    let path = folder.join(format!("back-{when}.txt"));
    let mut command = redis("redis-cli", node.client);
    command.arg("--raw").stdin(Stdio::from(File::open(folder.join("ask.txt")).expect("ask.txt")));
    let status = command.stdout(File::create(&path).expect("make a file")).status();
    assert!(status.expect("run redis-cli").success());
    run_ok(Command::new("cmp").arg(folder.join("canon.txt")).arg(&path));
    fs::remove_file(path).expect("remove what was equal");
}
