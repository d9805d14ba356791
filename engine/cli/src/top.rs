//! `piccolo top`: a live view of each node's load.

mod activity;
mod keyboard;

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use piccolo_admin_api::activity::ClusterActivity;
use piccolo_admin_api::status::{NodeHealth, NodeLoad};
use piccolo_text::plural::count_phrase;
use serde::Serialize;

use self::keyboard::Keyboard;
use super::deadline::pause;
use super::error::CliError;
use super::moves::describe_progress;
use super::output::{Table, bytes, format_latency};
use super::overview::ClusterOverview;
use super::{Output, QueryFlags, terminal};

// ANSI escape sequences. None changes a mode of the terminal, so none has to be undone.
const CLEAR_SCREEN: &str = "\x1b[2J";
const CURSOR_HOME: &str = "\x1b[H";
/// Erases the rest of the line, then starts a new one.
const END_LINE: &str = "\x1b[K\n";
const CLEAR_BELOW: &str = "\x1b[J";

/// The flags of `piccolo top`.
#[derive(Args, Debug, Clone)]
pub struct TopFlags {
    /// Any node; each reports on the whole cluster.
    #[command(flatten)]
    pub ask: QueryFlags,
    /// Seconds between updates
    #[arg(short = 'd', long, value_name = "SECONDS", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub interval: u64,
    /// Exit after this many updates [default: run until q or Ctrl-C]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
}

/// The data of one screen.
#[derive(Serialize)]
struct Snapshot {
    #[serde(flatten)]
    overview: ClusterOverview,
    activity: ClusterActivity,
}

impl Snapshot {
    fn fetch(flags: &QueryFlags) -> Result<Self, CliError> {
        Ok(Self { overview: ClusterOverview::fetch(flags)?, activity: activity::fetch(flags)? })
    }
}

/// Refreshes the screen periodically; `in_place` draws each screen over the previous one.
///
/// # Errors
///
/// If the first request fails, or a screen cannot be written. Later failures are only displayed.
pub fn run(flags: &TopFlags, in_place: bool, out: &mut dyn Write) -> Result<(), CliError> {
    let mut snapshot = Ok(Snapshot::fetch(&flags.ask)?);
    let is_interactive = in_place && flags.ask.output == Output::Table;
    let keyboard = is_interactive.then(Keyboard::open).flatten();
    let keys = if keyboard.is_some() { "q or Ctrl-C" } else { "Ctrl-C" };
    for screen in 1.. {
        match flags.ask.output {
            Output::Json => write_line(&snapshot, out),
            Output::Table if in_place => redraw(&snapshot, screen == 1, keys, out),
            Output::Table => draw(&snapshot, false, out),
        }
        .and_then(|()| out.flush())
        .map_err(CliError::Output)?;
        if flags.count == Some(screen) {
            break;
        }
        let interval = Duration::from_secs(flags.interval);
        match &keyboard {
            Some(keyboard) if keyboard.wait_for_quit_key(interval) => break,
            Some(_) => {}
            None => pause(interval),
        }
        snapshot = Snapshot::fetch(&flags.ask);
    }
    Ok(())
}

/// Writes the snapshot, or the error, as one line of JSON.
fn write_line(snapshot: &Result<Snapshot, CliError>, out: &mut dyn Write) -> io::Result<()> {
    match snapshot {
        Ok(snapshot) => writeln!(out, "{}", serde_json::to_string(snapshot)?),
        Err(error) => writeln!(out, "{}", serde_json::json!({ "error": error.to_string() })),
    }
}

/// Draws over the previous screen; `first` clears the terminal. `keys` names the keys that quit.
fn redraw(
    snapshot: &Result<Snapshot, CliError>,
    first: bool,
    keys: &str,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut screen = Vec::new();
    draw(snapshot, terminal::is_colored(), &mut screen)?;
    let lines = String::from_utf8_lossy(&screen).replace('\n', END_LINE);
    let clear = if first { CLEAR_SCREEN } else { "" };
    write!(out, "{clear}{CURSOR_HOME}{lines}Press {keys} to quit.{END_LINE}{CLEAR_BELOW}")
}

/// Prints one screen: the grade, the totals, each member's load and the hot keys, or the error.
fn draw(
    snapshot: &Result<Snapshot, CliError>,
    colored: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let Snapshot { overview, activity } = match snapshot {
        Ok(snapshot) => snapshot,
        Err(error) => return writeln!(out, "{error}\n"),
    };
    let cluster = &overview.cluster;
    let loads = cluster.nodes.iter().filter_map(|node| node.load);
    let rate: u64 = loads.map(|load| u64::from(load.commands_per_second)).sum();
    let keys: u64 = cluster.nodes.iter().map(|node| node.keys).sum();
    let keys = count_phrase(keys as usize, "key", "keys");
    writeln!(out, "{}\n", overview.format_grade_and_findings(colored))?;
    writeln!(out, "total  {rate} ops/s, {keys}, as {} sees it", cluster.seen_by)?;
    writeln!(out, "moves  {}\n", describe_progress(&cluster.moves))?;
    let mut table =
        Table::new(&["NODE", "STATE", "OPS/S", "P50", "P99", "CLIENTS", "KEYS", "MEMORY"]);
    for (member, node) in overview.members_with_health() {
        let load = node.and_then(|node| node.load).map(load_cells).unwrap_or_default();
        let storage = node.map(storage_cells).unwrap_or_default();
        let name_and_state = [member.status.name.clone(), member.state_word().into()];
        table.row(name_and_state.into_iter().chain(load).chain(storage));
    }
    table.write(out)?;
    writeln!(out)?;
    activity::draw(activity, out)
}

/// The cells OPS/S, P50, P99 and CLIENTS.
fn load_cells(load: NodeLoad) -> [String; 4] {
    let (p50, p99) = (format_latency(load.p50_micros), format_latency(load.p99_micros));
    [load.commands_per_second.to_string(), p50, p99, load.connections.to_string()]
}

/// The cells KEYS and MEMORY; the latter includes the limit, if there is one.
fn storage_cells(node: &NodeHealth) -> [String; 2] {
    let used = bytes(node.memory_used_bytes);
    let memory = match node.memory_limit_bytes {
        0 => used,
        limit => format!("{used} of {}", bytes(limit)),
    };
    [node.keys.to_string(), memory]
}
