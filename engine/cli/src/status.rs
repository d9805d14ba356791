//! `piccolo status`: the cluster's health on one screen.

mod summary;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use clap::Args;
use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::health::HeldReplicas;
use piccolo_admin_api::leaders::HandoverReason;
use piccolo_admin_api::service::SERVING_PROBE_PATH;
use piccolo_admin_api::status::NodeHealth;
use piccolo_admin_api::verdict::Grade;
use piccolo_program::text::escaped;
use piccolo_program::value::whole;
use piccolo_schema::ids::Slot;
use piccolo_text::plural::count_phrase;
use serde::de::IgnoredAny;

use super::deadline::{Deadline, pause};
use super::error::CliError;
use super::moves::describe_progress;
use super::output::{Table, bytes};
use super::overview::ClusterOverview;
use super::{QueryFlags, http, teams};

/// How often `--wait` asks for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Limit on the lines that explain the choice of leaders, without `--all`.
const HANDOVERS_SHOWN_MAX: usize = 3;

/// The flags of `piccolo status`.
#[derive(Args, Debug, Clone)]
pub struct StatusFlags {
    /// Any node; each reports on the whole cluster.
    #[command(flatten)]
    pub ask: QueryFlags,
    /// Exit with 0 for OK, 3 for DEGRADED, 4 for DOWN (1 if the query fails)
    #[arg(long)]
    pub check: bool,
    /// Show every line, and every member of a large cluster
    #[arg(long)]
    pub all: bool,
    /// First wait up to this long for the cluster to be OK
    #[arg(long, value_name = "SECONDS", value_parser = whole::<u64>("seconds, such as 120"))]
    pub wait: Option<u64>,
    /// Only ask whether this node can serve clients, and exit with 1 if it cannot
    #[arg(long, conflicts_with_all = ["all", "wait", "check", "output"])]
    pub serving: bool,
}

/// Queries a node, prints the status, and returns the exit code.
///
/// # Errors
///
/// If a request fails, or the output cannot be written.
pub fn run(flags: &StatusFlags, colored: bool, out: &mut dyn Write) -> Result<u8, CliError> {
    if flags.serving {
        http::fetch::<IgnoredAny>(&flags.ask.admin, SERVING_PROBE_PATH)?;
        return writeln!(out, "serving").map(|()| 0).map_err(CliError::Output);
    }
    let deadline = Deadline::after(Duration::from_secs(flags.wait.unwrap_or(0)));
    let (overview, output) = (fetch_until_ok(&flags.ask, deadline)?, flags.ask.output);
    let written = output.write(out, &overview, |out| draw(&overview, flags.all, colored, out));
    // A closed pipe must not hide the exit code of `--check`.
    match overview.verdict.state {
        Grade::Degraded if flags.check => Ok(3),
        Grade::Down if flags.check => Ok(4),
        _ => written.map(|()| 0),
    }
}

/// The first overview that is OK, or else the outcome at the deadline.
fn fetch_until_ok(ask: &QueryFlags, deadline: Deadline) -> Result<ClusterOverview, CliError> {
    loop {
        let outcome = ClusterOverview::fetch(ask);
        let is_ok = outcome.as_ref().is_ok_and(|it| it.verdict.state == Grade::Ok);
        match deadline.remaining() {
            Some(remaining) if !is_ok => pause(remaining.min(POLL_INTERVAL)),
            _ => return outcome,
        }
    }
}

/// Prints the whole status: the grade, a summary, and the tables of members and databases.
fn draw(
    overview: &ClusterOverview,
    lists_all: bool,
    colored: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let cluster = &overview.cluster;
    writeln!(out, "{}", overview.format_grade_and_findings(colored))?;
    for warning in &cluster.security_warnings {
        writeln!(out, "unprotected: {}", escaped(warning))?;
    }
    for hint in &cluster.hints {
        writeln!(out, "hint: {}", escaped(hint))?;
    }
    writeln!(out)?;
    let id = cluster.cluster.as_deref().unwrap_or("none yet");
    writeln!(out, "cluster  {id}, as {} sees it", cluster.seen_by)?;
    writeln!(out, "members  {}", describe_state_counts(&overview.members))?;
    if !cluster.versions.is_empty() {
        writeln!(out, "version  {}", describe_versions(&cluster.versions))?;
    }
    let served = u32::from(Slot::COUNT) - cluster.slots_unreadable();
    writeln!(out, "slots    {served} of {} led", Slot::COUNT)?;
    let shown = if lists_all { usize::MAX } else { HANDOVERS_SHOWN_MAX };
    if let Some(home) = &cluster.home {
        writeln!(out, "leaders  {}", escaped(&home.to_string()))?;
    }
    let mut handovers = cluster.handovers.iter().filter(|it| it.reason != HandoverReason::Home);
    for handover in handovers.by_ref().take(shown) {
        let (reason, slots) = (handover.to_string(), handover.slots);
        writeln!(out, "leaders  {}, so others should lead {slots} of its slots", escaped(&reason))?;
    }
    if let more @ 1.. = handovers.count() {
        writeln!(out, "         and {more} more, which --all lists")?;
    }
    if let Some(cache) = &cluster.cache {
        let nodes = count_phrase(cache.active_nodes, "active node", "active nodes");
        writeln!(out, "cache    {nodes}, with one replica of each key")?;
    } else if cluster.cluster.is_some() {
        writeln!(out, "replicas {} configured", cluster.copies)?;
    }
    if let Some(text) = teams::describe(&overview.members, cluster.copies as usize, lists_all) {
        writeln!(out, "teams    {}", escaped(&text))?;
    }
    if let Some(survival) = &cluster.survival {
        writeln!(out, "survives a node's loss: {}", escaped(&survival.node.text))?;
        if let Some(worker) = &survival.worker {
            writeln!(out, "         a worker's loss: {}", escaped(&worker.text))?;
        }
        if let Some(zone) = &survival.zone {
            writeln!(out, "         a zone's loss: {}", escaped(&zone.text))?;
        }
    }
    if let Some(growth) = cluster.growth.as_ref().filter(|it| lists_all || it.is_needed) {
        writeln!(out, "capacity {}", escaped(&growth.text))?;
    }
    if let Some(locator) = cluster.locator.as_ref().filter(|it| lists_all || !it.is_default()) {
        let (groups, databases) = (list(&locator.key_groups), list(&locator.single_slot_databases));
        writeln!(out, "keys     --key-groups {groups} --single-slot-databases {databases}")?;
    }
    if let Some(disk) = &cluster.disk {
        let (log, free) = (bytes(disk.log_bytes), bytes(disk.free_bytes));
        writeln!(out, "disk     {log} of WAL in {}, {free} free", escaped(&disk.directory))?;
    }
    writeln!(out, "moves    {}\n", describe_progress(&cluster.moves))?;
    draw_members(overview, lists_all, out)?;
    draw_databases(overview, out)
}

