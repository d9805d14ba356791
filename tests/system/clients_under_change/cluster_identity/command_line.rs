//! The commands that keep a connection to a cluster.

use std::fs;
use std::process::Command;

use super::{key_count, recreate, replace_with_other_cluster};
use crate::backup::backup;
use crate::harness::process::{folder, piccolo};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Process, Reply};

fn start_recorder(case: &str, from: &str, flags: &[&str]) -> Process {
    let folder = folder(&format!("{case}-recorder"));
    fs::create_dir_all(folder.join("store")).unwrap();
    let mut command = backup(&folder.join("store/"), from);
    command.arg("--follow").args(flags);
    let recorder = Process::start("recorder", command, &folder);
    recorder.wait_for_output("recording the changes");
    recorder
}

#[test]
fn a_recorder_stops_when_its_cluster_is_replaced() {
    let mut node = Node::start_single("identity-recorder", &[]);
    let mut recorder = start_recorder("identity-recorder", &node.client.to_string(), &[]);
    let _other = replace_with_other_cluster(&mut node, "identity-recorder", &[]);
    assert_eq!(recorder.wait(HANG_TIMEOUT).code(), Some(1), "{}", recorder.printed());
    assert!(recorder.printed().contains("belongs to another cluster"), "{}", recorder.printed());
}

#[test]
fn a_recorder_stops_when_a_new_cluster_has_some_of_its_addresses() {
    let mut cluster = Cluster::start("identity-some", 2, &[]);
    let from = [0, 1].map(|at| cluster.nodes[at].client.to_string()).join(",");
    let mut recorder = start_recorder("identity-some", &from, &["--wait=3"]);
    let _other = recreate(&mut cluster, "identity-some", &[]);
    assert_eq!(recorder.wait(HANG_TIMEOUT).code(), Some(1), "{}", recorder.printed());
    assert!(recorder.printed().contains("and start again"), "{}", recorder.printed());
}

#[test]
fn a_recorder_passes_over_an_address_of_another_cluster() {
    let mut cluster = Cluster::start("identity-addresses", 3, &[]);
    let other = Node::start_single("identity-addresses-other", &[]);
    let from = [&cluster.nodes[2], &other, &cluster.nodes[0]].map(|it| it.client.to_string());
    let mut recorder = start_recorder("identity-addresses", &from.join(","), &[]);
    cluster.nodes[2].stop();
    recorder.wait_for_output(&format!("{}, which belongs to another cluster", other.client));
    recorder.signal("TERM");
    assert!(recorder.wait(HANG_TIMEOUT).success(), "{}", recorder.printed());
    let stats = other.connect().call(&["INFO", "commandstats"]).text();
    assert!(!stats.contains("piccolo.backup"), "{stats}");
}

#[test]
fn a_timeout_beside_another_cluster_names_the_own_node_and_ends_no_recording() {
    let mut cluster = Cluster::start("identity-timeout", 3, &[]);
    let [first, own] = [0, 1].map(|at| cluster.nodes[at].client);
    let mut recorder = start_recorder("identity-timeout", &format!("{first},{own}"), &["--wait=2"]);
    cluster.nodes[2].kill();
    let _other = replace_with_other_cluster(&mut cluster.nodes[0], "identity-timeout", &[]);
    recorder.wait_for_output(&format!("({first} belongs to another cluster"));
    recorder.wait_for_output(&format!("timed out waiting for the source {own} after 2 s"));
    recorder.signal("TERM");
    recorder.wait(HANG_TIMEOUT);
    assert!(!recorder.printed().contains("and start again"), "{}", recorder.printed());
}

#[test]
fn an_import_writes_nothing_to_another_cluster_at_the_address_of_its_target() {
    let source = Node::start_single("identity-import-source", &[]);
    let mut target = Node::start_single("identity-import", &["--max-memory", "16m"]);
    let (mut client, value) = (source.connect(), "x".repeat(100_000));
    for key in 0..300 {
        assert_eq!(client.call(&["SET", &format!("k{key}"), &value]), Reply::ok());
    }
    let mut command = Command::new(piccolo());
    command.arg("import").arg(format!("redis://{}", source.client));
    command.arg(format!("--to={}", target.client));
    let mut import = Process::start("import", command, &folder("identity-import-command"));
    import.wait_for_output("waiting up to");
    let other = replace_with_other_cluster(&mut target, "identity-import", &[]);
    assert_eq!(import.wait(HANG_TIMEOUT).code(), Some(1), "{}", import.printed());
    assert_eq!(key_count(&other), 0);
    assert!(import.printed().contains("belongs to another cluster"), "{}", import.printed());
}
