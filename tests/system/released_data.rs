//! What a cluster of each release since 0.3.0 stored. The fixtures never change.
//!
//! Each has the directories of three nodes that were killed, with their users files, and the file
//! that `piccolo backup --from` wrote before. Node n2 was killed first, and lacks the key `late`.
//!
//! The fixture of 0.4.0 adds a stored setting, keys of a key group, and a recording. That starts
//! with only the key `flushed`, and has a `FLUSHALL` and then all other keys as changes.
//!
//! The fixture of 0.5.0 adds documents, Bloom filters, large collections, a trimmed stream and more
//! settings. Its recording has two gaps, and the users and settings only as changes. Each line of
//! `replies.tsv` has a command and the release's reply.
//!
//! The fixture of 0.6.0 has keys of its own, with metadata, patches, range removals in sorted sets
//! and a large value that has moved between slots. That of 0.7.0 has the same keys, and teams.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::backup::restore;
use crate::collections::models::call_line;
use crate::harness::process::{piccolo, run_ok, unpack_fixture};
use crate::harness::{Client, Cluster, Node, Process, Reply, ports};
use crate::outage::{started_with, wait_until_served};

const RECORDING_END: &str = "2027-01-01T03:15:58.605Z";
const EXPIRY_MILLIS: i64 = 9_999_999_999_999;

#[test]
#[ignore = "needs tar"]
fn the_directories_of_0_3_0_open_with_their_users() {
    assert_directories_open("release-0.3.0", assert_has_all_data);
}

#[test]
#[ignore = "needs tar"]
fn the_directories_of_0_4_0_open_with_their_users_and_settings() {
    assert_directories_open("release-0.4.0", assert_has_all_of_0_4_0);
}

#[test]
#[ignore = "needs tar"]
fn the_backup_of_0_3_0_is_restored() {
    let node = Node::start_single("released-backup", &[]);
    run_ok(&mut restore(&unpack_fixture("release-0.3.0").join("backup"), node.client));
    assert_has_all_data(&node);
}

#[test]
#[ignore = "needs tar"]
fn the_backup_and_the_recording_of_0_4_0_are_restored_with_users_and_settings() {
    let fixture = unpack_fixture("release-0.4.0");
    for (name, flags) in [("backup", &[][..]), ("recording/", &["--until", RECORDING_END])] {
        let node = Node::start_single("released-backup", &[]);
        let mut restore = restore(&fixture.join(name), node.client);
        let output = run_ok(restore.args(["--users", "--settings"]).args(flags));
        assert!(output.contains("restored 2023 keys"), "{output}");
        assert_has_all_of_0_4_0(&node);
        assert_has_users(node.connect());
    }
}

#[test]
#[ignore = "needs tar"]
fn the_directories_of_0_5_0_open_whole() {
    let fixture = unpack_fixture("release-0.5.0");
    let cluster = started_with(&["n0", "n1", "n2"], &[], fixture);
    for node in &cluster.nodes {
        assert_has_all_of_0_5_0(node, &cluster.folder);
    }
}

#[test]
#[ignore = "needs tar"]
fn the_backup_and_the_recording_of_0_5_0_are_restored_whole() {
    let fixture = unpack_fixture("release-0.5.0");
    for (name, flags) in [("backup", &[][..]), ("recording/", &["--until", "latest"])] {
        // A restore never changes this setting.
        let node = Node::start_single("released-backup", &["--clients-max=500"]);
        let mut restore = restore(&fixture.join(name), node.client);
        run_ok(restore.args(["--users", "--settings"]).args(flags));
        assert_has_all_of_0_5_0(&node, &fixture);
    }
}

/// The release loaded `dump.rdb`, deleted one of its keys, wrote each type, and was killed.
#[test]
#[ignore = "needs tar"]
fn the_directory_of_a_redis_server_of_0_5_0_opens_whole() {
    assert_redis_server_opens(&unpack_fixture("release-0.5.0-redis-server"));
}

#[test]
#[ignore = "needs tar"]
fn the_directories_of_0_6_0_open_whole() {
    assert_directories_reply_as_released("release-0.6.0", &[]);
}

#[test]
#[ignore = "needs tar"]
fn the_directories_of_0_7_0_open_whole_and_stay_compatible() {
    assert_directories_reply_as_released("release-0.7.0", &[]);
    assert_directories_reply_as_released("release-0.7.0", &["--compatible-with=0.7.0"]);
}

