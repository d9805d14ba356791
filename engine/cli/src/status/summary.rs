//! What `piccolo status` shows of a cluster whose members do not fit on one screen.

use std::cmp::Reverse;
use std::io::Write;

use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::status::{MemberState, NodeHealth};

use crate::output::{Table, bytes};

/// The most members that are all listed.
const MEMBERS_LISTED_MAX: usize = 16;

/// How many members of a larger cluster are listed.
const MEMBERS_SELECTED: usize = 10;

/// Keeps the members of a large cluster that need attention most, and returns how many it omits.
pub(super) fn select(members: &mut Vec<(&DetailedMember, Option<&NodeHealth>)>) -> usize {
    if members.len() <= MEMBERS_LISTED_MAX {
        return 0;
    }
    members.sort_by_key(|(member, node)| {
        let rank = node.map(|node| {
            let has_fault = node.stalled || node.loading || node.disk_trouble.is_some();
            let used = node.memory_used_bytes;
            let percent = used.saturating_mul(100).checked_div(node.memory_limit_bytes);
            Reverse((
                has_fault,
                member.status.state != MemberState::Alive,
                !node.ready,
                percent,
                used,
            ))
        });
        (member.details.replaced, rank)
    });
    members.drain(MEMBERS_SELECTED..).count()
}

/// Says how many members are not listed, and draws the distribution over all that respond.
pub(super) fn draw(
    omitted: usize,
    nodes: &[NodeHealth],
    out: &mut dyn Write,
) -> std::io::Result<()> {
    writeln!(out, "and {omitted} more (--all lists them); faulty and full nodes come first\n")?;
    let mut table = Table::new(&["PER NODE", "MIN", "MEDIAN", "MAX", "TOTAL"]);
    let mut add_row = |name: &str, of: fn(&NodeHealth) -> u64, format: fn(u64) -> String| {
        let mut values: Vec<u64> = nodes.iter().map(of).collect();
        values.sort_unstable();
        let [min, median, max] = [values.first(), values.get(values.len() / 2), values.last()]
            .map(|value| value.copied().map_or_else(String::new, format));
        table.row([name.into(), min, median, max, format(values.iter().sum())]);
    };
    add_row("slots led", |node| node.slots_led.into(), |count| count.to_string());
    add_row("keys", |node| node.keys, |count| count.to_string());
    add_row("memory", |node| node.memory_used_bytes, bytes);
    table.write(out)
}
