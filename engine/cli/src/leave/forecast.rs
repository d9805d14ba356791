//! Fetches and shows what a leave would do to the other nodes.

use std::io::{self, Write};

use piccolo_admin_api::forecast::LeaveForecast;
use piccolo_program::text::escaped;
use piccolo_text::plural::join_names;

use super::Leaver;
use crate::error::CliError;
use crate::http;
use crate::output::{Table, bytes};

/// The forecast for all these nodes together, of which there must be at least one.
pub(super) fn fetch(leavers: &[Leaver]) -> Result<LeaveForecast, CliError> {
    let names: Vec<_> =
        leavers.iter().map(|it| http::percent_encoded(it.status.name.as_bytes())).collect();
    leavers[0].fetch(&format!("/v1/cluster/forecast?leave={}", names.join("&leave=")))
}

/// Prints the memory of each remaining node before and after the leave, and the warnings.
pub(super) fn draw(forecast: &LeaveForecast, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "without {}:\n", escaped(&join_names(&forecast.leaving)))?;
    let mut table = Table::new(&["NODE", "MEMORY", "AFTERWARD", "LIMIT", "FULL"]);
    for node in &forecast.nodes {
        let (after, limit) = (node.memory_after_bytes, node.memory_limit_bytes);
        let (limit, percent) = match limit {
            0 => Default::default(),
            _ => (bytes(limit), format!("{} %", after.saturating_mul(100).div_ceil(limit))),
        };
        table.row([node.name.clone(), bytes(node.memory_used_bytes), bytes(after), limit, percent]);
    }
    table.write(out)?;
    draw_warnings(&forecast.warnings, out)
}

pub(super) fn draw_warnings(warnings: &[String], out: &mut dyn Write) -> io::Result<()> {
    warnings.iter().try_for_each(|warning| writeln!(out, "warning: {}", escaped(warning)))
}
