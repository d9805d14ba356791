//! The limits that clients have reached, for the metrics, the log and the status.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LOG_INTERVAL;

use super::counters::SharedCounters;
use super::gauge::Gauge;
use crate::interface::shared::Latest;

/// A limit that a client can reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientLimit {
    /// `maxclients`, or the limit on open files.
    Connections,
    /// `timeout`.
    IdleTime,
    /// `client-output-buffer-limit`.
    OutputBuffer,
    /// The memory budget of all clients.
    BufferBudget,
    /// The part of that budget for MULTI and WATCH.
    Transactions,
    /// A shard's channels and patterns.
    Subscriptions,
    /// A shard's BCAST prefixes.
    TrackingPrefixes,
    /// A shard's tracked keys.
    TrackedKeys,
}

impl ClientLimit {
    /// Each limit, with its label in the metrics.
    pub const LABELS: &[(Self, &str)] = &[
        (Self::Connections, "connections"),
        (Self::IdleTime, "idle_time"),
        (Self::OutputBuffer, "output_buffer"),
        (Self::BufferBudget, "buffer_budget"),
        (Self::Transactions, "transactions"),
        (Self::Subscriptions, "subscriptions"),
        (Self::TrackingPrefixes, "tracking_prefixes"),
        (Self::TrackedKeys, "tracked_keys"),
    ];

    /// What has happened to the client, and what to do; `None` if that needs no warning.
    fn consequence(self) -> Option<&'static str> {
        Some(match self {
            // The first is routine, and the second is logged for each client.
            Self::IdleTime | Self::BufferBudget => return None,
            Self::Connections => {
                "was refused, because the node has too many clients: raise maxclients or set a \
                 timeout for idle clients, with CONFIG SET or, for a cluster, `piccolo config set`"
            }
            Self::OutputBuffer => {
                "was disconnected for unread output: let it read faster, or raise \
                 client-output-buffer-limit"
            }
            Self::Transactions => {
                "got OOM in MULTI or WATCH, because clients use too much memory: see CLIENT LIST"
            }
            Self::Subscriptions => {
                "has too many subscriptions, and was refused more: let it unsubscribe, or use \
                 CLIENT KILL"
            }
            Self::TrackingPrefixes => {
                "tracks too many prefixes, and was refused more: let it use fewer, shorter ones"
            }
            Self::TrackedKeys => {
                "has read keys beyond tracking-table-max-keys, so the oldest were invalidated: \
                 raise that setting, or track fewer keys"
            }
        })
    }
}

/// One per shard. What concerns the whole node is in the first shard's.
#[derive(Debug, Default)]
pub struct ClientLimitGauges {
    /// The current value of `maxclients`.
    pub clients_max: Gauge,
    /// How many clients the limit on open files allows.
    pub clients_possible: OnceLock<u32>,
    counts: [Gauge; ClientLimit::LABELS.len()],
    /// Each stays for [`LOG_INTERVAL`], and suppresses others about its limit.
    warnings: Latest<BTreeMap<ClientLimit, Warning>>,
}

#[derive(Debug)]
struct Warning {
    text: String,
    logged_at: Option<Moment>,
}

impl ClientLimitGauges {
    /// How often clients have reached a limit.
    pub fn count(&self, limit: ClientLimit) -> u64 {
        self.counts[limit as usize].get()
    }

    /// Records that the client which `describe` names has reached a limit.
    #[cold]
    pub fn record(&self, limit: ClientLimit, describe: impl FnOnce() -> String) {
        self.counts[limit as usize].add(1);
        if let Some(consequence) = limit.consequence() {
            self.warnings.lock().entry(limit).or_insert_with(|| Warning {
                text: format!("client {} {consequence}", describe()),
                logged_at: None,
            });
        }
    }

    /// One warning for each limit that was reached within about a minute.
    pub fn recent_warnings(shards: &[SharedCounters]) -> Vec<String> {
        let mut by_limit = BTreeMap::new();
        for shard in shards {
            let warnings = shard.client_limits.warnings.lock();
            by_limit.extend(warnings.iter().map(|(limit, it)| (*limit, it.text.clone())));
        }
        by_limit.into_values().collect()
    }

    /// Drops old warnings, and returns those to log.
    pub(crate) fn take_new_warnings(&self, now: Moment) -> Vec<String> {
        let mut new = Vec::new();
        self.warnings.lock().retain(|_, Warning { text, logged_at }| {
            new.extend(logged_at.is_none().then(|| text.clone()));
            now.since(*logged_at.get_or_insert(now)) < LOG_INTERVAL
        });
        new
    }
}
