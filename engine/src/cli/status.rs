//! `piccolo status`: whether all is well, on one screen.

use std::io::Write;

use piccolo_schema::ids::Slot;

use super::error::CliError;
use super::moves::described;
use super::table::Table;
use super::units::bytes;
use super::{AskFlags, Output, http, write_json};
use crate::admin::health::ClusterReply;
use crate::admin::status::{DiskState, MemberState, MemberStatus, NodeHealth};
use crate::plural::{counted, names_and};

/// Percent of `--max-memory` from which on an operator should know: writes are refused at 100.
const MEMORY_PERCENT_HIGH: u64 = 90;

/// Asks a node and shows what it says.
///
/// # Errors
///
/// If the node cannot be asked, or the answer not be written.
pub fn run(flags: &AskFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let cluster: ClusterReply = http::get(&flags.admin, "/v1/cluster", http::PATIENCE)?;
    if flags.output == Output::Json {
        return write_json(out, &cluster);
    }
    let members: Vec<MemberStatus> =
        http::get(&flags.admin, "/v1/cluster/members", http::PATIENCE)?;
    draw(&cluster, &members, out).map_err(CliError::Output)
}

fn draw(
    cluster: &ClusterReply,
    members: &[MemberStatus],
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let troubles = troubles(cluster, members);
    match troubles.len() {
        0 => writeln!(out, "all is well\n")?,
        count => writeln!(out, "{}:", counted(count, "thing to know", "things to know"))?,
    }
    for trouble in &troubles {
        writeln!(out, "* {trouble}")?;
    }
    if !troubles.is_empty() {
        writeln!(out)?;
    }
    let id = cluster.cluster.as_deref().unwrap_or("none yet");
    writeln!(out, "cluster  {id}, as {} sees it", cluster.seen_by)?;
    writeln!(out, "members  {}", states(cluster))?;
    writeln!(out, "slots    {} of {} led", cluster.slots_served(), Slot::COUNT)?;
    writeln!(out, "copies   {} asked for", cluster.copies)?;
    if let Some(disk) = &cluster.disk {
        let (log, free) = (bytes(disk.log_bytes), bytes(disk.free_bytes));
        writeln!(out, "disk     {log} of log in {}, {free} free", disk.directory)?;
    }
    writeln!(out, "moves    {}\n", described(&cluster.moves))?;
    let mut table = Table::new(&["NODE", "STATE", "READY", "SLOTS LED", "KEYS", "MEMORY", "LIMIT"]);
    for member in members.iter().filter(|member| member.state != MemberState::Left) {
        let node = cluster.nodes.iter().find(|node| node.name == member.name);
        table.row(row(member, node));
    }
    table.write(out)
}

fn row(member: &MemberStatus, node: Option<&NodeHealth>) -> [String; 7] {
    let told = |tell: fn(&NodeHealth) -> String| node.map_or_else(String::new, tell);
    let limit = |node: &NodeHealth| match node.memory_limit_bytes {
        0 => String::new(),
        limit => bytes(limit),
    };
    [
        member.name.clone(),
        member.state.word().into(),
        told(|node| if node.ready { "yes" } else { "no" }.into()),
        told(|node| node.slots_led.to_string()),
        told(|node| node.keys.to_string()),
        told(|node| bytes(node.memory_used_bytes)),
        told(limit),
    ]
}

fn states(cluster: &ClusterReply) -> String {
    let count = |state: &MemberState| cluster.members.get(state.word()).copied().unwrap_or(0);
    let there = MemberState::ALL.iter().filter(|state| count(state) > 0);
    let told: Vec<String> = there.map(|s| format!("{} {}", count(s), s.word())).collect();
    told.join(", ")
}

