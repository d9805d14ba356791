use clap::Parser;
use piccolo_admin_api::Status;
use piccolo_admin_api::status::LeaveProgress;
use piccolo_cli::Output;
use piccolo_cli::leave::{LeaveFlags, run};

use super::{changing_node, query_flags, status};
use crate::cli::{Cli, Command};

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
    let flags = LeaveFlags { ask: query_flags(&address, Output::Table), wait: u64::MAX, yes: true };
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
    let Command::Leave(flags) = Cli::parse_from(["piccolo", "leave"]).command else { panic!() };
    assert_eq!(flags.wait, u64::MAX);
}
