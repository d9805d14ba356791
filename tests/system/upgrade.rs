//! A released node and the current one in one cluster: rolling upgrades and downgrades.
//!
//! `tests/run --full` runs these tests once for each release. `PICCOLO_RELEASED` is the path of the
//! released node. `PICCOLO_RELEASED_VERSION` is its version, since 0.2.0 reports itself as 0.1.0.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use piccolo_schema::key_slot::slot_of;

use crate::autoscaler::wait_until_ok;
use crate::collections::models::{
    assert_matches_models, call_line, plan_collections, write_collections,
};
use crate::harness::process::{folder, piccolo, run_ok, show};
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, cpu, until};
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

/// A node before 0.4.0 joins only a cluster without key groups.
const NO_GROUPS: &str = "--key-groups=none";

const SET_USER: &str = "ACL SETUSER u on >secret";

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Release {
    /// Has no disks, collections, scripts or databases.
    V0_1,
    /// Has no messaging, users, functions or expiring hash fields.
    V0_2,
    /// Has no key groups, stored settings or recordings.
    V0_3,
    /// Has no documents, Bloom filters or local reads.
    V0_4,
    V0_5,
    V0_6,
}

/// Upgrades the nodes one by one, and downgrades and upgrades one of them again. One node crashes
/// and others stop cleanly while the versions are mixed.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn nodes_are_replaced_one_by_one_and_nothing_is_lost() {
    let _cpu = cpu::reserve();
    let released = released();
    let mut cluster = start_released("upgrade");
    write_tagged(&mut cluster.nodes[0].connect());
    let mut verify = verify(&cluster, "upgrade", &[]);
    wait_for_keys(&cluster, 2000 + TAGGED as i64);
    restart_as(&mut cluster, 0, &piccolo());
    assert_every_node_serves_all(&cluster);
    let (replies, served) = (
        try_features_of_0_2(&cluster.nodes[0]),
        [Reply::ok(), Reply::Integer(1), Reply::Integer(0)],
    );
    if release() == Release::V0_1 {
        let is_refusal = |reply: &Reply| reply.text().contains("upgrade every node first");
        assert!(replies.iter().all(is_refusal), "{replies:?}");
    } else {
        assert_eq!(replies, served);
    }
    for reply in try_messaging(&cluster.nodes[0]) {
        // A released node that leads the script's slot runs the script, and has its own error.
        if release() >= Release::V0_3 || !reply.text().contains("There are no channels here") {
            assert_served_since(Release::V0_3, &reply);
        }
    }
    for reply in try_extended_commands(&cluster.nodes[0]) {
        assert_served_since(Release::V0_3, &reply);
    }
    // Node b crashes, and restarts with the new version.
    cluster.nodes[1].kill();
    restart_as(&mut cluster, 1, &piccolo());
    assert_every_node_serves_all(&cluster);
    assert_served_since(Release::V0_3, &call_line(&mut cluster.nodes[1].connect(), SET_USER));
    restart_as(&mut cluster, 0, &released);
    assert_every_node_serves_all(&cluster);
    for at in [2, 0] {
        restart_as(&mut cluster, at, &piccolo());
        assert_every_node_serves_all(&cluster);
    }
    assert_eq!(try_features_of_0_2(&cluster.nodes[0]), served);
    until(HANG_TIMEOUT, "every node knows that all support messaging", || {
        let mut replies = cluster.nodes.iter().flat_map(try_messaging);
        replies.find(|reply| reply.error().is_some()).map_or(Ok(()), |error| Err(error.text()))
    });
    for reply in cluster.nodes.iter().flat_map(try_extended_commands) {
        assert!(reply.error().is_none(), "{reply:?}");
    }
    assert_eq!(call_line(&mut cluster.nodes[1].connect(), SET_USER), Reply::ok());
    // The node has no directory, and gets the user from the others.
    restart_as(&mut cluster, 1, &piccolo());
    assert_eq!(call_line(&mut cluster.nodes[1].connect(), "AUTH u secret"), Reply::ok());
    let found = finish_without_error(&mut verify);
    for node in &cluster.nodes {
        let printed = node.complete_log();
        assert!(!printed.contains("cannot be read"), "{}: {printed}", node.name);
    }
    show(&format!("upgrade: {} writes acknowledged\n", found["acknowledged"]));
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn collections_are_accepted_once_every_node_supports_them() {
    let mut cluster = start_released("upgrade-mixed");
    (0..2).for_each(|at| restart_as(&mut cluster, at, &piccolo()));
    let mut client = cluster.nodes[0].connect();
    let mut models = None;
    if release() == Release::V0_1 {
        for command in plan_collections(&SIZES).1 {
            let reply = call_line(&mut client, &command);
            assert!(reply.text().contains("upgrade every node first"), "{command:.40}: {reply:?}");
        }
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    } else {
        assert_matches_models(
            &mut cluster.nodes[2].connect(),
            models.insert(write_collections(&mut client, &SIZES)),
        );
    }
    restart_as(&mut cluster, 2, &piccolo());
    let models = models.unwrap_or_else(|| write_collections(&mut client, &SIZES));
    assert_matches_models(&mut cluster.nodes[2].connect(), &models);
}