fn assert_directories_reply_as_released(fixture: &str, flags: &[&str]) {
    let cluster = started_with(&["n0", "n1", "n2"], flags, unpack_fixture(fixture));
    for node in &cluster.nodes {
        assert_replies_as_released(&mut node.connect(), &cluster.folder);
    }
    assert_has_users(cluster.nodes[2].connect());
}

#[test]
#[ignore = "needs tar"]
fn the_backup_and_the_recording_of_0_6_0_are_restored_whole() {
    assert_backups_reply_as_released("release-0.6.0");
}

#[test]
#[ignore = "needs tar"]
fn the_backup_and_the_recording_of_0_7_0_are_restored_whole() {
    assert_backups_reply_as_released("release-0.7.0");
}

fn assert_backups_reply_as_released(fixture: &str) {
    let fixture = unpack_fixture(fixture);
    for (name, flags) in [("backup", &[][..]), ("recording/", &["--until", "latest"])] {
        let node = Node::start_single("released-backup", &[]);
        let mut restore = restore(&fixture.join(name), node.client);
        run_ok(restore.args(["--users", "--settings"]).args(flags));
        assert_replies_as_released(&mut node.connect(), &fixture);
        assert_has_users(node.connect());
    }
}

#[test]
#[ignore = "needs tar"]
fn the_members_directories_of_a_cache_of_0_6_0_open() {
    assert_cache_opens("release-0.6.0-cache", &[]);
}

#[test]
#[ignore = "needs tar"]
fn the_members_directories_of_a_cache_of_0_7_0_open_and_stay_compatible() {
    assert_cache_opens("release-0.7.0-cache", &["--compatible-with=0.7.0"]);
}

fn assert_cache_opens(fixture: &str, flags: &[&str]) {
    let fixture = unpack_fixture(fixture);
    let nodes = ["n0", "n1", "n2"].map(|name| Node::new(name, &fixture));
    let seeds = nodes.each_ref().map(|node| node.peer.to_string()).join(",");
    let nodes = nodes.map(|node| {
        let directory = format!("--members-dir={}", fixture.join(&node.name).display());
        node.flags([&["--cache", "--join", &seeds, &directory], flags].concat())
    });
    let mut cluster = Cluster { nodes: nodes.into(), folder: fixture };
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.settle();
    for node in &cluster.nodes {
        assert_replies_as_released(&mut node.connect(), &cluster.folder);
    }
    assert_has_users(cluster.nodes[0].connect());
}

/// Both servers saved a key, deleted it, and wrote each type. One was killed in read-only mode. The
/// other stopped with a final save, which left `appendonly.aof`.
#[test]
#[ignore = "needs tar"]
fn the_directories_of_a_redis_server_of_0_6_0_open_whole() {
    let fixture = unpack_fixture("release-0.6.0-redis-server");
    assert_redis_server_opens(&fixture.join("killed"));
    assert_redis_server_opens(&fixture.join("stopped"));
}

/// As those of 0.6.0. The killed server has left the manifest that keeps Redis from starting.
#[test]
#[ignore = "needs tar"]
fn the_directories_of_a_redis_server_of_0_7_0_open_whole() {
    let fixture = unpack_fixture("release-0.7.0-redis-server");
    assert_redis_server_opens(&fixture.join("killed"));
    assert_redis_server_opens(&fixture.join("stopped"));
}

fn assert_redis_server_opens(fixture: &Path) {
    let port = ports::free();
    let mut command = Command::new(piccolo());
    command.args(["redis-server", "redis.conf", "--bind", "127.0.0.1", "--port"]);
    command.arg(port.to_string()).current_dir(fixture);
    let process = Process::start("server", command, fixture);
    process.wait_for_output("Ready to accept connections");
    let mut client = Client::connect(([127, 0, 0, 1], port).into());
    assert!(call_line(&mut client, "GET string").text().contains("NOAUTH"));
    assert_eq!(call_line(&mut client, "AUTH password"), Reply::ok());
    assert_replies_as_released(&mut client, fixture);
    assert_eq!(call_line(&mut client, "CONFIG SET read-only no"), Reply::ok());
    assert_has_users(client);
}

#[test]
#[ignore = "needs tar"]
fn the_flush_in_each_recording_is_listed_and_undone() {
    assert_flush_is_undone("release-0.4.0");
    assert_flush_is_undone("release-0.5.0");
    assert_flush_is_undone("release-0.6.0");
    assert_flush_is_undone("release-0.7.0");
}

