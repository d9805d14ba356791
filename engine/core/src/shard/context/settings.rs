//! Settings that an operator gives at startup or changes at run time.

pub(crate) mod compared;
pub(crate) mod storable;
pub(crate) mod text;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use piccolo_resp::parse::Limits;
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;
use piccolo_wal::DiskSettings;

use crate::shard::protocol::announcement::Endpoints;

/// The name by which Sentinel clients ask for the master, as in Redis' example configuration.
pub const DEFAULT_SENTINEL_NAME: &str = "mymaster";

/// All settings except those for [memory](super::memory) and the [slow log](super::slowlog).
#[derive(Debug)]
pub(crate) struct Settings {
    /// Size limits for commands.
    pub(crate) limits: Limits,
    /// The password that clients must give, if any.
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) listeners: ListenerSettings,
    /// When a write is acknowledged: once a majority holds it, or once the leader does.
    pub(crate) acks: Acks,
    /// Which commands with keys in several slots run as one transaction.
    pub(crate) atomicity: Atomicity,
    pub(crate) pipeline_order: PipelineOrder,
    /// The data directory and fsync policy; `None` if the node keeps its keys only in memory.
    pub(crate) disk: Option<DiskSettings>,
    /// Which keyspace notifications are published (`notify-keyspace-events`).
    pub(crate) event_classes: EventClasses,
    /// The names by which Sentinel clients ask for the master.
    pub(crate) sentinel_names: BTreeSet<String>,
    pub(crate) endpoints: Endpoints,
    /// `tracking-table-max-keys`, for each shard; 0 for no limit.
    pub(crate) tracking_keys_max: usize,
    /// The time limit of scripts.
    pub(crate) script_time_max: Duration,
    /// `busy-reply-threshold`, once it has been set.
    pub(crate) busy_reply_threshold: Option<Duration>,
}

/// A run-time change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Setting {
    /// The node's memory limit for entries, in bytes; 0 for no limit.
    MemoryMax(usize),
    /// The eviction policy.
    Policy(Policy),
    /// The password that clients must give, if any.
    Password(Option<Vec<u8>>),
    /// `acllog-max-len`.
    AclLogEntriesMax(usize),
    /// Whether `acl-pubsub-default` is `allchannels`.
    AllChannelsByDefault(bool),
    /// The slow log's threshold for a turn, in microseconds; negative disables the slow log.
    SlowlogSlowerThan(i64),
    /// The maximum length of each shard's slow log.
    SlowlogEntriesMax(usize),
    /// `notify-keyspace-events`, which applies to the whole cluster.
    EventClasses(EventClasses),
    /// The most keys that each shard tracks for its clients.
    TrackingKeysMax(usize),
    /// How long a script runs before other clients get BUSY; zero for never.
    BusyReplyThreshold(Duration),
    /// Which commands of this node's clients run as transactions across slots.
    Atomicity(Atomicity),
    /// The order of pipelines, for new connections.
    PipelineOrder(PipelineOrder),
}

/// Settings of the client listeners, which CONFIG reports and checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListenerSettings {
    /// The maximum number of client connections.
    pub clients_max: u32,
    /// Whether the listeners are reachable from other machines.
    pub open: bool,
}

impl Default for ListenerSettings {
    fn default() -> Self {
        Self { clients_max: 10_000, open: false }
    }
}

/// When a write is acknowledged to its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Acks {
    /// Once a majority of the replicas holds it, so that no single crash loses it.
    #[default]
    Majority,
    /// As soon as the leader has applied it. A crash in the next few milliseconds may lose it.
    Leader,
}

impl FromStr for Acks {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "majority" => Ok(Self::Majority),
            "leader" => Ok(Self::Leader),
            _ => Err("write majority or leader, such as majority"),
        }
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Majority => "majority",
            Self::Leader => "leader",
        })
    }
}

/// Which commands of a pipeline take effect in order although they are in different slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum PipelineOrder {
    /// No commands on single slots, as in Redis Cluster.
    Slot,
    /// Those that may take a lock, release one, or publish a result.
    #[default]
    AcquireRelease,
    /// All commands.
    Strict,
}

impl FromStr for PipelineOrder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "slot" => Ok(Self::Slot),
            "acquire-release" => Ok(Self::AcquireRelease),
            "strict" => Ok(Self::Strict),
            _ => Err("write acquire-release, strict or slot, such as strict"),
        }
    }
}

impl fmt::Display for PipelineOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Slot => "slot",
            Self::AcquireRelease => "acquire-release",
            Self::Strict => "strict",
        })
    }
}

/// Which commands with keys in several slots run as one transaction. WATCH, scripts, and commands
/// such as RENAME always do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Atomicity {
    /// Also MGET, MSET, DEL, EXISTS and the set operations.
    All,
    /// Also any MULTI.
    #[default]
    Multi,
    /// No others: a MULTI without WATCH runs slot by slot, like a pipeline.
    Watch,
}

impl FromStr for Atomicity {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "all" => Ok(Self::All),
            "multi" => Ok(Self::Multi),
            "watch" => Ok(Self::Watch),
            _ => Err("write all, multi or watch, such as multi"),
        }
    }
}

impl fmt::Display for Atomicity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "all",
            Self::Multi => "multi",
            Self::Watch => "watch",
        })
    }
}
