use clap::Parser;
use piccolo_admin_api::Status;
use piccolo_admin_api::status::LeaveProgress;
use piccolo_cli::leave::run;
use piccolo_cli::{Output, http};

use super::{HANG_GUARD, changing_node, leave_flags, node, query_flags, status};
use crate::admin::Request;
use crate::admin::forecast::tests::cluster;
use crate::cli::CommandLine;

fn leaving(slots_left: u32, uptime_seconds: u64) -> Status {
    let departure = Some(LeaveProgress { slots_left, ..LeaveProgress::default() });
    Status { leaving: true, departure, uptime_seconds, shards: Vec::new(), ..status() }
}

/// Runs the command against a node that leads nothing, and whose final status has `last`. If that
/// is `None`, the node exits without a final status.
fn result_of(last: Option<LeaveProgress>) -> Result<(), String> {
    let (address, handle, _requests, view) = changing_node(leaving(1869, 1));
    let reactor = std::thread::spawn(move || {
        while !view.is_departure_watched() {
            std::thread::yield_now();
        }
        if last.is_some() {
            view.publish(Status { departure: last, ..leaving(0, 2) });
            while view.is_departure_watched() {
                std::thread::yield_now();
            }
            return Some(handle);
        }
        handle.stop();
        None
    });
    let flags = leave_flags(query_flags(&address, Output::Table), u64::MAX);
    let mut out = Vec::new();
    let result = run(&flags, &mut out);
    reactor.join().unwrap();
    assert_eq!(out.ends_with(b"anna has left\n"), result.is_ok());
    result.map_err(|error| {
        assert_eq!(error.exit_code(), 1);
        error.to_string()
    })
}

#[test]
fn only_a_complete_leave_is_a_success() {
    let complete = LeaveProgress { finished: true, ..LeaveProgress::default() };
    assert_eq!(result_of(Some(complete.clone())), Ok(()));
    let partial = LeaveProgress { slots_left: 1869, ..complete.clone() };
    for (last, expected) in [
        (
            Some(LeaveProgress { stays_member: true, ..partial.clone() }),
            "stays a member (1869 slots",
        ),
        (Some(LeaveProgress { stays_member: true, ..complete }), "stays a member: keep its data"),
        (
            Some(LeaveProgress { slots_without_other_replica: 7, ..partial.clone() }),
            "7 slots were not",
        ),
        (Some(partial), "replicas of 1869 slots were replaced; other members hold the keys"),
        (None, "is not known to have left (1869 slots were not handed over): keep its data"),
    ] {
        let error = result_of(last).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_command_waits_without_a_limit_by_default() {
    let CommandLine::Leave(flags) = CommandLine::parse_from(["piccolo", "leave"]) else { panic!() };
    assert_eq!(flags.wait, u64::MAX);
}

/// Runs `piccolo leave` with these arguments. Returns its error, or else its output.
fn leave(arguments: &str) -> Result<String, String> {
    let words = ["piccolo", "leave"].into_iter().chain(arguments.split(' '));
    let CommandLine::Leave(flags) = CommandLine::parse_from(words) else { panic!() };
    let mut out = Vec::new();
    let result = run(&flags, &mut out);
    result.map(|()| String::from_utf8(out).unwrap()).map_err(|error| error.to_string())
}

#[test]
fn a_leave_without_room_starts_only_if_it_is_forced_and_no_dry_run() {
    let (address, _handle, requests) = node(cluster("----", 103));
    for flags in ["--wait=0", "--dry-run"] {
        let error = leave(&format!("{address} {flags}")).unwrap_err();
        assert!(error.contains("103 %") && error.contains("--force"), "{error}");
    }
    let table = leave(&format!("{address} --dry-run --force")).unwrap();
    let (table, warning) = table.split_once("warning: ").unwrap();
    assert!(warning.contains("would reach 103 %"), "{warning}");
    assert!(table.starts_with("without n0:") && table.ends_with("103 %\n"), "{table}");
    let status = |method, path| http::exchange(method, &address, path, HANG_GUARD).unwrap().status;
    assert_eq!(status("POST", "/v1/node/leave"), 409);
    assert_eq!(status("GET", "/v1/cluster/forecast?leave=%f"), 400);
    assert_eq!(requests.pop(), None);
    assert!(leave(&format!("{address} --force --wait=0")).unwrap_err().contains("continues"));
    assert_eq!(requests.pop(), Some(Request::Leave));
}

#[test]
fn several_nodes_are_checked_together_before_any_leaves() {
    for (percent, other_cluster, expected, request) in [
        (100, "c1", "with 2 nodes fewer", None),
        (10, "c2", "n0 and n1 are not in the same cluster", None),
        (10, "c1", "failed at 2 of 2 nodes: n0 still has", Some(Request::Leave)),
    ] {
        let status = cluster("-----", percent);
        let (name, id, cluster) = ("n1".into(), "1".into(), Some(other_cluster.into()));
        let [first, second] = [status.clone(), Status { name, id, cluster, ..status }].map(node);
        let error = leave(&format!("{0} {1} {0} --wait=0", first.0, second.0)).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
        assert_eq!([&first.2.pop(), &second.2.pop()], [&request; 2]);
    }
}

#[test]
fn canceling_a_leave_ends_the_command_that_waits_for_it() {
    let (address, _handle, requests, view) = changing_node(leaving(1869, 1));
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| leave(&address));
        while !view.is_departure_watched() {
            std::thread::yield_now();
        }
        let canceling = scope.spawn(|| leave(&format!("--cancel --admin {address}")));
        while requests.pop() != Some(Request::CancelLeave) {
            std::thread::yield_now();
        }
        view.publish(status());
        assert_eq!(canceling.join().unwrap().unwrap(), "anna will stay\n");
        assert!(waiting.join().unwrap().unwrap_err().contains("was canceled"));
    });
}
