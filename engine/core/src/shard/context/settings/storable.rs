//! The settings that a cluster can store, and their values as text.

use piccolo_schema::limits::VOTERS_MAX;

use super::Setting;
use super::text::parse_setting;
use crate::shard::context::Context;
use crate::users::Assignment;

pub(crate) const EVENTS: &str = "notify-keyspace-events";
pub(crate) const REPLICAS: &str = "replicas";

/// None of them affects who can log in.
pub(crate) const NAMES: [&str; 10] = [
    "atomicity",
    "loglevel",
    "maxmemory",
    "maxmemory-policy",
    EVENTS,
    "pipeline-order",
    REPLICAS,
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "tracking-table-max-keys",
];

/// A smaller limit is a forgotten unit, and could evict every key of the cluster.
const MEMORY_BYTES_MIN: usize = 1 << 20;

/// The storable settings that each shard has.
pub(crate) type ShardSettings = [Setting; 8];

pub(crate) fn of_shard(Context { settings, memory, slowlog, .. }: &Context) -> ShardSettings {
    [
        Setting::Atomicity(settings.atomicity),
        Setting::MemoryMax(memory.node_bytes_max),
        Setting::Policy(memory.policy),
        Setting::EventClasses(settings.event_classes),
        Setting::PipelineOrder(settings.pipeline_order),
        Setting::SlowlogSlowerThan(slowlog.slower_than_micros),
        Setting::SlowlogEntriesMax(slowlog.entries_max()),
        Setting::TrackingKeysMax(settings.tracking_keys_max),
    ]
}

impl Setting {
    /// The name and the value; `None` if the setting cannot be stored.
    pub(crate) fn to_stored(&self) -> Option<(&'static str, String)> {
        Some(match self {
            Self::Atomicity(atomicity) => ("atomicity", atomicity.to_string()),
            Self::MemoryMax(bytes) => ("maxmemory", bytes.to_string()),
            Self::Policy(policy) => ("maxmemory-policy", policy.name().to_owned()),
            Self::EventClasses(classes) => (EVENTS, classes.to_string()),
            Self::PipelineOrder(order) => ("pipeline-order", order.to_string()),
            Self::SlowlogSlowerThan(micros) => ("slowlog-log-slower-than", micros.to_string()),
            Self::SlowlogEntriesMax(entries) => ("slowlog-max-len", entries.to_string()),
            Self::TrackingKeysMax(keys) => ("tracking-table-max-keys", keys.to_string()),
            _ => return None,
        })
    }
}

/// Checks a change, and spells its value in one way, so that equal changes compare equal.
pub(crate) fn assignment(name: &str, value: Option<&str>) -> Result<Assignment, String> {
    let Some(name) = NAMES.into_iter().find(|known| known.eq_ignore_ascii_case(name)) else {
        let advice = match name {
            "max-memory" => "write maxmemory".to_owned(),
            "evict" => "write maxmemory-policy".to_owned(),
            "log-level" => "write loglevel".to_owned(),
            _ => format!("name one of {}", NAMES.join(", ")),
        };
        return Err(format!("{name:?} cannot be stored: {advice}"));
    };
    let value = value.map(|value| normalize(name, value)).transpose()?;
    Ok(Assignment { name, value, made_at_millis: None })
}

pub(crate) fn parse_replicas(value: &str) -> Option<u8> {
    value.parse().ok().filter(|count| (1..=VOTERS_MAX).contains(&usize::from(*count)))
}

fn normalize(name: &str, value: &str) -> Result<String, String> {
    match name {
        REPLICAS => parse_replicas(value)
            .map(|count| count.to_string())
            .ok_or_else(|| format!("argument must be between 1 and {VOTERS_MAX} inclusive")),
        "loglevel" => normalize_log_level(value),
        _ => match parse_setting(name.as_bytes(), value.as_bytes()).transpose()? {
            Some(Setting::MemoryMax(1..MEMORY_BYTES_MIN)) => {
                Err("argument must be at least 1mb, or 0 for no limit".to_owned())
            }
            other => Ok(other.and_then(|it| it.to_stored()).expect("the name is in NAMES").1),
        },
    }
}

/// Accepts the words of `--log-level`, and those of Redis.
fn normalize_log_level(value: &str) -> Result<String, String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    let value = value.to_ascii_lowercase();
    let level = match value.as_str() {
        "nothing" => "off",
        "warning" => "warn",
        "notice" => "info",
        "verbose" => "debug",
        level if LEVELS.contains(&level) => level,
        _ => {
            return Err(format!("argument(s) must be one of the following: {}", LEVELS.join(", ")));
        }
    };
    Ok(level.to_owned())
}
