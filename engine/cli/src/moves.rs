//! `piccolo moves`: shows the progress of rebalancing, and pauses or resumes it.

use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use piccolo_admin_api::health::MovesReply;
use piccolo_admin_api::status::MovesHealth;
use piccolo_text::plural::count_phrase;

use super::deadline::Deadline;
use super::error::CliError;
use super::output::{Table, bytes, format_duration};
use super::{QueryFlags, http};

/// How often the node is polled until it has applied the change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for the change, in seconds; the node needs some 0.05.
const PAUSE_RESUME_TIMEOUT_SECONDS: u64 = 5;

const NO_MOVES: &str = "none in progress";

/// The flags of `piccolo moves`.
#[derive(Args, Debug, Clone)]
pub struct MovesFlags {
    /// Pause or resume rebalancing in the whole cluster [default: only show its progress]
    #[arg(value_enum)]
    pub change: Option<MovesChange>,
    /// Any node; it notifies the others.
    #[command(flatten)]
    pub ask: QueryFlags,
}

/// A change to rebalancing.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum MovesChange {
    /// Start no new slot migrations.
    Pause,
    /// Continue rebalancing.
    Resume,
}

/// Pauses or resumes rebalancing if requested, and shows its progress.
///
/// # Errors
///
/// If the request fails, the node does not apply it in time, or the output cannot be written.
pub fn run(flags: &MovesFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let QueryFlags { admin, output } = &flags.ask;
    let paused = flags.change.map(|change| change == MovesChange::Pause);
    if let Some(paused) = paused {
        let word = if paused { "pause" } else { "resume" };
        http::post(admin, &format!("/v1/cluster/moves/{word}"), http::REQUEST_TIMEOUT)?;
    }
    let seconds = PAUSE_RESUME_TIMEOUT_SECONDS;
    let deadline = Deadline::after(Duration::from_secs(seconds));
    let reply = loop {
        match http::fetch::<MovesReply>(admin, "/v1/cluster/moves")? {
            reply if paused.is_none_or(|paused| paused == reply.paused) => break reply,
            _ => deadline.pause_or(POLL_INTERVAL, CliError::NotPaused { seconds })?,
        }
    };
    output.write(out, &reply, |out| {
        if matches!(flags.change, Some(MovesChange::Resume)) {
            writeln!(out, "rebalancing is resumed")?;
        }
        print_rebalancing_table(&reply, out)
    })
}

/// Prints the overall progress, then a row for each node that sends slots.
fn print_rebalancing_table(moves: &MovesReply, out: &mut dyn Write) -> std::io::Result<()> {
    let missing = moves.missing.unwrap_or_default();
    // Blocked slots lack replicas, but do not count as left.
    let idle = if missing.replicas > 0 { "waiting to move slots" } else { NO_MOVES };
    writeln!(out, "{}", describe_progress_or(moves, idle))?;
    if missing.replicas > 0 {
        let replicas = count_phrase(missing.replicas as usize, "replica", "replicas");
        writeln!(out, "still to copy: {replicas}, {}", bytes(missing.bytes))?;
    }
    if moves.nodes.is_empty() {
        return Ok(());
    }
    writeln!(out)?;
    let mut table = Table::new(&["FROM", "SLOTS LEFT", "DONE", "SENT", "TIME LEFT"]);
    for (name, moves) in &moves.nodes {
        let MovesHealth { slots_left, slots_done, bytes_done, seconds_left } = *moves;
        table.row([
            name.clone(),
            slots_left.to_string(),
            slots_done.to_string(),
            bytes(bytes_done),
            seconds_left.map_or_else(String::new, format_duration),
        ]);
    }
    table.write(out)
}

/// The progress of rebalancing, in one line.
pub(super) fn describe_progress(moves: &MovesReply) -> String {
    describe_progress_or(moves, NO_MOVES)
}

fn describe_progress_or(moves: &MovesReply, idle: &str) -> String {
    let MovesHealth { slots_left, slots_done, bytes_done, seconds_left } = moves.total;
    let text = if slots_left == 0 {
        idle.to_owned()
    } else {
        let all = count_phrase((slots_left + slots_done) as usize, "slot", "slots");
        format!("{slots_done} of {all} moved, {} sent", bytes(bytes_done))
    };
    match seconds_left {
        _ if moves.paused => text + "; paused (`piccolo moves resume`)",
        Some(seconds) => format!("{text}, about {} left", format_duration(seconds)),
        None => text,
    }
}
