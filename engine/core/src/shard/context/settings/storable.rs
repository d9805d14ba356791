//! The settings that a cluster can store, and their values as text.

use piccolo_admin_api::settings::{Row, config_row, row, rows};
use piccolo_schema::limits::VOTERS_MAX;

use super::Setting;
use super::text;
use crate::shard::context::Context;
use crate::users::Assignment;

pub(crate) const EVENTS: &str = "notify-keyspace-events";
pub(crate) const HIDE_RETIRED_AFTER: &str = "hide-retired-after";
pub(crate) const PLACEMENT: &str = "placement";
pub(crate) const READ_ONLY: &str = "read-only";
pub(crate) const REPLICAS: &str = "replicas";

/// A smaller limit is a forgotten unit, and could evict every key of the cluster.
const MEMORY_BYTES_MIN: usize = 1 << 20;

/// The settings of a shard that can be stored, or for which the table declares a field.
pub(crate) type ShardSettings = Vec<Setting>;

/// The names under which the cluster can store settings, sorted.
pub(crate) fn names() -> Vec<&'static str> {
    let mut names: Vec<_> = rows().filter_map(Row::stored_name).collect();
    names.sort_unstable();
    names
}

pub(crate) fn of_shard(
    Context { settings, memory, slowlog, users, .. }: &Context,
) -> ShardSettings {
    let channels = if users.defaults.allows_all_channels { "allchannels" } else { "resetchannels" };
    let busy_after = settings.busy_reply_threshold.unwrap_or(settings.script_time_max);
    let without_field = [
        Setting::DefaultChannels(channels.to_owned()),
        Setting::AclLogEntriesMax(users.shared.audit.log().entries_max),
        Setting::BusyReplyThreshold(busy_after.as_millis() as u64),
        Setting::MemoryMax(memory.node_bytes_max),
        Setting::Policy(memory.policy),
        Setting::ClientsMax(settings.listeners.clients_max),
        Setting::EventClasses(settings.event_classes),
        Setting::SlowlogSlowerThan(slowlog.slower_than_micros),
        Setting::SlowlogEntriesMax(slowlog.entries_max()),
        Setting::BloomErrorRate(settings.bloom_defaults.error_rate),
        Setting::BloomCapacity(settings.bloom_defaults.capacity),
        Setting::BloomExpansion(settings.bloom_defaults.expansion),
    ];
    settings.fields().chain(without_field).collect()
}

impl Setting {
    /// The name and the value; `None` if the setting cannot be stored.
    pub(crate) fn to_stored(&self) -> Option<(&'static str, String)> {
        let (name, value) = self.entry()?;
        Some((row(name)?.stored_name()?, value.to_string()))
    }
}

/// Checks a change, and spells its value in one way, so that equal changes compare equal.
pub(crate) fn assignment(name: &str, value: Option<&str>) -> Result<Assignment, String> {
    let Some((row, name)) = config_row(name).and_then(|it| Some((it, it.stored_name()?))) else {
        let advice = match row(name).and_then(Row::stored_name) {
            Some(stored_name) => format!("write {stored_name}"),
            None => format!("name one of {}", names().join(", ")),
        };
        return Err(format!("{name:?} cannot be stored: {advice}"));
    };
    let value = value.map(|value| normalize(row, value)).transpose()?;
    Ok(Assignment { name, value, made_at_millis: None })
}

/// The whole new value, if a change of this setting keeps the parts that it does not name.
pub(crate) fn completed_value(name: &str, change: &str, current: &[Setting]) -> Option<String> {
    current.iter().find_map(|setting| match setting {
        Setting::OutputLimits(limits) if name.eq_ignore_ascii_case(setting.entry()?.0) => {
            Some(format!("{limits} {change}"))
        }
        _ => None,
    })
}

pub(crate) fn parse_replicas(value: &str) -> Option<u8> {
    value.parse().ok().filter(|count| (1..=VOTERS_MAX).contains(&usize::from(*count)))
}

fn normalize(row: &Row, value: &str) -> Result<String, String> {
    match Setting::parse(row, value.as_bytes()).transpose()? {
        Some(Setting::MemoryMax(1..MEMORY_BYTES_MIN)) => {
            Err("argument must be at least 1mb, or 0 for no limit".to_owned())
        }
        Some(setting) => Ok(setting.to_stored().expect("the row has a stored name").1),
        None if row.name == REPLICAS => parse_replicas(value)
            .map(|count| count.to_string())
            .ok_or_else(|| format!("argument must be between 1 and {VOTERS_MAX} inclusive")),
        None if row.name == "log-level" => text::normalize(row.syntax, log_level(value).as_bytes()),
        None => text::normalize(row.syntax, value.as_bytes()),
    }
}

/// Translates Redis' words into those of `--log-level`.
fn log_level(value: &str) -> &str {
    match value.to_ascii_lowercase().as_str() {
        "nothing" => "off",
        "warning" => "warn",
        "notice" => "info",
        "verbose" => "debug",
        _ => value,
    }
}
