//! `piccolo config`: shows and changes the settings that the cluster stores.

use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use piccolo_admin_api::forecast::LeaveForecast;
use piccolo_admin_api::settings::{
    ChangeStatus, Row, SettingStatus, SettingsReply, config_row, row,
};
use piccolo_admin_api::status::{NodeHealth, Status};
use piccolo_admin_api::verdict::TWO_REPLICAS_WARNING;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::exit::print_stderr;
use piccolo_program::text::escaped;
use piccolo_text::plural::{abridged, names_phrase};

use super::deadline::{Deadline, pause};
use super::error::CliError;
use super::nodes::Nodes;
use super::output::{Table, bytes};
use super::{QueryFlags, http, terminal};

const PATH: &str = "/v1/cluster/settings";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A node ends each change within about 6 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Show or change the settings of the whole cluster
///
/// A stored setting applies to all nodes, overrides their flags, and is kept in their directories.
/// `piccolo config get` lists the settings that can be stored.
#[derive(Args, Debug, Clone)]
pub struct ConfigFlags {
    /// What to do
    #[arg(value_enum)]
    action: Action,
    /// The setting, by its flag's name or its name in CONFIG, such as evict or maxmemory-policy
    name: Option<String>,
    /// Its value, as for that flag or for CONFIG SET: max-memory 1g is 2^30, maxmemory 1g is 10^9
    #[arg(allow_negative_numbers = true)]
    value: Vec<String>,
    /// Skip the confirmation prompt, which appears on a terminal if a new placement copies data
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    ask: QueryFlags,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Action {
    /// Show one setting, or all
    Get,
    /// Store a value
    Set,
    /// Return each node to its own value
    Unset,
}

/// Why the command has failed.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// An argument is wrong.
    #[error("{0}")]
    Usage(String),
    /// The cluster has not completed the change.
    #[error("{0}")]
    Failed(String),
    /// The node has not reported the outcome.
    #[error("the outcome of the change is unknown: see `piccolo config get`")]
    Unknown,
    /// A request or the output has failed.
    #[error(transparent)]
    Other(CliError),
}

impl From<CliError> for ConfigError {
    fn from(error: CliError) -> Self {
        match error {
            CliError::Refused { status: 400, detail, .. } => Self::Usage(detail),
            other => Self::Other(other),
        }
    }
}

impl ConfigError {
    /// 2 for a usage error, and else 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Failed(_) | Self::Unknown => 1,
            Self::Other(error) => error.exit_code(),
        }
    }
}

/// Makes the change, if any, and prints the settings.
///
/// # Errors
///
/// If an argument is wrong, a request or the change fails, or the output cannot be written.
pub fn run(flags: &ConfigFlags, out: &mut dyn Write) -> Result<(), ConfigError> {
    let ConfigFlags { action, name, value, ask: QueryFlags { admin, output }, .. } = flags;
    let value = (!value.is_empty()).then(|| value.join(" "));
    let value = name.as_ref().zip(value.as_ref()).map(|(name, value)| config_value(name, value));
    let value = value.transpose()?;
    let name = name.as_deref().map(|it| flag_row(it).and_then(Row::stored_name).unwrap_or(it));
    if let (Action::Set, Some("placement"), Some(value)) = (action, name, value.as_deref()) {
        confirm_placement(flags, value, out)?;
    }
    let encoded = [name, value.as_deref()].map(|it| Some(http::percent_encoded(it?.as_bytes())));
    let SettingsReply { mut settings, .. } = match (action, encoded) {
        (Action::Get, [_, None]) => http::fetch(admin, PATH)?,
        (Action::Set, [Some(name), Some(value)]) => {
            change(admin, &format!("{PATH}/set?name={name}&value={value}"))?
        }
        (Action::Unset, [Some(name), None]) => change(admin, &format!("{PATH}/unset?name={name}"))?,
        _ => {
            let usage = "write `get`, `get NAME`, `set NAME VALUE` or `unset NAME`";
            return Err(ConfigError::Usage(usage.to_owned()));
        }
    };
    if let Some(name) = name {
        settings.retain(|setting| setting.name.eq_ignore_ascii_case(name));
        if settings.is_empty() {
            let text = format!("{name:?} is no setting of the cluster: see `piccolo config get`");
            return Err(ConfigError::Usage(text));
        }
    }
    if let (Action::Set | Action::Unset, [setting]) = (action, settings.as_slice())
        && setting.name == "maxmemory"
        && let Ok(status) = http::fetch::<Status>(admin, "/v1/node")
        && let Some(warning) = memory_warning(setting, &status.name, &status.nodes)
    {
        print_stderr(&format!("warning: {}\n", escaped(&warning)));
    }
    if let (Action::Set | Action::Unset, [setting]) = (action, settings.as_slice())
        && setting.name == "replicas"
        && setting.value == "2"
    {
        print_stderr(&format!("warning: {TWO_REPLICAS_WARNING}\n"));
    }
    Ok(output.write(out, &settings, |out| draw(&settings, out))?)
}

