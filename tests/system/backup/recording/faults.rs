//! A recorder beside a store or a node that is down, and while users change.

use std::fs;
use std::net::TcpStream;

use super::{Recorder, now, number, time};
use crate::backup::{backup, call, restore};
use crate::harness::process::{folder, run, run_ok};
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Process, cpu, until};

/// Waits until the node's clock has advanced, and returns its time.
fn advance(client: &mut Client, millis: u64) -> u64 {
    let end = now(client) + millis;
    until(HANG_TIMEOUT, "time passes", || {
        Some(now(client)).filter(|it| *it >= end).ok_or_else(String::new)
    })
}

#[test]
#[ignore = "needs an optimized build"]
fn segments_that_wait_for_the_store_are_joined_and_restore_their_own_times() {
    let _cpu = cpu::reserve();
    let node = Node::start_single("recording-joined", &["--shards", "1"]);
    let (folder, mut client) = (folder("recording-joined"), node.connect());
    let mut recorder = Recorder::start(&folder, &node.client.to_string(), &[]);
    fs::rename(folder.join("store"), folder.join("away")).unwrap();
    recorder.process.wait_for_output("retrying");
    let times = [1, 2, 3].map(|value| {
        call(&mut client, &format!("SET k {value}"));
        (advance(&mut client, 2100), value)
    });
    assert!(node.admin.metric("piccolo_recording_lag_seconds").unwrap() >= 5);
    fs::rename(folder.join("away"), folder.join("store")).unwrap();
    recorder.next_cut(&mut client);
    recorder.stop();

    assert_eq!(recorder.files_with_changes().len(), 1, "{}", recorder.list());
    for (millis, value) in times {
        run_ok(&mut recorder.restore(&node, &time(millis)));
        assert_eq!(number(&mut client, "k"), value);
    }
    let joined = recorder.files_with_changes().remove(0);
    let bytes = fs::read(&joined).unwrap();
    let boundary = bytes.windows(16).position(|it| it == b"PICOBACKPICOBACK").unwrap() + 8;
    for part in [&bytes[..boundary], &bytes[boundary..]] {
        fs::write(&joined, part).unwrap();
        recorder.assert_refuses(&node, "latest", "is not what its name says");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn an_idle_recording_has_one_file_and_needs_its_own_backup() {
    let node = Node::start_single("recording-idle", &["--shards", "1"]);
    let (folder, mut client) = (folder("recording-idle"), node.connect());
    call(&mut client, "SET k 1");
    let mut recorder = Recorder::start(&folder, &node.client.to_string(), &[]);
    let middle = recorder.next_cut(&mut client);
    recorder.next_cut(&mut client);
    recorder.stop();
    assert_eq!(recorder.files("changes").len(), 1);
    run_ok(&mut recorder.restore(&node, &middle.to_string()));
    assert_eq!(number(&mut client, "k"), 1);
    let (_, output) = run(restore(&recorder.files("backup")[0], node.client).arg("--check"));
    assert!(output.contains("warning: this backup begins a recording"), "{output}");

    run_ok(&mut backup(&folder.join("other"), node.client));
    fs::rename(folder.join("other"), &recorder.files("backup")[0]).unwrap();
    recorder.assert_refuses(&node, "latest", "is not what its name says");
}

#[test]
#[ignore = "needs an optimized build"]
fn users_and_settings_are_restored_as_they_were_at_the_given_time() {
    let node = Node::start_single("recording-users", &["--shards", "1"]);
    let mut client = node.connect();
    call(&mut client, "ACL SETUSER former on >old +@all");
    let mut recorder = Recorder::start(&folder("recording-users"), &node.client.to_string(), &[]);
    for line in ["ACL DELUSER former", "ACL SETUSER shop on >new", "CONFIG SET slowlog-max-len 7"] {
        call(&mut client, line);
    }
    let (users, cut) = (call(&mut client, "ACL LIST"), recorder.next_cut(&mut client));
    call(&mut client, "ACL SETUSER later on >x");
    recorder.next_cut(&mut client);
    recorder.stop();

    let target = Node::start_single("recording-users-target", &["--shards", "1"]);
    run_ok(recorder.restore(&target, &time(cut)).args(["--users", "--settings"]));
    assert_eq!(call(&mut target.connect(), "ACL LIST"), users);
    let setting = "CONFIG GET slowlog-max-len";
    assert_eq!(call(&mut target.connect(), setting), call(&mut client, setting));
}

#[test]
#[ignore = "needs an optimized build"]
fn a_silent_node_costs_less_than_the_read_timeout_and_the_gap_is_reported() {
    let _cpu = cpu::reserve();
    let source = Cluster::start("recording-silent", 3, &["--shards", "1"]);
    let from = format!("{},{}", source.nodes[0].client, source.nodes[1].client);
    let recorder = Recorder::start(&source.folder, &from, &[]);
    source.nodes[0].running().signal("STOP");
    recorder.process.wait_for_output("the recording has a gap of");
    let seconds = until(HANG_TIMEOUT, "the metric has the gap", || {
        let seconds = source.nodes[1].admin.metric("piccolo_recording_gap_seconds").ok();
        seconds.filter(|it| *it > 0).ok_or_else(|| recorder.process.printed())
    });
    assert!(seconds < 30, "{}", recorder.process.printed());
}

#[test]
#[ignore = "needs an optimized build"]
fn conditions_that_pass_are_no_usage_errors() {
    let flags = ["--shards=1", "--clients-max=16", "--requirepass=secret"];
    let mut node = Node::start_single("recording-passing", &flags);
    let (folder, from) = (folder("recording-passing"), format!("redis://:secret@{}", node.client));
    let (status, output) = run(backup(&folder.join("volume/store/"), &from).arg("--follow"));
    assert_eq!(status.code(), Some(1), "{output}");

    let start = |name: &str| Process::start(name, backup(&folder.join("store/"), &from), &folder);
    let clients: Vec<_> = (0..20).map(|_| TcpStream::connect(node.client).unwrap()).collect();
    let mut crowded = start("crowded");
    crowded.wait_for_output("too many clients");
    drop(clients);
    assert!(crowded.wait(HANG_TIMEOUT).success(), "{}", crowded.printed());

    node.kill();
    let mut early = start("early");
    early.wait_for_output("waiting up to 60 s");
    node.start();
    assert!(early.wait(HANG_TIMEOUT).success(), "{}", early.printed());
}
