//! `piccolo recover`: removes the dead members after a quorum loss, so that slots are served again.

mod reachable;

use std::io::{BufRead, Write};
use std::time::Duration;

use clap::Args;
use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_schema::ids::Slot;
use piccolo_text::plural::{count_phrase, join_names, names_phrase};

use super::deadline::Deadline;
use super::error::CliError;
use super::output::Table;
use super::{Output, QueryFlags, http, terminal};

/// How often the node is polled for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Seconds to wait until all slots are served. Slots with a surviving replica need one second,
/// slots that are recreated empty some three.
const RECOVERY_TIMEOUT_SECONDS: u64 = 60;

/// The flags of `piccolo recover`.
#[derive(Args, Debug, Clone)]
pub struct RecoverFlags {
    /// Remove the dead members without confirmation, even if data is lost
    ///
    /// First make sure that none of them is running. If the node at --admin is only partitioned
    /// from them, slots resume or are recreated empty on its side, and writes on the other side are
    /// lost when the partition heals.
    #[arg(long)]
    pub yes: bool,
    /// Any live node; it notifies the others.
    #[command(flatten)]
    pub ask: QueryFlags,
}

/// Shows what will be lost, asks for confirmation, removes the dead members, and waits until all
/// slots are served.
///
/// # Errors
///
/// If confirmation is impossible or declined, if the node is unreachable or refuses, if one of
/// the dead members answers, or if slots are not served in time.
pub fn run(flags: &RecoverFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let is_interactive = terminal::is_interactive(flags.ask.output);
    let mut input = std::io::stdin().lock();
    recover(flags, is_interactive.then_some(&mut input as &mut dyn BufRead), out)
}

/// Like [`run`], but reads the confirmation from `input`; `None` if there is no terminal.
///
/// # Errors
///
/// As [`run`].
pub fn recover(
    flags: &RecoverFlags,
    input: Option<&mut dyn BufRead>,
    out: &mut dyn Write,
) -> Result<(), CliError> {
    let QueryFlags { admin, output } = &flags.ask;
    let fetch = || http::fetch::<RecoveryReply>(admin, "/v1/cluster/recovery");
    let preview = preview(&fetch, flags.yes, RECOVERY_TIMEOUT_SECONDS)?;
    if preview.is_needed() {
        reachable::refuse_if_running(admin, &preview.dead)?;
    }
    if *output == Output::Table {
        print_recovery_preview(&preview, out).map_err(CliError::Output)?;
    }
    if !preview.is_needed() {
        return output.write(out, &preview, |_| Ok(()));
    }
    if !flags.yes {
        let question = format!("Permanently remove {}?", join_names(&preview.dead));
        terminal::confirm(&question, input.ok_or(CliError::NobodyToAsk)?, out)?;
        // The answer may have taken long.
        reachable::refuse_if_running(admin, &preview.dead)?;
    }
    let names = preview.dead.iter().map(|name| http::percent_encoded(name.as_bytes()));
    let named: Vec<String> = names.map(|name| format!("dead={name}")).collect();
    let path = format!("/v1/cluster/recover?{}", named.join("&"));
    http::post(admin, &path, http::REQUEST_TIMEOUT)?;
    wait_until_served(&fetch)?;
    output.write(out, &preview, |out| writeln!(out, "all slots are served"))
}

/// Fetches what there is to recover. With `--yes` success means that every slot is served, so this
/// waits up to `seconds` while slots are not served and removing the dead members would not help.
fn preview(
    fetch: &dyn Fn() -> Result<RecoveryReply, CliError>,
    must_serve: bool,
    seconds: u64,
) -> Result<RecoveryReply, CliError> {
    let deadline = Deadline::after(Duration::from_secs(seconds));
    loop {
        let preview = fetch()?;
        let is_served = preview.slots_served == u32::from(Slot::COUNT);
        if !preview.suspect.is_empty() {
            return Err(CliError::NotDeadYet { names: preview.suspect });
        } else if !preview.starting.is_empty() && !is_served {
            return Err(CliError::StillStarting { names: preview.starting });
        } else if is_served || preview.is_needed() || !must_serve {
            return Ok(preview);
        }
        let served = preview.slots_served;
        deadline.pause_or(POLL_INTERVAL, CliError::NotRecovered { served, seconds })?;
    }
}

/// Waits until every slot is served.
fn wait_until_served(fetch: &dyn Fn() -> Result<RecoveryReply, CliError>) -> Result<(), CliError> {
    let deadline = Deadline::after(Duration::from_secs(RECOVERY_TIMEOUT_SECONDS));
    loop {
        let now = fetch()?;
        if now.dead.is_empty() && now.slots_served == u32::from(Slot::COUNT) {
            return Ok(());
        }
        let (served, seconds) = (now.slots_served, RECOVERY_TIMEOUT_SECONDS);
        deadline.pause_or(POLL_INTERVAL, CliError::NotRecovered { served, seconds })?;
    }
}

/// Prints the effect of removing the dead members.
fn print_recovery_preview(preview: &RecoveryReply, out: &mut dyn Write) -> std::io::Result<()> {
    let RecoveryReply {
        dead,
        slots_without_majority: without_quorum,
        slots_without_copy: empty,
        ..
    } = preview;
    if dead.is_empty() {
        let waiting = without_quorum + empty;
        return match waiting {
            0 => writeln!(out, "no member is dead: there is nothing to recover"),
            _ => writeln!(
                out,
                "no member is dead, so there is none to remove; {} served yet: that takes about \
                 15 s once all nodes are back under their names",
                count_phrase(waiting as usize, "slot is not", "slots are not")
            ),
        };
    }
    writeln!(out, "{}", names_phrase(dead, "is dead", "are dead"))?;
    if !preview.is_needed() && preview.slots_served < u32::from(Slot::COUNT) {
        return writeln!(
            out,
            "the live nodes are electing leaders: there is nothing to recover, unless slots are \
             still not served in 15 s"
        );
    }
    if !preview.is_needed() {
        return writeln!(
            out,
            "all slots are still served: there is nothing to recover (`piccolo remove NAME` \
             removes a dead member)"
        );
    }
    writeln!(
        out,
        "{} served now",
        count_phrase(preview.slots_served as usize, "slot is", "slots are")
    )?;
    if *without_quorum > 0 {
        writeln!(
            out,
            "{} lost quorum or had a full outage. Writes that only dead members hold would be \
             lost. Recovery would use the replicas on these nodes:\n",
            count_phrase(*without_quorum as usize, "slot has", "slots have"),
        )?;
        let mut table = Table::new(&["NODE", "SLOTS", "KEYS"]);
        for node in &preview.nodes {
            let (slots, keys) = (node.slots_without_majority, node.keys_without_majority);
            table.row([node.name.clone(), slots.to_string(), keys.to_string()]);
        }
        table.write(out)?;
        writeln!(out)?;
    }
    if *empty > 0 {
        writeln!(
            out,
            "{} no replica on any live node, and would be recreated empty: ALL KEYS IN THEM ARE \
             LOST",
            count_phrase(*empty as usize, "slot has", "slots have"),
        )?;
    }
    writeln!(
        out,
        "Make sure that {} not running: a node that is only partitioned keeps accepting writes, \
         which will be lost.",
        names_phrase(dead, "is", "are")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yes_fails_if_slots_stay_unserved_and_nobody_is_dead() {
        let unserved = || Ok(RecoveryReply { slots_served: 300, ..RecoveryReply::default() });
        let result = preview(&unserved, true, 0);
        assert!(matches!(result, Err(CliError::NotRecovered { served: 300, .. })), "{result:?}");
    }
}