/// What an operator should know, and what to do about it; the worst first.
fn troubles(cluster: &ClusterReply, members: &[MemberStatus]) -> Vec<String> {
    let (dead, silent) = (MemberState::Dead.names(members), MemberState::Suspect.names(members));
    let slots = |count: u32, one: &str, more: &str| counted(count as usize, one, more);
    let mut told = Vec::from_iter(cluster.disk.as_ref().and_then(|disk| of_disk(disk.state)));
    let lost = cluster.slots_without_majority;
    let unled = cluster.slots_without_leader + cluster.slots_led_by_the_dead;
    if lost > 0 {
        let slots = slots(lost, "slot has", "slots have");
        let away: Vec<String> = dead.iter().chain(&silent).cloned().collect();
        let what_to_do = match away.len() {
            0 => "they go on within some 15 s once all nodes are back under their names".to_owned(),
            _ => format!(
                "start {}; only if that cannot be, see `piccolo recover`",
                names_and(&away, "again under its name", "again under their names")
            ),
        };
        told.push(format!(
            "{slots} lost most copies, and commands for their keys fail: {what_to_do}"
        ));
    } else if unled > 0 {
        let slots = slots(unled, "slot has", "slots have");
        told.push(format!("{slots} no leader, and commands for their keys wait"));
    }
    if !silent.is_empty() {
        let who = names_and(&silent, "does not answer", "do not answer");
        told.push(format!("{who}: within some 25 s it is known whether that is for good"));
    }
    if !dead.is_empty() && lost == 0 {
        told.push(format!(
            "{} again under the same name, or give up with `piccolo remove NAME`",
            names_and(&dead, "is dead: start it", "are dead: start each")
        ));
    }
    if cluster.slots_short_of_copies > 0 && cluster.disk.is_none() {
        told.push(short_of_copies(cluster, members));
    }
    if !cluster.ready {
        let why = cluster.not_ready_because.as_deref().unwrap_or("it has only just started");
        told.push(format!("{} is not ready: {why}", cluster.seen_by));
    }
    let waiting = cluster.nodes.iter().filter(|node| !node.ready && node.name != cluster.seen_by);
    let waiting: Vec<String> = waiting.map(|node| node.name.clone()).collect();
    if !waiting.is_empty() {
        let names = names_and(&waiting, "is not ready", "are not ready");
        told.push(format!("{names}: `/readyz` of the node says why"));
    }
    if cluster.moves.paused {
        told.push("moves are paused, until `piccolo moves resume`".to_owned());
    }
    told.extend(cluster.nodes.iter().filter_map(full));
    told
}

fn of_disk(state: DiskState) -> Option<String> {
    let trouble = match state {
        DiskState::Well => return None,
        DiskState::Late => "is too slow, and writes wait for it: look at what else uses it",
        DiskState::Full => "is full, and writes are refused: free some room, or delete keys",
        DiskState::Failing => "fails, and writes are refused: the node's log says how",
    };
    Some(format!("the disk {trouble}"))
}

fn short_of_copies(cluster: &ClusterReply, members: &[MemberStatus]) -> String {
    let stopped = MemberState::Stopped.names(members);
    let (count, copies) = (cluster.slots_short_of_copies, cluster.copies);
    let slots = counted(count as usize, "slot has", "slots have");
    let why = match cluster.nodes.len() {
        nodes if nodes + stopped.len() < copies as usize => {
            format!("only {} there to hold them", counted(nodes, "node is", "nodes are"))
        }
        nodes if nodes < copies as usize => {
            format!("more are made once {} back", names_and(&stopped, "is", "are"))
        }
        _ if cluster.moves.total.slots_left > 0 || !members.iter().any(|m| m.state.is_silent()) => {
            "more are being made".to_owned()
        }
        // They are not copied elsewhere for a restart.
        _ => {
            "more are made once whoever stopped is back, or `--down-grace` after it went".to_owned()
        }
    };
    format!("{slots} fewer live copies than the {copies} asked for: {why}")
}

fn full(node: &NodeHealth) -> Option<String> {
    let NodeHealth { name, memory_used_bytes: used, memory_limit_bytes: limit, .. } = node;
    let percent = used.saturating_mul(100).checked_div(*limit)?;
    (percent >= MEMORY_PERCENT_HIGH).then(|| {
        format!(
            "{name} uses {percent} % of its --max-memory: at 100 it evicts keys or refuses writes"
        )
    })
}

#[cfg(test)]
mod tests;
