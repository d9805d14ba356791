//! `piccolo ring`: the ring as a picture, and each node's share of it.

mod picture;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::leaders::Home;
use piccolo_admin_api::ring::RingReply;
use piccolo_admin_api::status::{MemberState, MemberStatus, RangeStatus, SlotRangeStatus, Status};
use piccolo_program::text::escaped;
use piccolo_schema::ids::Slot;
use serde::Serialize;

use super::error::CliError;
use super::nodes::Nodes;
use super::output::Table;
use super::{QueryFlags, http, teams, terminal};

pub use picture::{Picture, letter};

/// The width to use if the terminal's is unknown.
const COLUMNS_DEFAULT: usize = 80;

/// Timeout of the request for each member's key count.
const KEY_COUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// What `piccolo ring -o json` shows.
#[derive(Debug, Serialize)]
struct RingView {
    /// The desired placement: which nodes the ring assigns to each range of slots.
    #[serde(flatten)]
    ring: RingReply,
    /// The actual leader of each range of slots.
    slots: Vec<SlotRangeStatus>,
    nodes: Vec<NodeShare>,
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<Home>,
}

/// One node's part of the ring.
#[derive(Debug, Serialize)]
struct NodeShare {
    name: String,
    state: MemberState,
    /// The state as the table shows it.
    #[serde(skip)]
    state_word: &'static str,
    /// Slots that it should lead.
    slots_desired: u32,
    /// Slots that it does lead.
    slots_led: u32,
    /// Keys in the slots that it leads; `None` if it does not respond.
    keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    team: Option<u32>,
}

/// Queries a node and draws the ring.
///
/// # Errors
///
/// If a request fails, or the output cannot be written.
pub fn run(flags: &QueryFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let ring: RingReply = http::fetch(&flags.admin, "/v1/cluster/ring")?;
    let slots: Vec<SlotRangeStatus> = http::fetch(&flags.admin, "/v1/cluster/slots")?;
    let members: Vec<DetailedMember> = http::fetch(&flags.admin, "/v1/cluster/members")?;
    let cluster: ClusterReply = http::fetch(&flags.admin, "/v1/cluster")?;
    let reported =
        |name: &str| cluster.nodes.iter().find(|node| node.name == name).map(|node| node.keys);
    let keys = |member: &MemberStatus| {
        fetch_led_key_count(&flags.admin, member).or_else(|| reported(&member.name))
    };
    let nodes = compute_node_shares(&ring, &slots, &members, keys);
    let view = RingView { ring, slots, nodes, home: cluster.home };
    let columns = terminal_columns(terminal::supports_ansi());
    flags.output.write(out, &view, |out| draw(&view, columns, terminal::is_colored(), out))
}

/// A member's key count, if its admin port is reachable from here. On another machine the same
/// address may be another node's, so the id must match, and no token is sent.
fn fetch_led_key_count(seed: &Nodes, member: &MemberStatus) -> Option<u64> {
    let status: Status =
        http::get(&seed.discovered(&member.admin), "/v1/node", KEY_COUNT_TIMEOUT).ok()?;
    (status.id == member.id).then(|| status.keys())
}

/// For each member: how many slots it should lead, how many it does, and its key count.
fn compute_node_shares(
    ring: &RingReply,
    slots: &[SlotRangeStatus],
    members: &[DetailedMember],
    keys: impl Fn(&MemberStatus) -> Option<u64>,
) -> Vec<NodeShare> {
    let mut desired: BTreeMap<&str, u32> = BTreeMap::new();
    for range in &ring.ranges {
        if let Some(owner) = range.owners.first() {
            *desired.entry(owner).or_default() += slot_count(range.first, range.last);
        }
    }
    let mut led: BTreeMap<&str, u32> = BTreeMap::new();
    for range in slots {
        if let Some(leader) = &range.leader {
            *led.entry(leader).or_default() += slot_count(range.first, range.last);
        }
    }
    let share = |DetailedMember { status: member, details }: &DetailedMember| NodeShare {
        name: member.name.clone(),
        state: member.state,
        state_word: details.state_word(member.state),
        slots_desired: desired.get(member.name.as_str()).copied().unwrap_or(0),
        slots_led: led.get(member.name.as_str()).copied().unwrap_or(0),
        keys: keys(member),
        team: details.team,
    };
    members.iter().map(share).collect()
}

fn slot_count(first: u16, last: u16) -> u32 {
    u32::from(last.saturating_sub(first)) + 1
}

/// Prints the picture of the ring, then a table with each node's share, slots and keys.
fn draw(
    view: &RingView,
    columns: usize,
    colored: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let nodes: Vec<(&str, MemberState)> =
        view.nodes.iter().map(|node| (node.name.as_str(), node.state)).collect();
    // With gathered leaders, the desired ones would all be the same letter.
    let on_ring = view.ring.ring_leaders.iter().filter(|_| view.home.is_some()).map(|it| {
        RangeStatus { first: it.first, last: it.last, owners: it.leader.iter().cloned().collect() }
    });
    let on_ring: Vec<_> = on_ring.collect();
    let ranges = if on_ring.is_empty() { &view.ring.ranges } else { &on_ring };
    let picture = Picture::of(ranges, &view.slots, &nodes);
    picture.draw(columns, colored, out)?;
    writeln!(out)?;
    let mut table = Table::new(&["", "NODE", "STATE", "SHARE", "SLOTS LED", "KEYS"]);
    for (index, node) in view.nodes.iter().enumerate() {
        let share = 100.0 * f64::from(node.slots_desired) / f64::from(Slot::COUNT);
        table.row([
            letter(index).to_string(),
            node.name.clone(),
            node.state_word.into(),
            format!("{share:.2} %"),
            node.slots_led.to_string(),
            node.keys.map_or_else(String::new, |keys| keys.to_string()),
        ]);
    }
    table.optional_column("TEAM", teams::column(view.nodes.iter().map(|it| it.team)));
    table.write(out)?;
    let Some(home) = &view.home else { return Ok(()) };
    writeln!(out, "\nleaders are {}", escaped(&home.to_string()))
}

/// Columns of the terminal. One whose size was never set reports 0.
fn terminal_columns(terminal: bool) -> usize {
    let reported = || {
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
        (size.ws_col > 0).then_some(usize::from(size.ws_col))
    };
    if terminal { reported().unwrap_or(COLUMNS_DEFAULT) } else { COLUMNS_DEFAULT }
}

#[cfg(test)]
mod tests;
