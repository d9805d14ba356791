//! A released node and the current one in one cluster: rolling upgrades and downgrades.
//!
//! `tests/run upgrade` runs these tests once for each release. `PICCOLO_RELEASED` is the path of
//! the released node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::autoscaler::wait_until_ok;
use crate::collections::models::{assert_matches_models, call_line, write_collections};
use crate::harness::process::{folder, piccolo, show};
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, cpu};
use crate::keys::{OLD_KEY, key_file};
use crate::leave_by_name::assert_leave;
use crate::loadgen::{
    finish_without_error, finish_without_loss, verify, wait_for_keys, wait_for_writes,
};

/// Keys that share a slot, in addition to the keys that `loadgen verify` keeps writing.
const TAGGED: usize = 300;
/// Collection sizes. There are enough that each node leads some of the collections.
const SIZES: [usize; 8] = [1, 2, 3, 4, 5, 6, 200, 10_000];

const WRITES_PER_STEP: u64 = 2000;

const SET_USER: &str = "ACL SETUSER u on >secret ~* &* +@all";
const AS_USER: [&str; 4] = ["--user", "u", "--password", "secret"];

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn nodes_with_data_directories_are_upgraded_under_load_without_an_error() {
    let _cpu = cpu::reserve();
    assert_upgrade_under_load(start_released_in("upgrade-data-load", "--data-dir", &[]));
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn nodes_with_members_directories_are_upgraded_under_load_without_an_error() {
    let _cpu = cpu::reserve();
    assert_upgrade_under_load(start_released_in("upgrade-members-load", "--members-dir", &[]));
}

/// Each node gets its default data directory in the upgrade.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn nodes_without_directories_are_upgraded_under_load_without_an_error() {
    let _cpu = cpu::reserve();
    assert_upgrade_under_load(start_released("upgrade-load"));
}

