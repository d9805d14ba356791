//! The experiments that are typed into `piccolo dev`, and what it reports about them.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use super::{Dev, READY, between, call, free_ports, line_with, marked_processes};
use crate::harness::process::{folder, piccolo};
use crate::harness::{Client, HANG_TIMEOUT, Reply, until};

/// Precedes the number of lost writes in a report about the clients.
const LOST: &str = "Acknowledged writes lost: ";

#[test]
#[ignore = "needs an optimized build"]
fn a_cut_a_join_and_a_leave_under_load_lose_no_write() {
    let mut dev = Dev::start("dev-laboratory", &["--rest-port=0"]);
    let banner = dev.expect(READY);
    dev.start_load();

    dev.enter("cut 2");
    dev.expect("Failover complete");
    let isolated = Client::connect(dev.address(2, 0)).call(&["GET", "city"]);
    assert!(isolated.error().is_some_and(|it| it.starts_with("CLUSTERDOWN")), "{isolated:?}");
    let report = dev.expect_no_loss();
    assert_eq!(leaders(&report), ["node-1", "node-3"]);
    assert!(!line_with(&report, "Clients of node-2").contains("no errors"), "{report}");
    assert!(dev.process.printed().contains("node-2 is declared dead"));

    dev.enter("heal");
    assert_eq!(leaders(&dev.expect_no_loss()), ["node-1", "node-2", "node-3"]);
    dev.enter("add");
    assert_eq!(leaders(&dev.expect_no_loss()), ["node-1", "node-2", "node-3", "node-4"]);
    dev.enter("leave 3");
    dev.expect("node-3 has left");
    assert_eq!(leaders(&dev.expect_no_loss()), ["node-1", "node-2", "node-4"]);

    dev.paste(&line_with(&banner, " status --admin ").replace(" status ", " leave node-4 "));
    assert_eq!(leaders(&dev.expect_no_loss()), ["node-1", "node-2"]);
    dev.interrupt();
}

#[test]
fn deleted_keys_are_reported_as_lost_writes() {
    let mut dev = Dev::start("dev-lost", &["--nodes=1", "--rest-port=0"]);
    dev.expect(READY);
    dev.start_load();
    dev.enter("load");
    dev.expect(LOST);
    let written = between(&dev.expect(" read back)"), "0 of ", " (").to_owned();

    let mut client = Client::connect(dev.address(1, 0));
    // The manual's examples must not meet the load's keys.
    assert_eq!(call(&mut client, &["KEYS", "user:*"]), call(&mut client, &["KEYS", "none"]));
    assert_eq!(call(&mut client, &["FLUSHALL"]), Reply::ok());
    dev.enter("load 1\nload off");
    dev.expect(LOST);
    let lost: u64 = dev.expect(" of ").trim_end_matches(" of ").parse().unwrap();
    assert!(lost > 0 && lost == written.parse::<u64>().unwrap(), "{lost} of {written}");
    dev.interrupt();
}

#[test]
#[ignore = "needs an optimized build"]
fn a_cut_outlasts_a_restart_and_holds_against_a_new_node() {
    let mut dev = Dev::start("dev-cut-restart", &["--rest-port=0", "--data-dir=keys"]);
    dev.expect(READY);
    dev.write_keys(1);
    dev.enter("cut node-2");
    dev.expect("Failover complete");
    dev.enter("kill 2\nrestart 2");
    dev.expect("but it is cut off until `heal`");
    dev.enter("add");
    dev.expect("node-4 is ready");
    assert_eq!(leaders(&dev.expect_leaders()), ["node-1", "node-3", "node-4"]);
    assert!(dev.admin(2).ready().is_err());
    dev.enter("heal");
    dev.expect("node-2 is ready");
    dev.assert_keys(&[2, 4]);
    dev.interrupt();
}

#[test]
#[ignore = "needs an optimized build"]
fn both_ends_of_a_cut_link_serve_all_keys() {
    let mut dev = Dev::start("dev-cut-link", &["--rest-port=0"]);
    dev.expect(READY);
    dev.write_keys(1);
    dev.enter("cut 1 2");
    assert_eq!(leaders(&dev.expect_leaders()), ["node-3"]);
    dev.assert_keys(&[1, 2]);
    // Without its other link too, node-1 is cut off, and its view of the members does not count.
    dev.enter("cut 1 3");
    let report = dev.expect_leaders();
    assert!(report.contains("node-1 is declared dead"), "{report}");
    assert!(!report.contains("node-3 is declared dead"), "{report}");
    dev.assert_keys(&[2, 3]);
    dev.interrupt();
}

