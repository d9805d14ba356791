//! A shard's part of the [table of settings](settings_table): its fields, and their changes.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use piccolo_admin_api::settings::{Row, Switch, row};
use piccolo_admin_api::settings_table;
use piccolo_command::script::ScriptMemoryLimit;
use piccolo_command::script::timer::ScriptTime;
use piccolo_resp::parse::Limits;
use piccolo_store::Policy;
use piccolo_store::bloom_defaults::{BloomDefaults, ErrorRate};
use piccolo_store::keyspace::EventClasses;
use piccolo_wal::{DiskSettings, SyncPolicy};

use super::output_limits::OutputLimits;
use super::redis::RedisSettings;
use super::storable::EVENTS;
use super::text::normalize;
use super::{
    Acks, Atomicity, DEFAULT_SENTINEL_NAME, LeaderPlacement, ListenerSettings, PipelineOrder,
    ProtectedMode,
};
use crate::shard::protocol::announcement::Endpoints;

macro_rules! shard_settings {
    ($($(#[doc = $help:literal])+ $name:literal: $row:expr
        $(, given $given:ident: $Given:ty $(= $parser:expr)?)?
        $(, shard $Variant:ident($Type:ty) $(in $field:ident)?)?;
    )*) => {
        /// All settings except those for memory, users and the slow log.
        #[derive(Clone, Debug)]
        pub(crate) struct Settings {
            $($($(pub(crate) $field: $Type,)?)?)*
            /// Size limits for commands.
            pub(crate) limits: Limits,
            /// The password that clients must give, if any.
            pub(crate) password: Option<Vec<u8>>,
            pub(crate) listeners: ListenerSettings,
            /// When a write is acknowledged: once a majority holds it, or once the leader does.
            pub(crate) acks: Acks,
            /// The data directory and fsync policy; `None` if the keys are only in memory.
            pub(crate) disk: Option<DiskSettings>,
            /// `appendonly`: changes reach the kernel before their replies are sent.
            pub(crate) is_append_only: bool,
            /// `appendfsync`, which is the fsync policy while `appendonly` is on.
            append_fsync: SyncPolicy,
            /// Set if the node was started as `redis-server`.
            pub(crate) redis: Option<RedisSettings>,
            /// Which keyspace notifications are published (`notify-keyspace-events`).
            pub(crate) event_classes: EventClasses,
            /// The names by which Sentinel clients ask for the master.
            pub(crate) sentinel_names: BTreeSet<String>,
            pub(crate) endpoints: Endpoints,
            /// The time limit of scripts.
            pub(crate) script_time_max: Duration,
            /// `busy-reply-threshold`, once it has been set.
            pub(crate) busy_reply_threshold: Option<Duration>,
            /// No other node can join this one.
            pub(crate) is_standalone: bool,
            pub(crate) bloom_defaults: BloomDefaults,
        }

        impl Settings {
            const NAMES_WITH_FIELD: &[(&str, &str)] = &[$($($(($name, stringify!($field)),)?)?)*];

            pub(crate) fn new(limits: Limits, password: Option<Vec<u8>>, acks: Acks) -> Self {
                Self {
                    $($($($field: default_of($name),)?)?)*
                    limits,
                    password,
                    listeners: ListenerSettings::default(),
                    acks,
                    disk: None,
                    is_append_only: false,
                    append_fsync: SyncPolicy::default(),
                    redis: None,
                    event_classes: EventClasses::default(),
                    sentinel_names: [DEFAULT_SENTINEL_NAME.to_owned()].into(),
                    endpoints: Endpoints::default(),
                    script_time_max: ScriptTime::default().max,
                    busy_reply_threshold: None,
                    is_standalone: false,
                    bloom_defaults: BloomDefaults::STANDARD,
                }
            }

            /// The values of the fields that the table declares.
            pub(super) fn fields(&self) -> impl Iterator<Item = Setting> {
                [$($($(Setting::$Variant(self.$field.clone()),)?)?)*].into_iter()
            }

            /// Changes the field that the table declares for `setting`.
            pub(crate) fn assign(&mut self, setting: &Setting) {
                match setting {
                    $($($(Setting::$Variant(value) => self.$field.clone_from(value),)?)?)*
                    Setting::AppendOnly(is_on) => self.set_append(*is_on, self.append_fsync),
                    Setting::AppendFsync(policy) => self.set_append(self.is_append_only, *policy),
                    _ => debug_assert!(false, "the row of {setting:?} declares no field"),
                }
            }
        }

        /// A run-time change of one setting.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub(crate) enum Setting {
            $($($Variant($Type),)?)*
            /// `proto-max-bulk-len`, which only a node without peers may change.
            ValueBytesMax(usize),
            /// The password that clients must give, if any. It need not be text.
            Password(Option<Vec<u8>>),
            /// `notify-keyspace-events`, which applies to the whole cluster.
            EventClasses(EventClasses),
            AppendOnly(bool),
            AppendFsync(SyncPolicy),
        }

        impl Setting {
            /// Parses a value as CONFIG SET does; `None` if no shard can change that setting.
            pub(super) fn parse(row: &Row, value: &[u8]) -> Option<Result<Self, String>> {
                Some(match row.name {
                    $($($name => parse(row, value).map(Self::$Variant),)?)*
                    "requirepass" => Ok(Self::Password((!value.is_empty()).then(|| value.into()))),
                    EVENTS => EventClasses::parse(value).map(Self::EventClasses).ok_or_else(|| {
                        "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned()
                    }),
                    _ => return None,
                })
            }

            /// The name of the row, and the value; `None` for a password, or without a row.
            pub(crate) fn entry(&self) -> Option<(&'static str, &dyn Display)> {
                match self {
                    $($(Self::$Variant(value) => Some(($name, value)),)?)*
                    Self::ValueBytesMax(bytes) => Some(("value-bytes-max", bytes)),
                    Self::EventClasses(classes) => Some((EVENTS, classes)),
                    Self::Password(_) | Self::AppendOnly(_) | Self::AppendFsync(_) => None,
                }
            }
        }
    };
}

