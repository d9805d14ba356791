//! `piccolo leave`: decommissions a node, which migrates its slots away and exits.

mod progress;

use std::io::Write;
use std::time::Duration;

use clap::Args;
use console::Term;
use piccolo_admin_api::AWAIT_LEAVE_OUTCOME_QUERY;
use piccolo_admin_api::status::{MemberState, Status};

use super::deadline::{Deadline, pause};
use super::error::CliError;
use super::output::write_json;
use super::{Output, QueryFlags, http, progress_bar, terminal};
use progress::Progress;

/// How often the node is polled for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time without an answer after which the node counts as gone: a failed machine closes no port.
const NO_REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// Replaces the usual help of `--admin`, which offers several addresses.
const ADMIN_FLAG_HELP: &str =
    "Admin address of the node that should leave [default: 127.0.0.1:7381]";

/// The flags of `piccolo leave`.
#[derive(Args, Debug, Clone)]
#[command(mut_arg("addresses", |flag| flag.help(ADMIN_FLAG_HELP)))]
pub struct LeaveFlags {
    /// The node to decommission.
    #[command(flatten)]
    pub ask: QueryFlags,
    /// Exit with 1 after this many seconds; the node continues to leave [default: no limit]
    #[arg(long, value_name = "SECONDS", default_value_t = u64::MAX, hide_default_value = true)]
    pub wait: u64,
    /// Skip the confirmation prompt, which appears on a terminal unless --admin is given
    #[arg(long)]
    pub yes: bool,
}

/// Asks the node to leave, and waits until it has left.
///
/// # Errors
///
/// If the node is unreachable or refuses, if it has not left in time, if it exited before its leave
/// was complete, or if the output cannot be written.
pub fn run(flags: &LeaveFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let admin = &flags.ask.admin;
    if admin.has_multiple_addresses() {
        return Err(CliError::SeveralToLeave);
    }
    let mut status: Status = http::fetch(admin, "/v1/node")?;
    if !flags.yes && !admin.are_on_command_line() && terminal::is_interactive(flags.ask.output) {
        let (name, address) = (&status.name, admin.current_address());
        let question = format!("Permanently remove {name} (at {address}) from its cluster?");
        terminal::confirm(&question, &mut std::io::stdin().lock(), out)?;
    }
    http::post(admin, "/v1/node/leave", http::REQUEST_TIMEOUT)?;
    poll_until_left(flags, &mut status, out)?;
    check_leave_succeeded(&status)?;
    match flags.ask.output {
        Output::Json => write_json(out, &serde_json::json!({ "left": status.name })),
        Output::Table => writeln!(out, "{} has left", status.name).map_err(CliError::Output),
    }
}

/// Polls the node until it has finished or is gone. `status` is then the last that it sent. Shows
/// the progress meanwhile. Fails after `--wait`, or if the node stays silent too long.
fn poll_until_left(
    flags: &LeaveFlags,
    status: &mut Status,
    out: &mut dyn Write,
) -> Result<(), CliError> {
    let mut progress =
        Progress::new(&status.name, progress_bar::draw_target(Term::buffered_stdout()));
    let path = format!("/v1/node?{AWAIT_LEAVE_OUTCOME_QUERY}");
    let deadline = Deadline::after(Duration::from_secs(flags.wait));
    let mut silence = Deadline::after(NO_REPLY_TIMEOUT);
    while deadline.remaining().is_some() {
        match http::fetch::<Status>(&flags.ask.admin, &path) {
            Ok(now) if now.id != status.id => return Ok(()),
            Ok(now) => (*status, silence) = (now, Deadline::after(NO_REPLY_TIMEOUT)),
            Err(CliError::Unreachable { closed: true, .. }) => return Ok(()),
            // The node may be busy migrating, and reply next time. Or it accepted the connection
            // and exited before reading: then the next poll finds the port closed.
            Err(CliError::Unreachable { .. } | CliError::NotANode { .. }) => {}
            Err(error) => return Err(error),
        }
        if has_finished(status) {
            return Ok(());
        }
        if silence.remaining().is_none() {
            return Err(unconfirmed_leave_error(status));
        }
        if flags.ask.output == Output::Table {
            progress.show(status, out).map_err(CliError::Output)?;
        }
        pause(POLL_INTERVAL);
    }
    let (name, slots) = (status.name.clone(), slots_left_to_hand_over(status));
    Err(CliError::StillLeaving { name, slots, seconds: flags.wait })
}

/// The number of slots that the node has yet to hand over. Earlier versions report only the slots
/// that they lead.
fn slots_left_to_hand_over(status: &Status) -> u32 {
    status.departure.as_ref().map_or_else(|| status.slots_led(), |departure| departure.slots_left)
}

/// The state that the queried node has in its own list of members.
fn own_state(status: &Status) -> Option<MemberState> {
    status.members.iter().find(|member| member.name == status.name).map(|member| member.state)
}

/// Whether the node's leave has ended, successfully or not.
fn has_finished(status: &Status) -> bool {
    match &status.departure {
        Some(departure) => departure.finished,
        None => own_state(status).is_some_and(MemberState::has_gone),
    }
}

fn unconfirmed_leave_error(status: &Status) -> CliError {
    CliError::LeaveUnconfirmed { name: status.name.clone(), slots: slots_left_to_hand_over(status) }
}

/// Given the last status of a node that has finished or is gone, fails unless the node has handed
/// over all its slots and ended its membership.
fn check_leave_succeeded(status: &Status) -> Result<(), CliError> {
    let (name, slots) = (status.name.clone(), slots_left_to_hand_over(status));
    Err(match &status.departure {
        Some(departure) if !departure.finished => unconfirmed_leave_error(status),
        Some(departure) if departure.stays_member => CliError::StaysMember { name, slots },
        Some(_) if slots == 0 => return Ok(()),
        Some(departure) => match departure.slots_without_other_replica {
            0 => CliError::LeftEarly { name, slots },
            slots => CliError::NotHandedOver { name, slots },
        },
        // An earlier version may exit before its last state is read.
        None if own_state(status) == Some(MemberState::Stopped) => {
            CliError::StaysMember { name, slots }
        }
        None if slots == 0 => return Ok(()),
        None if status.disk.is_some() => unconfirmed_leave_error(status),
        None => CliError::NotHandedOver { name, slots },
    })
}
