//! `piccolo leave`: decommissions nodes, which migrate their slots away and exit.

mod forecast;
mod group;
mod leaver;
mod progress;
mod relay;
mod target;

use std::io::Write;

use clap::Args;
use piccolo_admin_api::forecast::LeaveForecast;
use piccolo_text::plural::{join_names, names_phrase};
use serde_json::json;

use super::error::CliError;
use super::{Output, QueryFlags, terminal};
use leaver::{Leaver, StartOptions};
use target::Target;

/// Replaces the usual help of `--admin`, which offers several addresses.
const ADMIN_FLAG_HELP: &str = "Admin address of the node that should leave; with names, of any \
    node, or a comma-separated list to try in order [default: 127.0.0.1:7381]";

/// The flags of `piccolo leave`.
#[derive(Args, Debug, Clone)]
#[command(mut_arg("addresses", |flag| flag.help(ADMIN_FLAG_HELP)))]
pub struct LeaveFlags {
    /// The node to decommission.
    #[command(flatten)]
    pub ask: QueryFlags,
    /// Exit with 1 after this many seconds; the node continues to leave [default: no limit]
    #[arg(long, value_name = "SECONDS", default_value_t = u64::MAX, hide_default_value = true)]
    pub wait: u64,
    /// Skip the confirmation prompt, which appears on a terminal unless a node is given
    #[arg(long)]
    pub yes: bool,
    /// Names of the members that should leave together; or their admin addresses, without --admin
    #[arg(value_name = "NAME|ADDR", value_parser = target::parse)]
    pub nodes: Vec<String>,
    /// Start even if the other nodes lack room; slots that do not fit stay until there is room
    #[arg(long)]
    pub force: bool,
    /// Migrate without yielding to clients, because the machine ends soon
    #[arg(long)]
    pub urgent: bool,
    /// Only show how full the other nodes would be; exit with 1 if the leave would be refused
    #[arg(long)]
    pub dry_run: bool,
    /// Cancel a leave: the node stays a member, and its slots migrate back
    #[arg(long, conflicts_with_all = ["force", "urgent", "dry_run"])]
    pub cancel: bool,
}

/// Asks the nodes to leave, and waits until they have left.
///
/// # Errors
///
/// If a node is unreachable or refuses, if it has not left in time, if it exited before its leave
/// was complete, or if the output cannot be written.
pub fn run(flags: &LeaveFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let (targets, output) = (target::resolve(&flags.nodes, &flags.ask.admin)?, flags.ask.output);
    if flags.cancel {
        return cancel(targets, output, out);
    }
    let mut leavers = group::find(targets)?;
    let names = names_of(leavers.iter());
    let gone = names_of(leavers.iter().filter(|it| it.has_left));
    leavers.retain(|it| !it.has_left);
    if output == Output::Table && !gone.is_empty() {
        let text = names_phrase(&gone, "has left already", "have left already");
        writeln!(out, "{text}").map_err(CliError::Output)?;
    }
    match (leavers.is_empty(), flags.dry_run) {
        (true, true) => output.write(out, &LeaveForecast::default(), |_| Ok(())),
        (true, false) => output.write(out, &json!({ "left": names, "warnings": [] }), |_| Ok(())),
        (false, true) => flags.show_forecast(&leavers, output, out),
        (false, false) => flags.leave(leavers, &names, out),
    }
}

impl LeaveFlags {
    /// `all_names` includes the members that have left already.
    fn leave(
        &self,
        leavers: Vec<Leaver>,
        all_names: &[String],
        out: &mut dyn Write,
    ) -> Result<(), CliError> {
        let (warnings, output) = (self.check(&leavers)?, self.ask.output);
        if output == Output::Table {
            forecast::draw_warnings(&warnings, out).map_err(CliError::Output)?;
        }
        let names = names_of(leavers.iter());
        let is_explicit = !self.nodes.is_empty() || self.ask.admin.are_on_command_line();
        if !self.yes && !is_explicit && terminal::is_interactive(output) {
            let (name, address) = (&names[0], self.ask.admin.current_address());
            let question = format!("Permanently remove {name} (at {address}) from its cluster?");
            terminal::confirm(&question, &mut std::io::stdin().lock(), out)?;
        }
        // A part of a group that fits may not fit, such as half of a zone.
        let options = StartOptions { force: self.force || names.len() > 1, urgent: self.urgent };
        group::leave(leavers, options, self, out)?;
        let text = names_phrase(&names, "has left", "have left");
        let left = if self.nodes.is_empty() { json!(names[0]) } else { json!(all_names) };
        let json = json!({ "left": left, "warnings": warnings });
        output.write(out, &json, |out| writeln!(out, "{text}"))
    }

    fn show_forecast(
        &self,
        leavers: &[Leaver],
        output: Output,
        out: &mut dyn Write,
    ) -> Result<(), CliError> {
        let mut forecast = forecast::fetch(leavers)?;
        if self.force {
            forecast.warnings.extend(forecast.refused_because.clone());
        }
        let written = output.write(out, &forecast, |out| forecast::draw(&forecast, out));
        // A closed pipe must not hide the refusal.
        self.refuse_unless_forced(&forecast).and(written)
    }

    /// Fails if the leave is refused, and otherwise returns its warnings. A command that is
    /// repeated to see the progress is not checked again.
    fn check(&self, leavers: &[Leaver]) -> Result<Vec<String>, CliError> {
        if leavers.iter().all(|it| it.status.leaving) {
            return Ok(Vec::new());
        }
        let mut forecast = forecast::fetch(leavers)?;
        self.refuse_unless_forced(&forecast)?;
        forecast.warnings.extend(forecast.refused_because);
        Ok(forecast.warnings)
    }

    /// If no node remains, the last one would refuse only after the others have left.
    fn refuse_unless_forced(&self, forecast: &LeaveForecast) -> Result<(), CliError> {
        match forecast.refused_because.clone() {
            Some(_) if forecast.nodes.is_empty() => Err(CliError::NoNodeWouldRemain),
            Some(reason) if !self.force => Err(CliError::LeaveRefused { reason }),
            _ => Ok(()),
        }
    }
}

fn names_of<'a>(leavers: impl Iterator<Item = &'a Leaver>) -> Vec<String> {
    leavers.map(|leaver| leaver.status.name.clone()).collect()
}

fn cancel(targets: Vec<Target>, output: Output, out: &mut dyn Write) -> Result<(), CliError> {
    let names = group::cancel(targets)?;
    let json = json!({ "staying": names });
    output.write(out, &json, |out| writeln!(out, "{} will stay", join_names(&names)))
}
