//! `--key-groups` and `--single-slot-databases`: joins, restarts, stored data and backups.

use std::process::Command;

use crate::backup::{backup, restore};
use crate::harness::process::{folder, piccolo, run, run_ok, unpack_fixture};
use crate::harness::{Client, Cluster, Node, Reply};

const FLAGS: [&str; 2] = ["--key-groups={q:*}:", "--single-slot-databases=1,2"];
const KEYS: [&str; 6] = ["q:a:1", "q:a:2", "q:b:1", "bull:mail:1", "bull:mail:{x}", "plain"];

fn for_each_key(node: &Node, visit: impl Fn(&mut Client, &str, &str)) {
    let mut client = node.connect();
    for database in ["0", "1", "16"] {
        assert_eq!(client.call_retrying(&["SELECT", database]), Reply::ok());
        for key in KEYS {
            visit(&mut client, key, &format!("{database}/{key}"));
        }
    }
}

fn write_keys(node: &Node) {
    for_each_key(node, |client, key, value| {
        assert_eq!(client.call_retrying(&["SET", key, value]), Reply::ok());
    });
}

fn assert_has_keys(node: &Node) {
    for_each_key(node, |client, key, value| {
        assert_eq!(client.call_retrying(&["GET", key]).text(), value);
    });
}

#[track_caller]
fn assert_refused(mut command: Command) {
    let (status, output) = run(command.arg("--key-groups=none"));
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("--key-groups is 'none', but the cluster has '{q:*}:'"), "{output}");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_node_adopts_and_stores_the_settings_and_exits_if_given_others() {
    let mut cluster = Cluster::start("locator-join", 1, &FLAGS);
    write_keys(&cluster.nodes[0]);
    assert_refused(Node::new("x", &cluster.folder).flags(["--join", &cluster.seeds()]).command());
    let data = cluster.folder.join("data").display().to_string();
    let at = cluster.add(&["--data-dir", &data]);
    cluster.settle();
    let node = &mut cluster.nodes[at];
    assert_has_keys(node);
    let admin = node.admin.0.to_string();
    let status = run_ok(Command::new(piccolo()).args(["status", "--admin", &admin]));
    assert!(status.contains(&FLAGS.join(" ").replace('=', " ")), "{status}");
    node.kill();
    assert_refused(node.command());
}

/// Each cluster is restored from the backup of the one before.
#[test]
#[ignore = "needs an optimized build"]
fn a_backup_restores_under_other_settings() {
    let case = folder("locator-backups");
    let mut source = Node::start_single("locator-source", &["--key-groups=none"]);
    write_keys(&source);
    let settings = [&[][..], &FLAGS, &["--single-slot-databases=0"], &["--key-groups=none"]];
    for (at, flags) in settings.into_iter().enumerate() {
        let name = format!("locator-target-{at}");
        let (file, target) = (case.join(&name), Node::start_single(&name, flags));
        run_ok(&mut backup(&file, source.client));
        run_ok(&mut restore(&file, target.client));
        assert_has_keys(&target);
        source = target;
    }
}

/// The fixture has the directory of a node with [`FLAGS`] that was killed, and its backup. It never
/// changes.
#[test]
#[ignore = "needs tar"]
fn format_8_keeps_its_settings_and_its_backup_restores() {
    let case = unpack_fixture("format-8");
    let data = case.join("data").display().to_string();
    assert_has_keys(&Node::start_single("format-8-node", &["--data-dir", &data]));
    let target = Node::start_single("format-8-target", &[]);
    run_ok(&mut restore(&case.join("backup"), target.client));
    assert_has_keys(&target);
}
