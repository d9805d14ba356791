//! The web page of the admin port in a real browser. `browser/page.js` has the steps.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;

use crate::harness::process::{folder, loadgen, piccolo, show};
use crate::harness::tools::node_modules;
use crate::harness::{HANG_TIMEOUT, Node, Process};

const TOKEN: &str = "a-token-of-the-page-case";
/// Empty slots migrate at once. Slots with keys take minutes, so the pause catches a migration.
const PACE: [&str; 2] = ["--move-steps-per-second=0", "--move-bytes-per-second=128k"];

#[test]
#[ignore = "needs node and chromium"]
fn an_operator_follows_a_join_a_crash_and_a_leave_in_chromium() {
    let folder = folder("page");
    let mut nodes = six_nodes(&folder);
    let mut command = Command::new("node");
    command.env("NODE_PATH", node_modules());
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/suites/browser/page.js"));
    command.args([piccolo(), loadgen()]).arg(&folder).arg(TOKEN);
    command.args(nodes.iter().map(|node| format!("{},{}", node.client, node.admin.0)));
    let (mut script, requests) = Process::start_piped("page", command, &folder);
    for line in BufReader::new(requests).lines().map(Result::unwrap) {
        let request = line.split_once(' ').and_then(|(verb, name)| {
            Some((verb, nodes.iter_mut().find(|node| node.name == name)?))
        });
        match request {
            Some(("start", node)) => node.start(),
            Some(("kill", node)) => node.kill(),
            _ => show(&(line + "\n")),
        }
    }
    assert!(script.wait(HANG_TIMEOUT).success());
    assert!(script.printed().contains("saysWhenItsOwnNodeIsGone"), "the last step is missing");
    drop(nodes);
    fs::remove_dir_all(folder.join("data")).unwrap();
}

/// Nodes that are not started yet. The first creates the cluster, and requires the token.
fn six_nodes(folder: &Path) -> [Node; 6] {
    let mut nodes = ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6"].map(|name| {
        let data = format!("--data-dir={}/data/{name}", folder.display());
        Node::new(name, folder).paced().flags(PACE).flags(["--shards=1", &data])
    });
    let token = folder.join("token");
    fs::write(&token, TOKEN).unwrap();
    let [first, others @ ..] = &mut nodes;
    first.add_flags(["--create", "--admin-token", token.to_str().unwrap()]);
    for node in others {
        node.add_flags(["--join", &first.peer.to_string()]);
    }
    nodes
}
