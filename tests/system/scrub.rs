//! A byte changes in the memory of a running node.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use piccolo_schema::key_slot::slot_of;

use crate::harness::process::folder;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, cpu, until};

const VALUE: &str = "a value that occurs nowhere else";
const PAGE_BYTES: u64 = 4096;

/// Changes the first byte of each copy of [`VALUE`] in the node's resident memory.
fn corrupt(node: &Node) {
    let path = |name: &str| format!("/proc/{}/{name}", node.running().pid());
    let memory = File::options().read(true).write(true).open(path("mem")).unwrap();
    let page_map = File::open(path("pagemap")).unwrap();
    let maps = fs::read_to_string(path("maps")).unwrap();
    for line in maps.lines().filter(|line| line.contains(" rw-p ") && !line.contains('/')) {
        let mut bounds = line.split(['-', ' ']).map(|hex| u64::from_str_radix(hex, 16).unwrap());
        let [first, end] = [(); 2].map(|()| bounds.next().unwrap() / PAGE_BYTES);
        let mut flags = vec![0; 8 * (end - first) as usize];
        page_map.read_exact_at(&mut flags, 8 * first).unwrap();
        // The top two bits mean that the page is present or swapped.
        for (page, _) in (first..).zip(flags.chunks(8)).filter(|(_, flags)| flags[7] >> 6 != 0) {
            let mut bytes = [0; PAGE_BYTES as usize + VALUE.len()];
            let length = memory.read_at(&mut bytes, page * PAGE_BYTES).unwrap_or(0);
            for (address, window) in (page * PAGE_BYTES..).zip(bytes[..length].windows(VALUE.len()))
            {
                if window == VALUE.as_bytes() {
                    memory.write_all_at(b"A", address).unwrap();
                }
            }
        }
    }
}

#[test]
#[ignore = "needs the right to write to the memory of a child process"]
fn a_changed_byte_in_a_follower_or_a_leader_is_found_and_repaired() {
    let _cpu = cpu::reserve();
    let mut cluster = Cluster::start("scrub", 3, &["--scrub-bytes-per-second=80m"]);
    let name = &cluster.settle()[slot_of(b"key").index()];
    let leader = cluster.nodes.iter().position(|node| node.name == *name).unwrap();
    let follower = (leader + 1) % 3;
    assert_eq!(cluster.nodes[leader].connect().call_retrying(&["SET", "key", VALUE]), Reply::ok());
    for victim in [follower, leader] {
        let node = &cluster.nodes[victim];
        wait_for(node, "piccolo_memory_used_bytes");
        corrupt(node);
        wait_for(node, "piccolo_replicas_repaired_total");
        node.running().wait_for_output("differs from the other replicas");
        cluster.settle();
        assert_eq!(node.connect().call_retrying(&["GET", "key"]).text(), VALUE);
    }
    let damaged = |node: &Node| node.admin.metric("piccolo_replicas_damaged_total").unwrap();
    assert_eq!(cluster.live().map(damaged).sum::<u64>(), 2);
    cluster.nodes[leader].kill();
    assert_eq!(cluster.nodes[follower].connect().call_retrying(&["GET", "key"]).text(), VALUE);
}

/// The periodic scrub is off, so only the checksum after the diff can find the damage.
#[test]
#[ignore = "needs the right to write to the memory of a child process"]
fn a_damaged_leader_does_not_replace_the_intact_replica_of_a_restarted_node() {
    let (_cpu, root) = (cpu::reserve(), folder("scrub-restart-data"));
    let flags = ["--scrub-bytes-per-second=0"];
    let mut cluster = Cluster::start_with("scrub-restart", 3, &flags, |node| {
        let data = root.join(&node.name);
        node.add_flags(["--data-dir", data.to_str().unwrap()]);
    });
    let name = &cluster.settle()[slot_of(b"key").index()];
    let leader = cluster.nodes.iter().position(|node| node.name == *name).unwrap();
    let (mut client, value) = (cluster.nodes[leader].connect(), VALUE.repeat(64));
    assert_eq!(client.call_retrying(&["SET", "key", &value]), Reply::ok());
    cluster.nodes[(leader + 1) % 3].stop();
    corrupt(&cluster.nodes[leader]);
    cluster.nodes[(leader + 1) % 3].start();
    wait_for(&cluster.nodes[leader], "piccolo_replicas_repaired_total");
    assert_eq!(client.call_retrying(&["GET", "key"]).text(), value);
}

fn wait_for(node: &Node, series: &str) {
    until(HANG_TIMEOUT, series, || {
        (node.admin.metric(series)? > 0).then_some(()).ok_or("0".to_owned())
    });
}
