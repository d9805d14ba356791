//! Credentials that change while a node runs: the alternate password, and a watched ACL file.

use std::fs;

use super::{assert_error, call_ok, connect_as};
use crate::collections::models::call_line;
use crate::harness::process::folder;
use crate::harness::{HANG_TIMEOUT, Node, Reply, until};

#[test]
fn the_alternate_password_works_until_the_password_is_changed() {
    let flags = ["--requirepass=old", "--requirepass-alternate=new"];
    let node = Node::start_single("users-alternate", &flags);
    let mut client = node.connect();
    assert_error(&call_line(&mut client, "AUTH other"), "WRONGPASS");
    for line in ["AUTH old", "AUTH new", "CONFIG SET requirepass other", "AUTH other"] {
        call_ok(&mut client, line);
    }
    assert_error(&call_line(&mut client, "AUTH new"), "WRONGPASS");
}

#[test]
fn the_users_follow_the_edits_of_a_watched_file() {
    let root = folder("users-watch-files");
    let [data, file] = ["data", "users.acl"].map(|name| root.join(name).display().to_string());
    let write = |text: &str| fs::write(&file, text).unwrap();
    write("");
    let flags = ["--members-dir", &data, "--aclfile", &file, "--aclfile-watch"];
    let mut node = Node::start_single("users-watch", &flags);
    write("\u{feff}user a on >secret \r\nuser b on >secret\r\n");
    wait_for_login(&node, "a", true);
    let mut removed = connect_as(&node, "a");
    write("user b on >secret");
    assert!(removed.closes_within(HANG_TIMEOUT));

    write("user b +gett");
    node.running().wait_for_output("line 1: Unknown command");
    connect_as(&node, "b");
    write("# no users");
    wait_for_login(&node, "b", false);
    write("user b on >secret");
    wait_for_login(&node, "b", true);

    node.stop();
    write("");
    node.start();
    node.wait_ready();
    wait_for_login(&node, "b", false);
}

#[track_caller]
fn wait_for_login(node: &Node, user: &str, is_accepted: bool) {
    until(HANG_TIMEOUT, "the file is loaded", || {
        let reply = node.connect().call_retrying(&["AUTH", user, "secret"]);
        ((reply == Reply::ok()) == is_accepted).then_some(()).ok_or(format!("{reply:?}"))
    });
}
