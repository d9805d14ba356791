//! ACL users on real nodes: replication, joins, partitions, the disk and the ACL file.

mod default_password;
mod every_command;
mod rotation;

use std::fs;
use std::process::Command;
use std::time::Duration;

use piccolo_schema::key_slot::slot_of;
use piccolo_schema::kv::{self, Hello, PREFACE, PROTOCOL};

use crate::collections::models::call_line;
use crate::harness::process::{folder, piccolo, run, run_ok, show};
use crate::harness::resp::command;
use crate::harness::wait::Stopwatch;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, until};

#[track_caller]
fn call_ok(client: &mut Client, line: &str) {
    assert_eq!(call_line(client, line), Reply::ok(), "{line}");
}

/// Connects as a user whose password is `secret`.
#[track_caller]
fn connect_as(node: &Node, user: &str) -> Client {
    let mut client = node.connect();
    call_ok(&mut client, &format!("AUTH {user} secret"));
    client
}

/// As [`connect_as`], with the native protocol. The loss of a quorum does not close such a client.
fn connect_native_as(node: &Node, user: &str) -> Client {
    let (mut client, mut bytes) = (node.connect(), PREFACE.to_vec());
    let hello = Hello { protocol: PROTOCOL, features: 0, password: b"secret", name: "" };
    kv::write_hello_as(user.as_bytes(), &hello, &mut bytes);
    client.send(&bytes).unwrap();
    assert_eq!(client.stream().peek(&mut [0]).unwrap(), 1, "the node answers the hello");
    client
}

#[track_caller]
fn assert_error(reply: &Reply, expected: &str) {
    assert!(reply.error().is_some_and(|text| text.contains(expected)), "{reply:?}");
}

/// With one replica, the node that is cut off could still serve its own slots.
#[test]
#[ignore = "needs an optimized build"]
fn a_removed_user_is_refused_by_all_nodes_and_by_one_that_is_cut_off() {
    let cluster = Cluster::start("users-cut", 3, &["--replicas=1", "--leader-wait=1500"]);
    let [a, b, c] = &cluster.nodes[..] else { unreachable!() };
    let (mut admin, leaders) = (a.connect(), cluster.settle());
    let mut keys = (0..1000).map(|number| format!("key:{number}"));
    let key = &keys.find(|key| leaders[slot_of(key.as_bytes()).index()] == "c").unwrap();

    call_ok(&mut admin, "ACL SETUSER u on >secret +@all ~* &*");
    let clients = [a, a, b, b, c, c].map(|node| connect_as(node, "u"));
    let stopwatch = Stopwatch::start();
    assert_eq!(call_line(&mut admin, "ACL DELUSER u"), Reply::Integer(1));
    show(&format!("a removed user is refused by all nodes after {:?}\n", stopwatch.elapsed()));
    for (mut client, node) in clients.into_iter().zip([a, a, b, b, c, c]) {
        assert!(client.try_call(&["SET", key, "1"]).is_err());
        assert_error(&call_line(&mut node.connect(), "AUTH u secret"), "WRONGPASS");
    }

    call_ok(&mut admin, "ACL SETUSER u on >secret +@all ~* &*");
    call_ok(&mut admin, "ACL SETUSER kept on >secret +@all ~* &*");
    let [mut removed, mut kept] = ["u", "kept"].map(|user| connect_native_as(c, user));
    let [mut writer, mut subscriber, mut blocked] = [(); 3].map(|()| connect_as(c, "u"));
    blocked.send(&command(&["BLPOP", key, "0"])).unwrap();
    assert_eq!(call_line(&mut subscriber, "SUBSCRIBE news").error(), None);
    until(HANG_TIMEOUT, "the client blocks", || {
        let info = call_line(&mut writer, "INFO clients").text();
        info.contains("blocked_clients:1").then_some(()).ok_or(info)
    });
    // A paused node would find the change in its socket, so the others must have given up on it.
    c.running().signal("STOP");
    until(HANG_TIMEOUT, "c is dead", || {
        let states = [a.admin.members()?, b.admin.members()?];
        states.iter().all(|it| it["c"] == "dead").then_some(()).ok_or(format!("{states:?}"))
    });
    assert_eq!(call_line(&mut admin, "ACL DELUSER u"), Reply::Integer(1));
    for (node, signal) in [(a, "STOP"), (b, "STOP"), (c, "CONT")] {
        node.running().signal(signal);
    }
    assert_error(&writer.call(&["RPUSH", key, "1"]), "cannot confirm its users");
    assert_error(&call_line(&mut c.connect(), "AUTH u secret"), "cannot confirm its users");
    assert!(subscriber.closes_within(HANG_TIMEOUT) && blocked.closes_within(HANG_TIMEOUT));
    assert!(writer.closes_within(HANG_TIMEOUT));
    for node in [a, b] {
        node.running().signal("CONT");
    }
    assert!(removed.closes_within(HANG_TIMEOUT));
    assert_error(&c.connect().call_retrying(&["AUTH", "u", "secret"]), "WRONGPASS");
    assert!(!kept.closes_within(Duration::from_millis(1)), "only the revocation closes a client");
    assert_eq!(c.connect().call_retrying(&["EXISTS", key]), Reply::Integer(0));
}