/// One node crashes and others stop cleanly while the versions are mixed.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_crash_and_a_return_to_the_release_during_an_upgrade_lose_nothing() {
    let _cpu = cpu::reserve();
    let mut cluster = start_released_in("upgrade", "--members-dir", &[]);
    write_tagged(&mut cluster.nodes[0].connect());
    let mut verify = verify(&cluster, "upgrade", &[]);
    wait_for_keys(&cluster, 2000 + TAGGED as i64);
    restart_as(&mut cluster, 0, &piccolo());
    cluster.nodes[1].kill();
    for (at, program) in [(1, piccolo()), (0, released()), (2, piccolo()), (0, piccolo())] {
        restart_as(&mut cluster, at, &program);
        assert_every_node_serves_all(&cluster);
    }
    finish_without_error(&mut verify);
    assert_no_loss_is_reported(&cluster);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_released_node_that_joins_leads_slots_with_collections() {
    let mut cluster = Cluster::start("upgrade-late", 3, &[]);
    let models = write_collections(&mut cluster.nodes[0].connect(), &SIZES);
    join_released(&mut cluster, "d");
    cluster.nodes[3].wait_ready();
    cluster.settle();
    assert!(cluster.nodes[0].admin.leaders().unwrap().iter().any(|leader| leader == "d"));
    assert_matches_models(&mut cluster.nodes[3].connect(), &models);
    restart_as(&mut cluster, 3, &piccolo());
    assert_matches_models(&mut cluster.nodes[3].connect(), &models);
    assert_no_loss_is_reported(&cluster);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn data_directories_survive_a_rolling_upgrade_and_an_outage() {
    let mut cluster = start_released_in("upgrade-disks", "--data-dir", &["--sync=always"]);
    write_tagged(&mut cluster.nodes[0].connect());
    let mut client = cluster.nodes[0].connect();
    let mut models = write_collections(&mut client, &SIZES);
    let script = client.call(&["SCRIPT", "LOAD", "return redis.call('get', KEYS[1])"]).text();
    assert_eq!(client.call(&["SELECT", "16"]), Reply::ok());
    assert_eq!(client.call(&["SET", "k", "in database 16"]), Reply::ok());

    for at in 0..3 {
        restart_as(&mut cluster, at, &piccolo());
        let mut client = cluster.nodes[(at + 1) % 3].connect();
        for model in &mut models {
            assert_eq!(call_line(&mut client, &model.change()).error(), None, "{}", model.key);
        }
        assert_matches_models(&mut cluster.nodes[at].connect(), &models);
    }
    cluster.kill_all();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.settle();
    assert_every_node_serves_all(&cluster);
    let mut client = cluster.nodes[0].connect();
    assert_matches_models(&mut client, &models);
    assert_eq!(client.call(&["SELECT", "16"]), Reply::ok());
    assert_eq!(client.call(&["EVALSHA", &script, "1", "k"]), Reply::bulk(b"in database 16"));
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn an_outage_with_one_node_upgraded_loses_nothing() {
    assert_outage_loses_nothing(1);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn an_outage_with_two_nodes_upgraded_loses_nothing() {
    assert_outage_loses_nothing(2);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn an_outage_with_all_nodes_upgraded_loses_nothing() {
    assert_outage_loses_nothing(3);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_cluster_with_a_key_is_upgraded_and_takes_a_released_node_back() {
    let file = key_file("upgrade-key", OLD_KEY);
    let flags = ["--cluster-key", file.to_str().unwrap()];
    let mut cluster = start_released_in("upgrade-key", "--members-dir", &flags);
    for (at, program) in [(0, piccolo()), (1, piccolo()), (2, piccolo()), (0, released())] {
        restart_as(&mut cluster, at, &program);
        for node in &cluster.nodes {
            let metrics = node.admin.get("/metrics").unwrap().1;
            let rejects = metrics.lines().find(|line| line.contains("\"unauthentic\""));
            assert!(rejects.unwrap().ends_with(" 0"), "{}: {rejects:?}", node.name);
        }
    }
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_member_that_is_dead_during_an_upgrade_retires_after_it() {
    let _cpu = cpu::reserve();
    let root = folder("upgrade-dead-data");
    let data = |name: &str| format!("--data-dir={}", root.join(name).display());
    let flags = ["--down-grace=3", "--shards=1"];
    let mut cluster = Cluster::start_with("upgrade-dead", 4, &flags, |node| {
        node.set_program(&released());
        node.add_flags([data(&node.name).as_str()]);
    });
    let mut verify = verify(&cluster, "upgrade-dead", &["--model", "register,counter", "-P", "1"]);
    wait_for_writes(&cluster, WRITES_PER_STEP);
    cluster.nodes[3].kill();
    cluster.settle();
    (0..3).for_each(|at| restart_as(&mut cluster, at, &piccolo()));
    // A join ends the warning of a dead member only if that member is retired.
    cluster.add(&[flags[0], flags[1], &data("e")]);
    wait_until_ok(&cluster);
    assert_eq!(cluster.nodes[0].admin.members().unwrap()["d"], "dead");
    restart_as(&mut cluster, 0, &piccolo());
    wait_until_ok(&cluster);
    wait_for_writes(&cluster, WRITES_PER_STEP);
    finish_without_loss(&mut verify);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_leave_by_name_is_passed_on_between_the_releases() {
    for (asked, name) in [(0, "old"), (1, "a")] {
        let mut cluster = Cluster::start(&format!("upgrade-leave-{name}"), 1, &[]);
        join_released(&mut cluster, "old");
        cluster.nodes[1].wait_ready();
        cluster.settle();
        assert_leave(cluster.nodes[asked].admin.0, &[name], 0, &format!("{name} has left"));
    }
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_node_exits_beside_a_released_node_that_has_not_finished_its_own_upgrade() {
    let cluster = Cluster::start_with("upgrade-early", 1, &["--compatible-with=0.6.0"], |node| {
        node.set_program(&released());
    });
    let mut node = Node::new("new", &cluster.folder).flags(["--join", &cluster.seeds()]);
    node.start();
    let status = node.process.as_mut().unwrap().wait(HANG_TIMEOUT);
    let printed = node.running().printed();
    assert_eq!(status.code(), Some(2), "{printed}");
    assert!(printed.contains("the member a runs a release before 0.7.0"), "{printed}");
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_node_that_is_upgraded_too_early_leaves_its_directory_unchanged() {
    let key = key_file("upgrade-unchanged-key", OLD_KEY);
    let compatible = "--compatible-with=0.5.0";
    let keyed = [compatible, "--cluster-key", key.to_str().unwrap()];
    for (test, flags) in [("upgrade-clear", &keyed[..1]), ("upgrade-keyed", &keyed)] {
        let root = folder(&format!("{test}-data"));
        let mut cluster = start_released_at(&root, test, "--data-dir", flags);
        write_tagged(&mut cluster.nodes[0].connect());
        let node = &mut cluster.nodes[0];
        node.stop();
        let before = read_files(&root.join(&node.name));

        node.remove_flag("--compatible-with");
        node.set_program(&piccolo());
        node.start();
        let status = node.process.as_mut().unwrap().wait(HANG_TIMEOUT);
        let printed = node.process.take().unwrap().printed();
        assert_eq!(status.code(), Some(2), "{printed}");
        assert!(printed.contains("runs a release before 0.7.0"), "{printed}");
        assert!(read_files(&root.join(&node.name)) == before, "{test}: the directory has changed");

        node.add_flags([compatible]);
        restart_as(&mut cluster, 0, &released());
        assert_eq!(cluster.nodes[0].connect().call(&["DBSIZE"]), Reply::Integer(TAGGED as i64));
    }
}

/// Leaves out the lock, which has only the id of the last process.
fn read_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| !path.ends_with("lock"));
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Upgrades three nodes while a user writes, and changes the users after each step.
fn assert_upgrade_under_load(mut cluster: Cluster) {
    let mut client = cluster.nodes[0].connect();
    write_tagged(&mut client);
    assert_eq!(call_line(&mut client, SET_USER), Reply::ok());
    assert_eq!(call_line(&mut client, "ACL SETUSER step0 on nopass"), Reply::ok());
    drop(client);
    let mut verify = verify(&cluster, "upgrade-verify", &AS_USER);
    wait_for_keys(&cluster, 2000 + TAGGED as i64);
    // The last restart is from a directory that a fully upgraded cluster has written.
    for (step, at) in [0, 1, 2, 0].into_iter().enumerate() {
        restart_as(&mut cluster, at, &piccolo());
        let [new, old] = [at, (at + 1) % 3].map(|it| &cluster.nodes[it]);
        let added = format!("step{}", step + 1);
        assert_eq!(new.connect().call(&["ACL", "SETUSER", &added, "on", "nopass"]), Reply::ok());
        let deleted = old.connect().call(&["ACL", "DELUSER", &format!("step{step}")]);
        assert_eq!(deleted, Reply::Integer(1));
        wait_for_writes(&cluster, WRITES_PER_STEP);
        let users = ["default", &added, "u"].map(|name| Reply::bulk(name.as_bytes()));
        for node in &cluster.nodes {
            assert_eq!(node.connect().call(&["ACL", "USERS"]), Reply::Array(users.to_vec()));
        }
        assert_every_node_serves_all(&cluster);
        assert_no_loss_is_reported(&cluster);
    }
    let found = finish_without_error(&mut verify);
    show(&format!("upgrade: {} writes acknowledged\n", found["acknowledged"]));
}

fn released() -> PathBuf {
    env::var_os("PICCOLO_RELEASED").expect("PICCOLO_RELEASED names the released node").into()
}

/// Upgrades `upgraded` of three nodes under load, kills all, and then finishes the upgrade.
fn assert_outage_loses_nothing(upgraded: usize) {
    let _cpu = cpu::reserve();
    let mut cluster = start_released_in("upgrade-outage", "--data-dir", &["--sync=always"]);
    write_tagged(&mut cluster.nodes[0].connect());
    // A later SET hides a lost one, but a lost INCR stays visible.
    let mut verify = verify(&cluster, "upgrade-outage", &["--model", "register,counter"]);
    wait_for_writes(&cluster, WRITES_PER_STEP);
    (0..upgraded).for_each(|at| restart_as(&mut cluster, at, &piccolo()));
    wait_for_writes(&cluster, WRITES_PER_STEP);
    cluster.kill_all();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.settle();
    assert_every_node_serves_all(&cluster);
    assert_no_loss_is_reported(&cluster);
    (upgraded..3).for_each(|at| restart_as(&mut cluster, at, &piccolo()));
    wait_for_writes(&cluster, WRITES_PER_STEP);
    assert_every_node_serves_all(&cluster);
    finish_without_loss(&mut verify);
}

#[track_caller]
fn assert_no_loss_is_reported(cluster: &Cluster) {
    for node in &cluster.nodes {
        let log = node.complete_log();
        assert!(
            !log.contains("DATA LOST") && !log.contains("cannot be read"),
            "{}: {log}",
            node.name
        );
    }
}

#[track_caller]
fn start_released(test: &str) -> Cluster {
    Cluster::start_with(test, 3, &[], |node| node.set_program(&released()))
}

/// Three released nodes, each with its own directory in `directory_flag`.
#[track_caller]
fn start_released_in(test: &str, directory_flag: &str, flags: &[&str]) -> Cluster {
    start_released_at(&folder(&format!("{test}-data")), test, directory_flag, flags)
}

/// Each node's directory is in `root`, under the node's name.
fn start_released_at(root: &Path, test: &str, directory_flag: &str, flags: &[&str]) -> Cluster {
    Cluster::start_with(test, 3, flags, |node| {
        let directory = root.join(&node.name);
        node.set_program(&released());
        node.add_flags([directory_flag, directory.to_str().unwrap()]);
    })
}

#[track_caller]
fn join_released(cluster: &mut Cluster, name: &str) {
    let mut node = Node::new(name, &cluster.folder).flags(["--join", &cluster.seeds()]);
    node.set_program(&released());
    node.start();
    cluster.nodes.push(node);
}

/// Stops the node if it is running, and restarts it with `program`.
#[track_caller]
fn restart_as(cluster: &mut Cluster, at: usize, program: &Path) {
    if cluster.nodes[at].process.is_some() {
        cluster.nodes[at].stop();
    }
    cluster.nodes[at].set_program(program);
    cluster.rejoin(at);
    cluster.nodes[at].wait_ready();
    cluster.settle();
}

#[track_caller]
fn write_tagged(client: &mut Client) {
    let sets: Vec<_> = (0..TAGGED).map(|at| ["SET".to_owned(), tagged(at), "1".into()]).collect();
    assert!(client.call_all(&sets).iter().all(|reply| *reply == Reply::ok()));
}

fn tagged(at: usize) -> String {
    format!("{{shop}}:{at}")
}

/// Runs a transaction on each node, and a scan that requests each page from a different node.
#[track_caller]
fn assert_every_node_serves_all(cluster: &Cluster) {
    let mut clients: Vec<Client> = cluster.nodes.iter().map(Node::connect).collect();
    for client in &mut clients {
        assert_eq!(client.call(&["MULTI"]), Reply::ok());
        for command in [["INCR", "{shop}:0"], ["DECR", "{shop}:0"]] {
            assert_eq!(client.call(&command).text(), "QUEUED");
        }
        let done = Reply::Array(vec![Reply::Integer(2), Reply::Integer(1)]);
        assert_eq!(client.call(&["EXEC"]), done);
    }
    let (mut cursor, mut found, mut pages) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let scan = ["SCAN", cursor.as_str(), "MATCH", "{shop}:*", "COUNT", "7"];
        let reply = clients[pages % 3].call(&scan);
        let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
        let [next, Reply::Array(keys)] = &parts[..] else { panic!("{reply:?}") };
        (cursor, pages) = (next.text(), pages + 1);
        found.extend(keys.iter().map(Reply::text));
        assert!(pages < 20_000, "a scan without end");
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    found.dedup();
    assert_eq!(found.len(), TAGGED);
}
