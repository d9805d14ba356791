//! Requests to a shard itself, not to a slot. One command sends them to every shard of the node.

use std::sync::Arc;
use std::time::Duration;

use piccolo_command::script::cache::ScriptSha;
use piccolo_schema::time::Moment;
use piccolo_schema::watch::Poll;

use super::client_filter::ClientFilter;
use super::slot_stats::SlotStatsQuery;
use super::work::DEADLINE;
use crate::shard::context::settings::Setting;
use crate::shard::protocol::announcement::Announcements;
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;
use crate::stats::durations::HISTOGRAM_BUCKET_COUNT;

/// Names a task within its shard: its connection, and the sequence number of its reply.
pub(crate) type TaskId = (ConnectionId, u64);

/// The times of a CLIENT PAUSE, by this node's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PauseTimes {
    /// The end of its timeout.
    pub(crate) until: Moment,
    /// It also lasts while its reply waits for earlier commands, which is at most until then.
    pub(crate) held_until: Moment,
}

impl PauseTimes {
    /// The longest wait of CLIENT PAUSE for earlier commands, and time for its end to reach all
    /// shards.
    const HOLD_MAX: Duration = DEADLINE.saturating_add(Duration::from_secs(5));

    pub(crate) fn new(now: Moment, timeout: Duration) -> Self {
        Self { until: now + timeout, held_until: now + Self::HOLD_MAX }
    }
}

/// A request to a shard itself, not to one of its slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ShardRequest {
    /// Return the CLIENT LIST lines of the matching connections.
    ListClients(ClientFilter),
    /// Close the matching connections and return their number.
    KillClients(ClientFilter),
    /// Pause all commands of clients, or only writes.
    PauseClients {
        times: PauseTimes,
        /// Whether reads are paused too.
        all: bool,
    },
    /// The pause with this `held_until` has its reply, and lasts until this later time.
    RestartPause(PauseTimes),
    /// End the pause.
    UnpauseClients,
    /// Replace the copy of the nodes' announcements.
    SetAnnouncements(Arc<Announcements>),
    /// Change settings.
    ChangeSettings(Vec<Setting>),
    /// Measure the node's memory and evict if it is short: the sender cannot free enough alone.
    Evict,
    /// Return freed memory to the kernel.
    PurgeMemory,
    /// MONITOR has a new listener, or lines for this shard's listeners.
    UpdateMonitors,
    /// CONFIG RESETSTAT: INFO subtracts this baseline from its counters.
    SetBaseline(ResettableStatsSnapshot),
    /// Return the statistics of the slots that the shard leads.
    SlotStats(SlotStatsQuery),
    /// Return at most this many of the latest slow log entries.
    Slowlog(usize),
    /// Return the number of slow log entries.
    SlowlogLength,
    /// Clear the slow log.
    SlowlogReset,
    /// Cache a script under its SHA-1 name.
    CacheScript(ScriptSha, Arc<[u8]>),
    /// Clear the script cache.
    ClearScripts,
    /// Drop the standing requests that arrived on this link of this shard, which has closed.
    DropStandingRequests(u16, ConnectionId),
    /// Return the shard's events for a watcher, as a frame.
    Poll(Poll),
    /// Wake a task of the shard `asker` once there is a step after this shard's cursor.
    AwaitSteps { cursors: Vec<u64>, asker: u16, task: TaskId },
    /// Wake a task, unless it has ended.
    Wake(TaskId),
}

/// The values of INFO's counters at the last CONFIG RESETSTAT. The counters themselves are never
/// reset, because they have other readers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ResettableStatsSnapshot {
    /// In the order of INFO's fields; empty means all zero.
    pub(crate) info_counter_values: Vec<u64>,
    /// By command number and [`CallResult`]; empty means all zero.
    pub(crate) call_counts_by_command: Vec<[u64; CallResult::ALL.len()]>,
    /// By command number; empty means all zero.
    pub(crate) rejected_calls_by_command: Vec<u64>,
    /// The latency histograms by command number; empty means all zero.
    pub(crate) latency_counts_by_command: Vec<[u64; HISTOGRAM_BUCKET_COUNT]>,
}