#[test]
fn commands_that_a_node_gets_before_it_joins_are_checked_against_the_users_of_the_cluster() {
    let first = Node::start_single("users-join", &[]);
    let mut admin = first.connect();
    call_ok(&mut admin, "ACL SETUSER u on >secret +get +acl ~*");
    call_ok(&mut admin, "ACL SETUSER default off");
    call_ok(&mut admin, "SET k 1");
    first.running().signal("STOP");
    let flags = ["--join", &first.peer.to_string(), "--leader-wait=10000"];
    let mut second = Node::new("b", &folder("users-joining")).flags(flags).paced();
    second.start();
    let connect = || Client::try_connect(second.client).map_err(|error| error.to_string());
    let [mut anonymous, mut user] = [(); 2].map(|()| until(HANG_TIMEOUT, "it listens", connect));
    anonymous.send(b"ECHO read\r\nFLUSHALL\r\nSET k 2\r\n").unwrap();
    user.send(b"ECHO read\r\nAUTH u secret\r\nSET k 3\r\nGET k\r\n").unwrap();
    assert_eq!([anonymous.receive().unwrap().text(), user.receive().unwrap().text()], ["read"; 2]);
    first.running().signal("CONT");
    (0..2).for_each(|_| assert_error(&anonymous.receive().unwrap(), "NOAUTH"));
    assert_eq!(user.receive().unwrap(), Reply::ok());
    assert_error(&user.receive().unwrap(), "NOPERM");
    assert_eq!(user.receive().unwrap(), Reply::bulk(b"1"));
}

#[test]
#[ignore = "needs an optimized build"]
fn after_an_outage_the_users_are_those_of_the_member_that_stopped_last() {
    let root = folder("users-outage-files");
    let flags = ["--replicas=1", "--leader-wait=1000"];
    let mut cluster = Cluster::start_with("users-outage", 2, &flags, |node| {
        node.add_flags(["--members-dir", root.join(&node.name).to_str().unwrap()]);
    });
    cluster.nodes[0].stop();
    call_ok(&mut cluster.nodes[1].connect(), "ACL SETUSER default >secret");
    cluster.nodes[1].stop();
    cluster.nodes[0].start();
    cluster.nodes[0].running().wait_for_output("entered cluster");
    let mut anonymous = cluster.nodes[0].connect();
    assert_error(&call_line(&mut anonymous, "ACL SETUSER other"), "waits for members");
    cluster.nodes[1].start();
    cluster.nodes[0].wait_ready();
    assert_error(&call_line(&mut anonymous, "GET k"), "NOAUTH");
    call_ok(&mut anonymous, "AUTH secret");
}

#[test]
fn users_survive_a_crash_and_are_part_of_a_backup() {
    let root = folder("users-disk-files");
    let [data, backup, acl_file] = ["data", "backup", "users.acl"].map(|name| root.join(name));
    fs::write(&acl_file, "user admin on >secret +@all\r\nuser default off\r\n").unwrap();
    let flags = ["--data-dir", data.to_str().unwrap(), "--aclfile", acl_file.to_str().unwrap()];
    let mut node = Node::start_single("users-disk", &flags);
    let mut admin = connect_as(&node, "admin");
    call_ok(&mut admin, "ACL SETUSER removed on >secret");
    call_ok(&mut admin, "ACL SAVE");
    assert_eq!(call_line(&mut admin, "ACL DELUSER removed"), Reply::Integer(1));
    call_ok(&mut admin, "ACL SETUSER added on >secret (+get ~k)");
    let users = call_line(&mut admin, "ACL LIST");
    node.running().wait_for_output("added on >(redacted)");
    assert!(!node.running().printed().contains("secret"));
    node.kill();
    run_ok(Command::new(piccolo()).arg("backup").arg("--data-dir").args([&data, &backup]));
    let stored = fs::read_to_string(backup.join("users")).unwrap();
    assert!(stored.contains(" added ") && !stored.contains("secret"), "{stored}");

    let saved = fs::read(&acl_file).unwrap();
    fs::write(&acl_file, "").unwrap();
    node.start();
    node.wait_ready();
    assert_error(&call_line(&mut connect_as(&node, "admin"), "ACL LOAD"), "the file has no user");
    node.kill();
    fs::write(&acl_file, saved).unwrap();

    fs::remove_file(data.join("users")).unwrap();
    node.start();
    node.wait_ready();
    let mut admin = connect_as(&node, "admin");
    assert_eq!(call_line(&mut admin, "ACL LIST"), users);
    call_ok(&mut admin, "ACL LOAD");
    connect_as(&node, "removed");
    fs::write(&acl_file, "user admin on >secret\nuser b +gett\n").unwrap();
    assert_error(&call_line(&mut admin, "ACL LOAD"), "line 2: Unknown command");
    node.kill();
    let (status, printed) = run(&mut node.command());
    assert!(!status.success() && printed.contains("users.acl: line 2"), "{printed}");
    for name in ["users", "users.copy"] {
        fs::write(data.join(name), stored.replace(" off ", " on ")).unwrap();
    }
    let (status, printed) = run(&mut node.command());
    assert!(!status.success() && printed.contains("it is damaged"), "{printed}");
}

#[test]
fn the_users_file_of_format_1_opens() {
    assert_opens("users-format-1", include_bytes!("../data/users-1"));
}

#[test]
fn the_users_file_of_format_2_opens_in_another_cluster() {
    assert_opens("users-format-2", include_bytes!("../data/users-2"));
}

#[test]
fn the_users_file_of_a_node_that_watches_its_acl_file_opens() {
    assert_opens("users-watched-fixture", include_bytes!("../data/users-1-watched"));
}

fn assert_opens(name: &str, table: &[u8]) {
    let directory = folder(&format!("{name}-files"));
    fs::write(directory.join("users"), table).unwrap();
    let node = Node::start_single(name, &["--members-dir", directory.to_str().unwrap()]);
    let mut user = connect_as(&node, "shop");
    call_ok(&mut user, "SET shop:1 v");
    assert_eq!(call_line(&mut user, "STRLEN other"), Reply::Integer(0));
    assert_error(&call_line(&mut user, "GET other"), "NOPERM");
    assert_error(&call_line(&mut node.connect(), "FLUSHALL"), "NOPERM");
}