/// Shows what the placement would copy, and asks on a terminal whether to go on.
fn confirm_placement(
    flags: &ConfigFlags,
    value: &str,
    out: &mut dyn Write,
) -> Result<(), CliError> {
    let value = http::percent_encoded(value.to_ascii_lowercase().as_bytes());
    let path = format!("/v1/cluster/forecast?placement={value}");
    let forecast: LeaveForecast = http::fetch(&flags.ask.admin, &path)?;
    if forecast.copied_percent == 0 {
        return Ok(());
    }
    let (percent, size) = (forecast.copied_percent, bytes(forecast.copied_bytes));
    print_stderr(&format!("this placement copies {percent} % of the replicas, about {size}\n"));
    if let Some(warning) = &forecast.refused_because {
        print_stderr(&format!("warning: {}\n", escaped(warning)));
    }
    if !flags.yes && terminal::is_interactive(flags.ask.output) {
        terminal::confirm("Change the placement?", &mut std::io::stdin().lock(), out)?;
    }
    Ok(())
}

fn flag_row(name: &str) -> Option<&'static Row> {
    row(&name.to_ascii_lowercase()).filter(|row| row.stored_name().is_some())
}

/// Converts a size in the flags' units to bytes, since nodes know only the units of CONFIG SET.
fn config_value(name: &str, value: &str) -> Result<String, ConfigError> {
    let bytes = value.parse().map(|ByteCount(bytes)| bytes.to_string());
    if flag_row(name).is_some_and(Row::takes_bytes) {
        return bytes.map_err(|why| ConfigError::Usage(format!("{name} {value:?}: {why}")));
    }
    // In CONFIG, a unit of one letter is a power of 1000.
    let is_binary =
        config_row(name).is_some_and(Row::takes_bytes) && value.ends_with(['b', 'B', 'i', 'I']);
    Ok(bytes.ok().filter(|_| is_binary).unwrap_or_else(|| value.to_owned()))
}

/// Submits a change, and returns the settings after it.
fn change(nodes: &Nodes, path: &str) -> Result<SettingsReply, ConfigError> {
    let ChangeStatus { id, .. } = http::submit(nodes, path)?;
    let (address, deadline) = (nodes.current_address(), Deadline::after(CHANGE_TIMEOUT));
    // Only the node that has accepted the change knows its id.
    while deadline.remaining().is_some()
        && let Ok(reply) = http::fetch::<SettingsReply>(nodes, PATH)
        && nodes.current_address() == address
    {
        match reply.changes.iter().find(|change| change.id == id && change.finished) {
            Some(ChangeStatus { error: Some(why), .. }) => {
                return Err(ConfigError::Failed(escaped(why)));
            }
            Some(_) => return Ok(reply),
            None => pause(POLL_INTERVAL),
        }
    }
    Err(ConfigError::Unknown)
}

/// Names the nodes that hold more than the new limit. Unless the limit is stored, it is only that
/// of the queried node, and the reports of the others still have their previous limit.
fn memory_warning(setting: &SettingStatus, queried: &str, nodes: &[NodeHealth]) -> Option<String> {
    let limit = setting.value.parse::<u64>().ok().filter(|&limit| limit > 0)?;
    let names: Vec<String> = nodes
        .iter()
        .filter(|node| (setting.stored || node.name == queried) && node.memory_used_bytes > limit)
        .map(|node| node.name.clone())
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} more than the new limit, so writes are refused or keys are evicted: see \
             `piccolo status`",
            names_phrase(&abridged(&names), "holds", "hold")
        )
    })
}

fn draw(settings: &[SettingStatus], out: &mut dyn Write) -> std::io::Result<()> {
    let mut table = Table::new(&["SETTING", "VALUE", "SOURCE"]);
    for SettingStatus { name, value, stored, .. } in settings {
        let source = if *stored { "cluster" } else { "node" };
        table.row([name.clone(), value.clone(), source.to_owned()]);
    }
    table.write(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_below_the_used_memory_gets_a_warning() {
        let nodes = ["a", "b"].map(|name| NodeHealth {
            name: name.into(),
            memory_used_bytes: 9,
            ..NodeHealth::default()
        });
        let warning = |value: &str, stored: bool| {
            memory_warning(&SettingStatus::new("maxmemory", value, stored), "a", &nodes)
        };
        assert!(warning("8", true).unwrap().starts_with("a and b hold more"));
        assert!(warning("8", false).unwrap().starts_with("a holds more"));
        assert_eq!(warning("9", true), None);
        assert_eq!(warning("0", true), None);
    }
}
