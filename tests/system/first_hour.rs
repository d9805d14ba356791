//! What a new user runs into when starting a second node and stopping it in various ways.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::process::{folder, loadgen, piccolo, run, run_ok};
use crate::harness::tools::run_with_input;
use crate::harness::{Node, Stopwatch, until};

/// Starts the nodes `a` and `b` with `flag`, and waits until both are ready.
fn start_pair(flag: &str) -> [Node; 2] {
    let folder = folder("first-hour");
    let node = |name, start| Node::new(name, &folder).flags([start, flag]);
    let first = node("a", "--create");
    let join = format!("--join={}", first.peer);
    let mut nodes = [first, node("b", &join)];
    nodes.iter_mut().for_each(Node::start);
    nodes.iter_mut().for_each(Node::wait_ready);
    nodes
}

#[test]
#[ignore = "needs an optimized build"]
fn a_stopped_node_is_not_awaited_after_its_grace_and_can_be_removed() {
    let [a, mut b] = start_pair("--down-grace=1");
    let run_cli = |words: &[&str]| {
        run_ok(Command::new(piccolo()).args(words).arg(format!("--admin={}", a.admin.0)))
    };
    // Closing the terminal of node a must not stop it.
    a.running().signal("HUP");
    b.stop();
    let output = until(SETTLE_TIMEOUT, "the grace is over", || {
        let output = run_cli(&["status"]);
        if output.contains("b has been stopped for longer than --down-grace") {
            Ok(output)
        } else {
            Err(output)
        }
    });
    assert!(output.starts_with("OK: ") && !output.contains("back"), "{output}");
    assert_eq!(run_cli(&["remove", "b"]), "b is removed\n");
    assert_eq!(a.admin.members().unwrap()["b"], "left");
    b.start();
    b.wait_ready();
    assert_eq!(a.complete_log().matches("a is ready for clients").count(), 1);
}

/// If `--drain 0` limited the leave, the node would exit at once.
#[test]
#[ignore = "needs an optimized build"]
fn a_leave_is_not_limited_by_drain_and_outlasts_the_command() {
    let [a, b] = start_pair("--drain=0");
    let leave = |flags: &[&str]| {
        let mut command = Command::new(piccolo());
        command.arg("leave").args(flags).arg(format!("--admin={}", b.admin.0));
        command
    };
    a.running().signal("STOP");
    let (status, output) = run(&mut leave(&["--wait=1"]));
    assert!(status.code() == Some(1) && output.contains("it continues to leave"), "{output}");
    assert_eq!(b.connect().call(&["PING"]).error(), None, "it takes new clients");
    a.running().signal("CONT");
    let output = run_ok(&mut leave(&[]));
    assert!(output.starts_with("b: ") && output.ends_with("b has left\n"), "{output}");
}

/// Longer than the default of 5 s: a slow machine can only add to the wait.
#[test]
#[ignore = "needs an optimized build"]
fn a_command_waits_for_a_leader_as_long_as_it_is_set() {
    let [a, mut b] = start_pair("--leader-wait=5500");
    b.kill();
    let mut client = a.connect();
    let refused = (0..100).find_map(|key| {
        let watch = Stopwatch::start();
        let error = client.call(&["GET", &key.to_string()]).error()?.to_owned();
        Some((error, watch.elapsed()))
    });
    let (error, waited) = refused.expect("b led half of the keys");
    assert!(error.starts_with("CLUSTERDOWN") && error.contains("--leader-wait"), "{error}");
    assert!(waited >= Duration::from_millis(5450), "{waited:?}");
}

#[test]
#[ignore = "needs script from util-linux"]
fn leave_without_arguments_asks_at_a_terminal() {
    let [_a, b] = start_pair("--replicas=1");
    let typed = folder("typed").join("answer");
    let answer = |text: &str| {
        fs::write(&typed, text).unwrap();
        let mut terminal = Command::new("script");
        terminal.args(["-qec", "\"$PROGRAM\" leave", "/dev/null"]).env("PROGRAM", piccolo());
        let out = run_with_input(terminal.env("PICCOLO_ADMIN", b.admin.0.to_string()), &typed);
        String::from_utf8(out.stdout).unwrap()
    };
    let output = answer("\n");
    assert!(output.contains("remove b (at ") && output.contains("nothing was changed"), "{output}");
    assert_eq!(b.admin.members().unwrap()["b"], "alive");
    let output = answer("y\n");
    assert!(output.contains("b has left"), "{output}");
}

#[test]
fn loadgen_fails_against_the_admin_port() {
    let node = Node::start_single("wrong-port", &[]);
    let target = format!("http://{}", node.admin.0);
    let words = ["run", &target, "--ratio=get=1", "-c1", "-n10"];
    let (status, output) = run(Command::new(loadgen()).args(words));
    assert!(status.code() == Some(1) && output.contains("is this the REST port?"), "{output}");
}

#[test]
fn an_empty_host_variable_counts_as_unset() {
    for host in ["", "localhost"] {
        let words = ["serve", "--create", "--print-config"];
        let (status, output) = run(Command::new(piccolo()).args(words).env("PICCOLO_HOST", host));
        let has_host = output.lines().any(|line| line.starts_with("host = "));
        assert!(status.success() && has_host != host.is_empty(), "{output}");
    }
}

#[test]
fn an_empty_variable_counts_as_unset_unless_it_names_a_secret_or_a_directory() {
    for (variable, code) in [
        ("PICCOLO_REPLICAS", 0),
        ("PICCOLO_JOIN", 0),
        ("PICCOLO_REQUIREPASS", 2),
        ("PICCOLO_CLUSTER_KEY", 2),
        ("PICCOLO_ADMIN_TOKEN", 2),
        ("PICCOLO_DATA_DIR", 2),
        ("PICCOLO_MEMBERS_DIR", 2),
    ] {
        let words = ["serve", "--create", "--print-config"];
        let (status, output) = run(Command::new(piccolo()).args(words).env(variable, ""));
        assert_eq!(status.code(), Some(code), "{variable}: {output}");
    }
}