fn draw_members(
    overview: &ClusterOverview,
    lists_all: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let mut table = Table::new(&[
        "NODE",
        "STATE",
        "READY",
        "SLOTS LED",
        "SLOTS HELD",
        "KEYS LED",
        "KEYS HELD",
        "MEMORY",
        "LIMIT",
    ]);
    let mut members = overview.members_with_health().collect();
    let omitted = if lists_all { 0 } else { summary::select(&mut members) };
    for (member, node) in members {
        table.row(member_table_row(
            member,
            node,
            node.and(overview.cluster.held.get(&member.status.name)),
        ));
    }
    table.write(out)?;
    if omitted > 0 {
        summary::draw(omitted, &overview.cluster.nodes, out)?;
    }
    Ok(())
}

/// How many nodes run each version, such as "0.7.0 (2), 0.8.0 (1)". A finding names them.
fn describe_versions(versions: &BTreeMap<String, String>) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for version in versions.values() {
        *counts.entry(escaped(version)).or_default() += 1;
    }
    let groups: Vec<_> = counts.iter().map(|(it, count)| format!("{it} ({count})")).collect();
    groups.join(", ")
}

/// A list as its flag takes it.
fn list(items: &[impl ToString]) -> String {
    let words: Vec<_> = items.iter().map(|it| escaped(&it.to_string())).collect();
    if words.is_empty() { "none".to_owned() } else { words.join(",") }
}

/// Draws the single-slot databases, each of which has to fit into one node. Draws nothing if no
/// node reports one.
fn draw_databases(overview: &ClusterOverview, out: &mut dyn Write) -> std::io::Result<()> {
    let nodes = overview.cluster.nodes.iter();
    let mut led: Vec<_> =
        nodes.flat_map(|node| node.databases.iter().map(|led| (led, &node.name))).collect();
    if led.is_empty() && overview.cluster.shared_slot.is_none() {
        return Ok(());
    }
    led.sort_by_key(|(database, _)| database.number);
    let mut table = Table::new(&["DATABASE", "LEADER", "KEYS", "MEMORY", "ROOM LEFT"]);
    let mut add_row = |numbers: &[u8], leader: &str, keys: u64, size, room: Option<u64>| {
        let room = room.map_or_else(|| "no limit".into(), bytes);
        table.row([list(numbers), leader.into(), keys.to_string(), bytes(size), room]);
    };
    if let (Some(locator), Some(it)) = (&overview.cluster.locator, &overview.cluster.shared_slot) {
        add_row(&locator.single_slot_databases, &it.leader, it.keys, it.bytes, it.room_bytes);
    }
    for (it, leader) in led {
        add_row(&[it.number], leader, it.keys, it.bytes, it.room_bytes);
    }
    writeln!(out)?;
    table.write(out)
}

fn member_table_row(
    member: &DetailedMember,
    node: Option<&NodeHealth>,
    held: Option<&HeldReplicas>,
) -> [String; 9] {
    let cell = |format_cell: fn(&NodeHealth) -> String| node.map_or_else(String::new, format_cell);
    let limit = |node: &NodeHealth| match node.memory_limit_bytes {
        0 => String::new(),
        limit => bytes(limit),
    };
    [
        member.status.name.clone(),
        member.state_word().into(),
        cell(|node| if node.ready { "yes" } else { "no" }.into()),
        cell(|node| node.slots_led.to_string()),
        held.map_or_else(String::new, |it| it.slots.to_string()),
        cell(|node| node.keys.to_string()),
        held.map_or_else(String::new, |it| it.keys.to_string()),
        cell(|node| bytes(node.memory_used_bytes)),
        cell(limit),
    ]
}

/// How many members are in each state, such as "2 alive, 1 dead".
fn describe_state_counts(members: &[DetailedMember]) -> String {
    let mut sorted: Vec<_> = members.iter().collect();
    sorted.sort_by_key(|it| (it.details.retired, it.status.state, it.details.stopping));
    let groups = sorted.chunk_by(|one, other| one.state_word() == other.state_word());
    let counts: Vec<_> = groups.map(|it| format!("{} {}", it.len(), it[0].state_word())).collect();
    counts.join(", ")
}