#[test]
#[ignore = "needs an optimized build"]
fn a_paused_node_fails_over_and_can_be_removed() {
    let mut dev = Dev::start("dev-pause", &["--rest-port=0"]);
    dev.expect(READY);
    dev.write_keys(1);
    dev.enter("pause 2");
    dev.expect("all 16384 slots are served by node-1 and node-3.");
    dev.expect("Settled after");
    dev.enter("remove 2");
    dev.expect("node-2 is no longer a member");
    dev.assert_keys(&[1, 3]);
    dev.interrupt();
}

#[test]
fn an_impossible_experiment_is_refused_with_advice() {
    let mut dev = Dev::start("dev-refusals", &["--nodes=1", "--rest-port=0"]);
    dev.expect(READY);
    for (typed, answer) in [
        ("leave 1", "no node would be left to take the slots: type `add` first"),
        ("cut 1", "node-1 is the only node: type `add` first"),
        ("cut 1 2", "there is no node-2"),
        ("remove 1", "node-1 is running: type `leave 1`"),
        ("heal", "nothing to heal"),
        ("load off", "no load is running"),
        ("pause 1\nleave 1", "node-1 cannot hand its slots over: type `heal` first"),
        ("pause 1", "node-1 is paused already"),
        ("heal\npause 1 0.1", "is paused (SIGSTOP) for 0.1 s.\nnode-1 runs again."),
    ] {
        dev.enter(typed);
        dev.expect(answer);
    }
    dev.interrupt();
}

#[test]
fn the_proxy_leaves_the_ports_between_the_nodes_to_other_programs() {
    let (folder, base_port) = (folder("dev-four-ports"), free_ports());
    let _others: Vec<_> =
        (4..10).map(|at| TcpListener::bind(("127.0.0.1", base_port + at)).unwrap()).collect();
    let flags = ["--nodes=1", "--rest-port=0"];
    let mut dev = Dev::spawn(Command::new(piccolo()), &folder, base_port, &flags);
    dev.expect(READY);
    dev.interrupt();
}

#[test]
fn a_paused_node_ends_with_dev() {
    for signal in ["INT", "KILL"] {
        let mut dev = Dev::start("dev-paused-end", &["--nodes=1", "--rest-port=0"]);
        dev.expect(READY);
        dev.enter("pause 1");
        until(HANG_TIMEOUT, "a process is stopped", || {
            let status = |pid| fs::read_to_string(format!("/proc/{pid}/status")).ok();
            let mut all = marked_processes(&dev.folder).into_iter().filter_map(status);
            all.find(|text| text.contains("T (stopped)")).ok_or_else(|| "all run".to_owned())
        });
        dev.process.signal(signal);
        assert_eq!(dev.wait().success(), signal == "INT", "{}", dev.process.printed());
    }
}

impl Dev {
    /// Types `load`, and waits until it has written some keys.
    #[track_caller]
    fn start_load(&mut self) {
        self.enter("load");
        let mut client = Client::connect(self.address(1, 0));
        until(HANG_TIMEOUT, "the load has written keys", || match call(&mut client, &["DBSIZE"]) {
            Reply::Integer(100..) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Waits until the cluster has settled, and returns the output up to the list of leaders.
    #[track_caller]
    fn expect_leaders(&mut self) -> String {
        self.expect("Slots led: ") + &self.expect("\n")
    }

    /// As [`Dev::expect_leaders`], with the report about the clients, which must show no loss.
    #[track_caller]
    fn expect_no_loss(&mut self) -> String {
        let report = self.expect_leaders() + &self.expect(LOST);
        let writes = self.expect("\n");
        assert!(writes.starts_with("0 of ") && writes.ends_with(" keys read back)\n"), "{writes}");
        report
    }
}

/// The nodes that lead slots, according to a report.
#[track_caller]
fn leaders(report: &str) -> Vec<&str> {
    let counts = between(report, "Slots led: ", "\n").split(", ");
    counts.filter_map(|count| count.split(' ').next()).collect()
}
