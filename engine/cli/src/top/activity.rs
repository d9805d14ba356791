//! The hits, evictions, errors, hot slots and hot keys in `piccolo top`.

use std::io::{self, Write};
use std::time::Duration;

use piccolo_admin_api::activity::{ActivityCounts, ClusterActivity, HotSlotStatus};

use crate::deadline::pause;
use crate::error::CliError;
use crate::output::Table;
use crate::{QueryFlags, http};

/// Few enough for a small terminal. The JSON output has all.
const HOT_KEYS_SHOWN: usize = 8;
const HOT_SLOTS_SHOWN: usize = 6;

/// A node collects the reports of the others only when asked, so its first reply lacks them.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The cluster's activity.
pub(super) fn fetch(flags: &QueryFlags) -> Result<ClusterActivity, CliError> {
    let mut attempts = 1;
    loop {
        match http::fetch::<ClusterActivity>(&flags.admin, "/v1/cluster/activity") {
            Ok(reply) if !reply.missing.is_empty() && attempts < ATTEMPTS_MAX => {
                pause(RETRY_DELAY);
            }
            reply => return reply,
        }
        attempts += 1;
    }
}

/// Prints the rates, the hot slots and the hot keys, each followed by an empty line.
pub(super) fn draw(activity: &ClusterActivity, out: &mut dyn Write) -> io::Result<()> {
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
    draw_hot_slots(&activity.hot_slots, out)?;
    if let Some(reason) = &activity.hot_keys_hidden_because {
        return writeln!(out, "Hot keys are hidden because {reason}\n");
    }
    if activity.hot_keys.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["SHARE", "ACCESSES", "NODE", "DB", "HOT KEY"]);
    for (index, hot) in activity.hot_keys.iter().take(HOT_KEYS_SHOWN).enumerate() {
        let text = activity.hot_key_texts.get(index).unwrap_or(&hot.key);
        let name = format!("\"{text}\"{}", if hot.truncated { "..." } else { "" });
        let (accesses, database) = (hot.accesses.to_string(), hot.database.to_string());
        table.row([percent(hot.share), accesses, hot.node.clone(), database, name]);
    }
    table.write(out)?;
    writeln!(out)
}

fn draw_hot_slots(slots: &[HotSlotStatus], out: &mut dyn Write) -> io::Result<()> {
    if slots.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["SHARE", "ACCESSES/S", "NODE", "HOT SLOT"]);
    for hot in slots.iter().take(HOT_SLOTS_SHOWN) {
        let rate = hot.accesses_per_second.to_string();
        table.row([percent(hot.share), rate, hot.node.clone(), hot.slot.to_string()]);
    }
    table.write(out)?;
    writeln!(out)
}

fn percent(share: f64) -> String {
    format!("{:.1}%", 100.0 * share)
}