/// Release 0.1.0 has no data directories: its nodes are upgraded first, then restarted with one.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn data_directories_survive_a_rolling_upgrade_and_an_outage() {
    let root = folder("upgrade-data");
    let give_directory = |node: &mut Node| {
        let data = root.join(&node.name);
        node.add_flags(["--sync=always", "--data-dir", data.to_str().unwrap()]);
    };
    let mut cluster = Cluster::start_with("upgrade-disks", 3, &[], |node| {
        node.set_program(&released());
        if release() >= Release::V0_2 {
            give_directory(node);
        }
    });
    write_tagged(&mut cluster.nodes[0].connect());
    if release() == Release::V0_1 {
        (0..3).for_each(|at| restart_as(&mut cluster, at, &piccolo()));
        cluster.nodes.iter_mut().for_each(give_directory);
    }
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
fn nodes_with_data_directories_are_upgraded_under_load_without_an_error() {
    let _cpu = cpu::reserve();
    let Some(mut cluster) = start_released_on_disks("upgrade-load", "everysec") else { return };
    write_tagged(&mut cluster.nodes[0].connect());
    let mut verify = verify(&cluster, "upgrade-load", &[]);
    wait_for_keys(&cluster, 2000 + TAGGED as i64);
    // The last restart is from a directory that a fully upgraded cluster has written.
    for at in [0, 1, 2, 0] {
        restart_as(&mut cluster, at, &piccolo());
        wait_for_writes(&cluster, WRITES_PER_STEP);
        assert_every_node_serves_all(&cluster);
        assert_no_loss_is_reported(&cluster);
    }
    finish_without_error(&mut verify);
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
fn a_released_node_that_joins_gets_the_slots_that_it_can_hold() {
    let mut cluster = Cluster::start("upgrade-late", 3, &[NO_GROUPS]);
    let (mut client, admin) = (cluster.nodes[0].connect(), cluster.nodes[0].admin);
    let mut models = write_collections(&mut client, &SIZES);
    let slots: Vec<usize> =
        models.iter().map(|model| slot_of(model.key.as_bytes()).index()).collect();
    join_released(&mut cluster, "d");
    until(HANG_TIMEOUT, "it has the slots that it can hold", || {
        for model in &mut models {
            assert_eq!(call_line(&mut client, &model.change()).error(), None, "{}", model.key);
        }
        let (leaders, targets) = (admin.leaders()?, admin.target_leaders()?);
        let leads_collections = slots.iter().any(|slot| leaders[*slot] == "d");
        let misplaced: Vec<usize> =
            (0..leaders.len()).filter(|at| leaders[*at] != targets[*at]).collect();
        let is_done = if release() == Release::V0_1 {
            assert!(!leads_collections);
            !misplaced.is_empty() && misplaced.iter().all(|slot| slots.contains(slot))
        } else {
            misplaced.is_empty() && leads_collections
        };
        is_done.then_some(()).ok_or(format!("{} slots are astray", misplaced.len()))
    });
    let printed = cluster.nodes[3].running().printed();
    assert!(!printed.contains("cannot be read"), "{printed}");
    cluster.nodes[1].kill();
    assert_matches_models(&mut client, &models);
    cluster.nodes[1].start();
    restart_as(&mut cluster, 3, &piccolo());
    assert_matches_models(&mut cluster.nodes[3].connect(), &models);
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn collections_survive_when_their_holder_stops_beside_a_released_node() {
    let flags = ["--replicas", "1", NO_GROUPS];
    let mut cluster = Cluster::start("upgrade-passed", 2, &flags);
    let mut client = cluster.nodes[0].connect();
    let models = write_collections(&mut client, &SIZES);
    for key in 0..100 {
        let set = format!("HSETEX expiring{key} EXAT 4102444800 FIELDS 1 f v");
        assert_eq!(call_line(&mut client, &set), Reply::Integer(1));
    }
    join_released(&mut cluster, "c");
    until(HANG_TIMEOUT, "it leads a slot", || {
        let leads = cluster.nodes[0].admin.leaders()?.iter().any(|leader| leader == "c");
        leads.then_some(()).ok_or("none".to_owned())
    });
    cluster.nodes[0].stop();
    let mut client = cluster.nodes[1].connect();
    assert_matches_models(&mut client, &models);
    for key in 0..100 {
        assert_eq!(
            client.call_retrying(&["HGET", &format!("expiring{key}"), "f"]),
            Reply::bulk(b"v")
        );
    }
    let printed = cluster.nodes[2].running().printed();
    assert!(!printed.contains("cannot be read"), "{printed}");
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_released_node_gets_a_slot_once_its_expiring_fields_are_gone() {
    if release() >= Release::V0_3 {
        return;
    }
    let mut cluster = Cluster::start("upgrade-expired", 1, &[NO_GROUPS]);
    let (mut client, admin) = (cluster.nodes[0].connect(), cluster.nodes[0].admin);
    let keys: Vec<_> = (0..40).map(|at| format!("expiring{at}")).collect();
    let slots: Vec<_> = keys.iter().map(|key| slot_of(key.as_bytes()).index()).collect();
    for key in &keys {
        let set = format!("HSETEX {key} EX 3600 FIELDS 1 f v");
        assert_eq!(call_line(&mut client, &set), Reply::Integer(1));
    }
    join_released(&mut cluster, "old");
    until(HANG_TIMEOUT, "it has the other slots", || {
        let (leaders, targets) = (admin.leaders()?, admin.target_leaders()?);
        let mut misplaced = (0..leaders.len()).filter(|at| leaders[*at] != targets[*at]);
        let is_done = leaders != targets && misplaced.all(|slot| slots.contains(&slot));
        is_done.then_some(()).ok_or("slots are migrating".to_owned())
    });
    // HPEXPIRE is refused beside a released node.
    for key in &keys {
        assert_eq!(client.call_retrying(&["PEXPIRE", key, "1"]), Reply::Integer(1));
    }
    cluster.settle();
}

/// The SCRIPT FLUSH of a leader before 0.3.0 would delete the libraries.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_released_node_does_not_lead_the_slot_of_the_libraries() {
    if release() >= Release::V0_3 {
        return;
    }
    // A cluster ignores its teams beside a released node, which would change the other leaders too.
    let mut cluster = Cluster::start("upgrade-libraries", 3, &[NO_GROUPS, "--placement=ring"]);
    let library = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    let loaded = cluster.nodes[0].connect().call_retrying(&["FUNCTION", "LOAD", library]);
    assert_eq!(loaded, Reply::bulk(b"l"));
    let leaders = cluster.nodes[0].admin.leaders().unwrap();
    let at = cluster.nodes.iter().position(|node| node.name == leaders[0]).unwrap();
    cluster.nodes.remove(at).stop();
    join_released(&mut cluster, &leaders[0]);
    until(HANG_TIMEOUT, "all other slots have their leaders again", || {
        let now = cluster.nodes[0].admin.leaders()?;
        (now[1..] == leaders[1..]).then_some(()).ok_or("not yet".to_owned())
    });
    assert_ne!(cluster.nodes[0].admin.leaders().unwrap()[0], leaders[0]);
}

/// Nodes before 0.3.0 cannot decrypt gossip, and would warn of a wrong key if they were sent any.
#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_cluster_with_a_key_is_upgraded_and_takes_a_released_node_back() {
    let file = key_file("upgrade-key", OLD_KEY);
    let flags = ["--cluster-key", file.to_str().unwrap()];
    let mut cluster =
        Cluster::start_with("upgrade-key", 2, &flags, |node| node.set_program(&released()));
    for (at, program) in [(0, piccolo()), (1, piccolo()), (0, released())] {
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
fn status_warns_of_a_released_node_in_a_cluster_with_users() {
    if release() >= Release::V0_3 {
        return;
    }
    let mut cluster = Cluster::start("upgrade-warning", 1, &[NO_GROUPS]);
    assert_eq!(call_line(&mut cluster.nodes[0].connect(), SET_USER), Reply::ok());
    join_released(&mut cluster, "old");
    let admin = format!("--admin={}", cluster.nodes[0].admin.0);
    until(HANG_TIMEOUT, "status warns", || {
        let status = run_ok(Command::new(piccolo()).args(["status", &admin]));
        let warning = "unprotected: old runs a version that does not enforce users";
        status.contains(warning).then_some(()).ok_or(status)
    });
}

#[test]
#[ignore = "needs a released node in PICCOLO_RELEASED"]
fn a_member_that_is_dead_during_an_upgrade_retires_after_it() {
    if release() < Release::V0_6 {
        return;
    }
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
fn a_leave_by_name_with_a_released_node_on_either_side_says_what_works() {
    let mut cluster = Cluster::start("upgrade-leave", 1, &[NO_GROUPS]);
    join_released(&mut cluster, "old");
    cluster.nodes[1].wait_ready();
    let [new, old] = [0, 1].map(|at| cluster.nodes[at].admin.0);
    for (asked, name) in [(new, "old"), (old, "a")] {
        let printed = assert_leave(asked, &[name], 1, "runs 0.6.0 or earlier");
        assert!(printed.contains("`piccolo leave ADDR`"), "{printed}");
    }
    let printed = run_ok(Command::new(piccolo()).args(["leave", &old.to_string()]));
    assert!(printed.ends_with("old has left\n"), "{printed}");
}

fn released() -> PathBuf {
    env::var_os("PICCOLO_RELEASED").expect("PICCOLO_RELEASED names the released node").into()
}

fn release() -> Release {
    match env::var("PICCOLO_RELEASED_VERSION").as_deref() {
        Ok("0.1.0") => Release::V0_1,
        Ok("0.2.0") => Release::V0_2,
        Ok("0.3.0") => Release::V0_3,
        Ok("0.4.0") => Release::V0_4,
        Ok("0.5.0") => Release::V0_5,
        Ok("0.6.0") => Release::V0_6,
        other => {
            panic!("PICCOLO_RELEASED_VERSION must be a release from 0.1.0 to 0.6.0: {other:?}")
        }
    }
}

/// Asserts the reply to a command that `first` introduced, while a member runs the release.
#[track_caller]
fn assert_served_since(first: Release, reply: &Reply) {
    if release() >= first {
        assert_eq!(reply.error(), None);
    } else {
        assert!(reply.text().contains("upgrade every node first"), "{reply:?}");
    }
}

/// Three released nodes with data directories, or `None` if the release has none.
#[track_caller]
fn start_released_on_disks(test: &str, sync: &str) -> Option<Cluster> {
    let root = folder(&format!("{test}-data"));
    let prepare = |node: &mut Node| {
        let data = root.join(&node.name);
        node.set_program(&released());
        node.add_flags(["--data-dir", data.to_str().unwrap()]);
    };
    (release() >= Release::V0_2).then(|| Cluster::start_with(test, 3, &["--sync", sync], prepare))
}

/// Upgrades `upgraded` of three nodes under load, kills all, and then finishes the upgrade.
fn assert_outage_loses_nothing(upgraded: usize) {
    let _cpu = cpu::reserve();
    let Some(mut cluster) = start_released_on_disks("upgrade-outage", "always") else { return };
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

#[track_caller]
fn join_released(cluster: &mut Cluster, name: &str) {
    let mut node = Node::new(name, &cluster.folder).flags(["--join", &cluster.seeds()]);
    node.set_program(&released());
    node.start();
    cluster.nodes.push(node);
}

fn try_features_of_0_2(node: &Node) -> [Reply; 3] {
    let commands: [&[&str]; 3] =
        [&["SELECT", "1"], &["EVAL", "return 1", "1", "k"], &["MOVE", "k", "2"]];
    commands.map(|command| node.connect().call(command))
}

/// The replies to the commands that need every node to support messaging.
fn try_messaging(node: &Node) -> [Reply; 7] {
    let commands: [&[&str]; 7] = [
        &["BLPOP", "no list", "0.001"],
        &["XREAD", "BLOCK", "1", "STREAMS", "no stream", "$"],
        &["SUBSCRIBE", "news"],
        &["PUBLISH", "news", "text"],
        &["EVAL", "return redis.call('publish', 'news', 'text')", "1", "k"],
        &["CLIENT", "TRACKING", "on"],
        &["CONFIG", "SET", "notify-keyspace-events", ""],
    ];
    commands.map(|command| node.connect().call(command))
}

/// The replies to commands that 0.3.0 introduced, on enough keys to reach every leader.
fn try_extended_commands(node: &Node) -> Vec<Reply> {
    let templates = [
        "PFADD visitors:# a",
        "PFCOUNT visitors:# visitors:0",
        "GEOADD places:# 1 2 a",
        "HSETEX session:# EX 100 FIELDS 1 a b",
        "LCS first:# second:#",
        "DUMP visitors:#",
        "HSCAN session:# 0 NOVALUES",
        "FUNCTION LIST",
    ];
    let mut client = node.connect();
    let lines = (0..16).flat_map(|at| templates.map(|line| line.replace('#', &at.to_string())));
    lines.map(|line| call_line(&mut client, &line)).collect()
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