fn assert_flush_is_undone(fixture: &str) {
    let node = Node::start_single("released-flush", &[]);
    let recording = unpack_fixture(fixture).join("recording/");
    let list = run_ok(restore(&recording, node.client).arg("--list"));
    let time = list.split_whitespace().skip_while(|it| *it != "--until").nth(1).expect(&list);
    run_ok(restore(&recording, node.client).args(["--until", time]));
    let keys = call_line(&mut node.connect(), "KEYS *");
    assert_eq!(keys, Reply::Array(vec![Reply::bulk(b"flushed")]));
}

fn assert_directories_open(fixture: &str, assert_has_data: fn(&Node)) {
    let cluster = started_with(&["n0", "n1", "n2"], &[], unpack_fixture(fixture));
    for node in &cluster.nodes {
        assert_has_data(node);
        assert_has_users(node.connect());
    }
    assert_eq!(call_line(&mut cluster.nodes[0].connect(), "ACL DELUSER shop"), Reply::Integer(1));
}

fn assert_has_users(mut client: Client) {
    assert!(call_line(&mut client, "AUTH deleted secret").text().contains("WRONGPASS"));
    assert_eq!(call_line(&mut client, "AUTH shop secret"), Reply::ok());
    assert_eq!(call_line(&mut client, "SET shop:1 v"), Reply::ok());
    assert!(call_line(&mut client, "GET string").text().contains("NOPERM"));
}

fn assert_has_all_of_0_5_0(node: &Node, fixture: &Path) {
    assert_has_all_of_0_4_0(node);
    assert_replies_as_released(&mut node.connect(), fixture);
    assert_has_users(node.connect());
}

fn assert_replies_as_released(client: &mut Client, fixture: &Path) {
    for line in fs::read_to_string(fixture.join("replies.tsv")).unwrap().lines() {
        let (command, expected) = line.split_once('\t').unwrap();
        assert_eq!(on_one_line(&call_line(client, command)), expected, "{command:.80}");
    }
}

fn on_one_line(reply: &Reply) -> String {
    match reply {
        Reply::Array(parts) => {
            format!("[{}]", parts.iter().map(on_one_line).collect::<Vec<_>>().join(" "))
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "(nil)".to_owned(),
        other => other.text(),
    }
}

fn assert_has_all_of_0_4_0(node: &Node) {
    assert_has_all_data(node);
    let mut client = node.connect();
    let array =
        |texts: &[&str]| Reply::Array(texts.iter().map(|it| Reply::bulk(it.as_bytes())).collect());
    for database in ["0", "16"] {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        for (line, expected) in [
            ("CONFIG GET slowlog-max-len", array(&["slowlog-max-len", "77"])),
            ("EXISTS flushed {long}:old", Reply::Integer(0)),
            ("LRANGE bull:mail:wait 0 -1", array(&["3", "2"])),
            ("HKEYS bull:mail:2", array(&["name", "data"])),
            ("GETRANGE {long}:new 299999 -1", Reply::bulk(b"\0xy")),
            ("XCLAIM stream g c 0 1-1 JUSTID", array(&["1-1"])),
        ] {
            assert_eq!(call_line(&mut client, line), expected, "{line} in database {database}");
        }
    }
}

#[track_caller]
fn assert_has_all_data(node: &Node) {
    let mut client = wait_until_served(node);
    assert_eq!(call_line(&mut client, "GET late"), Reply::bulk(b"v"));
    for database in ["0", "16"] {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        for (line, expected) in [
            ("GET string", Reply::bulk(b"v")),
            ("PEXPIRETIME string", Reply::Integer(EXPIRY_MILLIS)),
            ("HGET hash b", Reply::bulk(b"2")),
            ("HPEXPIRETIME hash FIELDS 1 a", Reply::Array(vec![Reply::Integer(EXPIRY_MILLIS)])),
            ("LINDEX list 1", Reply::bulk(b"b")),
            ("SISMEMBER set a", Reply::Integer(1)),
            ("ZSCORE zset a", Reply::bulk(b"1.5")),
            ("XLEN stream", Reply::Integer(1)),
            ("PFCOUNT visitors", Reply::Integer(3)),
            ("GET renamed", Reply::bulk(b"v")),
            ("EXISTS original", Reply::Integer(0)),
            ("FCALL f 0", Reply::Integer(7)),
        ] {
            assert_eq!(call_line(&mut client, line), expected, "{line} in database {database}");
        }
    }
}