settings_table!(shard_settings);

impl Setting {
    /// What a valid directive of `piccolo redis-server` sets beyond the table of settings.
    pub(crate) fn of_directive(name: &[u8], value: &[u8]) -> Option<Self> {
        match name {
            b"appendonly" => Some(Self::AppendOnly(value.eq_ignore_ascii_case(b"yes"))),
            b"appendfsync" => str::from_utf8(value).ok()?.parse().ok().map(Self::AppendFsync),
            b"maxmemory-policy" => {
                let is_named =
                    |policy: &Policy| value.eq_ignore_ascii_case(policy.name().as_bytes());
                Policy::LRM.into_iter().find(is_named).map(Self::Policy)
            }
            _ => None,
        }
    }
}

impl Settings {
    fn set_append(&mut self, is_on: bool, policy: SyncPolicy) {
        (self.is_append_only, self.append_fsync) = (is_on, policy);
        if let Some(disk) = &mut self.disk
            && self.redis.as_ref().is_some_and(RedisSettings::follows_appendfsync)
        {
            disk.sync = if is_on { policy } else { SyncPolicy::default() };
        }
    }

    /// `busy-reply-threshold`, unless it is zero, or scripts are aborted earlier.
    pub(crate) fn effective_busy_threshold(&self) -> Option<Duration> {
        self.busy_reply_threshold.filter(|it| !it.is_zero() && *it < self.script_time_max)
    }

    /// Whether the setting is on at this node. Other members may differ, or lack the feature.
    #[inline]
    pub(crate) fn has_local_reads(&self) -> bool {
        self.local_reads.is_on()
    }
}

/// The values of a node's flags for the fields that the table of settings declares in a shard.
#[derive(Clone, Debug, Default)]
pub struct StartupSettings(pub(crate) Vec<Setting>);

impl StartupSettings {
    /// Adds values that override the present ones.
    pub fn extend(&mut self, later: &Self) {
        self.0.extend_from_slice(&later.0);
    }

    /// Adds a value in the form of CONFIG SET, if `row` declares such a field or has no flag.
    ///
    /// # Errors
    ///
    /// Why the value is invalid.
    pub fn add(&mut self, row: &Row, value: &str) -> Result<(), String> {
        let has_field = Settings::NAMES_WITH_FIELD.iter().any(|(name, _)| *name == row.name);
        if has_field || row.heading.is_empty() {
            self.0.extend(Setting::parse(row, value.as_bytes()).transpose()?);
        }
        Ok(())
    }
}

fn parse<T: FromStr<Err: Display>>(row: &Row, value: &[u8]) -> Result<T, String> {
    normalize(row.syntax, value)?.parse().map_err(|why: T::Err| why.to_string())
}

fn default_of<T: FromStr<Err: Display>>(name: &str) -> T {
    let value = row(name).and_then(|row| parse(row, row.default?.as_bytes()).ok());
    value.expect("a row with a field has a valid default")
}
