//! The hits, evictions, errors and hot keys in `piccolo top`.

use std::io::{self, Write};
use std::time::Duration;

use piccolo_admin_api::activity::{ActivityCounts, ActivityReply};

use crate::deadline::pause;
use crate::error::CliError;
use crate::output::Table;
use crate::{QueryFlags, http};

/// Few enough for a terminal of 24 lines. The JSON output has all.
const HOT_KEYS_SHOWN: usize = 8;

/// A node collects the reports of the others only when asked, so its first reply lacks them.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The cluster's activity; `None` from a version that does not report it.
pub(super) fn fetch(flags: &QueryFlags) -> Result<Option<ActivityReply>, CliError> {
    let mut attempts = 1;
    loop {
        match http::fetch::<ActivityReply>(&flags.admin, "/v1/cluster/activity") {
            Ok(reply) if !reply.missing.is_empty() && attempts < ATTEMPTS_MAX => pause(RETRY_DELAY),
            Err(CliError::Refused { status: 404, .. }) => return Ok(None),
            reply => return reply.map(Some),
        }
        attempts += 1;
    }
}

/// Prints the rates and the hot keys, each followed by an empty line.
pub(super) fn draw(activity: &ActivityReply, out: &mut dyn Write) -> io::Result<()> {
    let ActivityCounts { hits, misses, evictions, errors } = activity.per_second;
    match hits.saturating_add(misses) {
        0 => write!(out, "no reads")?,
        reads => write!(out, "{} hits", percent(hits as f64 / reads as f64))?,
    }
    write!(out, ", {evictions} evictions/s, {errors} errors/s")?;
    if !activity.missing.is_empty() {
        write!(out, " (no report from {})", activity.missing.join(", "))?;
    }
    writeln!(out, "\n")?;
    if let Some(reason) = &activity.hot_keys_hidden_because {
        return writeln!(out, "Hot keys are hidden because {reason}\n");
    }
    if activity.hot_keys.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["SHARE", "ACCESSES", "NODE", "DB", "HOT KEY"]);
    for hot in activity.hot_keys.iter().take(HOT_KEYS_SHOWN) {
        let name = format!("\"{}\"{}", hot.key, if hot.truncated { "..." } else { "" });
        let (accesses, database) = (hot.accesses.to_string(), hot.database.to_string());
        table.row([percent(hot.share), accesses, hot.node.clone(), database, name]);
    }
    table.write(out)?;
    writeln!(out)
}

fn percent(share: f64) -> String {
    format!("{:.1}%", 100.0 * share)
}
