//! `--cluster-key` on real nodes: rotating a key, and invalid key files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::harness::process::{folder, run};
use crate::harness::wait::sleep_for;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, until};

pub(crate) const OLD_KEY: &str = "000102030405060708090a0b0c0d0e0f";
pub(crate) const NEW_KEY: &str = "f0e0d0c0b0a090807060504030201000";

/// Long enough for nodes to declare a peer dead whose messages they can no longer authenticate.
const FAILURE_DETECTION_TIME: Duration = Duration::from_secs(6);

/// The key is rotated in three rounds under load, without an error and without a node declared
/// dead. A node with the new key joins and takes slots. A node with the old key cannot join, and
/// both sides log why.
#[test]
#[ignore = "needs an optimized build"]
fn a_key_is_rotated_under_load_and_the_old_key_is_rejected() {
    let file = key_file("keys", OLD_KEY);
    let flags = ["--cluster-key", file.to_str().unwrap()];
    let mut cluster = Cluster::start("keys", 3, &flags);
    let (stop, replies) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut client = cluster.nodes[0].connect();
    thread::scope(|scope| {
        let traffic = scope.spawn(|| write_and_read(&mut client, &stop, &replies));
        for round in [
            format!("{OLD_KEY}\n{NEW_KEY} # next"),
            format!("{NEW_KEY}\n{OLD_KEY}"),
            NEW_KEY.to_owned(),
        ] {
            fs::write(&file, round).unwrap();
            for node in &cluster.nodes {
                node.reload_key_file("reloaded the cluster keys");
                let (seen, mark) = (&replies, replies.load(Ordering::Relaxed));
                until(HANG_TIMEOUT, "the client works on", || {
                    let more = seen.load(Ordering::Relaxed) > mark + 100;
                    if more { Ok(()) } else { Err("no replies".to_owned()) }
                });
            }
        }
        stop.store(true, Ordering::Relaxed);
        traffic.join().expect("the client met no error");
    });
    cluster.settle();
    cluster.add(&flags);
    cluster.settle();
    assert_old_key_is_rejected(&cluster);
    fs::write(&file, "no key at all").unwrap();
    cluster.nodes[0].reload_key_file("the cluster keys are unchanged");
    sleep_for(FAILURE_DETECTION_TIME);
    cluster.settle();
    for node in &cluster.nodes {
        // Waiting for a new line ensures that all earlier lines are written.
        let printed = node.reload_key_file("the cluster keys are unchanged");
        assert!(!printed.contains(" is dead"), "{} lost somebody: {printed}", node.name);
    }
}

fn assert_old_key_is_rejected(cluster: &Cluster) {
    let old = key_file("keys-old", OLD_KEY);
    let flags = ["--join", &cluster.seeds(), "--cluster-key", old.to_str().unwrap()];
    let mut outsider = Node::new("stranger", &cluster.folder).flags(flags);
    outsider.start();
    outsider.running().wait_for_output("no cluster found yet");
    until(HANG_TIMEOUT, "a member logs why the stranger is rejected", || {
        let logs: String = cluster.nodes.iter().map(|node| node.running().printed()).collect();
        logs.contains("is not signed with a key of this node").then_some(()).ok_or(logs)
    });
    for node in &cluster.nodes {
        assert!(!node.admin.members().unwrap().contains_key("stranger"), "{} knows it", node.name);
    }
}

/// Writes and reads until `stop` is set.
#[track_caller]
fn write_and_read(client: &mut Client, stop: &AtomicBool, replies: &AtomicU64) {
    for at in 0.. {
        let (key, value) = (format!("key:{}", at % 5000), at.to_string());
        assert_eq!(client.call(&["SET", &key, &value]), Reply::ok());
        assert_eq!(client.call(&["GET", &key]), Reply::bulk(value.as_bytes()));
        replies.fetch_add(2, Ordering::Relaxed);
        if stop.load(Ordering::Relaxed) {
            return;
        }
    }
}

#[test]
fn an_invalid_key_file_fails_startup_before_listening() {
    let wrong = key_file("keys-wrong", "password1");
    for (file, why) in [
        (wrong.as_path(), "line 1: a key is 32 hexadecimal digits"),
        (Path::new("/nowhere/key"), "No such file"),
    ] {
        let node = Node::new("a", &folder("keys-wrong"));
        let node = node.flags(["--create", "--cluster-key", file.to_str().unwrap()]);
        let (status, printed) = run(&mut node.command());
        assert_eq!(status.code(), Some(2), "{printed}");
        let named = printed.contains(file.to_str().unwrap()) && printed.contains(why);
        assert!(named && !printed.contains("password1"), "{printed}");
    }
}

/// Writes a key file that only its owner can read, as recommended.
pub(crate) fn key_file(case: &str, text: &str) -> PathBuf {
    use std::os::unix::fs::PermissionsExt;
    let path = folder(case).join("cluster.key");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}
