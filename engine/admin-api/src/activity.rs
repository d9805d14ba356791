//! The reply to `GET /v1/cluster/activity`.

use serde::{Deserialize, Serialize};

/// The hits, evictions, errors and hot keys of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterActivity {
    /// The counts in the last second.
    pub per_second: ActivityCounts,
    /// The counts since each node started.
    pub total: ActivityCounts,
    /// The most accessed keys, in descending order.
    pub hot_keys: Vec<HotKeyStatus>,
    /// If the client may not read key names: what to do about it.
    pub hot_keys_hidden_because: Option<String>,
    /// The running members that the figures do not include, because they have not reported.
    pub missing: Vec<String>,
    /// The name of each hot key, in the same order, without escapes for printable UTF-8.
    pub hot_key_texts: Vec<String>,
    /// The most accessed slots, in descending order.
    pub hot_slots: Vec<HotSlotStatus>,
    /// The queried node's traffic in the last second.
    pub node_per_second: TrafficCounts,
    /// Its traffic since it started.
    pub node_total: TrafficCounts,
}

/// How much of a node's work involves other nodes and zones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounts {
    /// Its clients' reads of the kinds that a follower can serve.
    pub reads: u64,
    /// Those of them that needed another node.
    pub forwarded_reads: u64,
    /// The bytes that it has sent to nodes in other zones.
    pub cross_zone_sent_bytes: u64,
}

impl TrafficCounts {
    /// Counts with these fields.
    pub fn new(reads: u64, forwarded_reads: u64, cross_zone_sent_bytes: u64) -> Self {
        Self { reads, forwarded_reads, cross_zone_sent_bytes }
    }
}

/// Sums over the nodes that have reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityCounts {
    /// Lookups by read-only commands that found their key.
    pub hits: u64,
    /// Lookups by read-only commands that did not.
    pub misses: u64,
    /// Evicted keys.
    pub evictions: u64,
    /// Commands that got an error reply.
    pub errors: u64,
}

/// A key that is accessed often.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HotKeyStatus {
    /// Its name in printable ASCII, with backslash escapes.
    pub key: String,
    /// Whether `key` is only the start of its name.
    pub truncated: bool,
    /// The number of its database.
    pub database: u8,
    /// The node that executed the accesses.
    pub node: String,
    /// Its estimated recent accesses.
    pub accesses: u64,
    /// Its share of the recent accesses of all keys, from 0 to 1.
    pub share: f64,
}

/// A slot that is accessed often.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HotSlotStatus {
    /// Its number.
    pub slot: u16,
    /// The node that executed the accesses.
    pub node: String,
    /// The estimated accesses of its keys, over five seconds.
    pub accesses_per_second: u64,
    /// Its share of the accesses of all slots, from 0 to 1.
    pub share: f64,
}

impl HotSlotStatus {
    /// A slot of a cluster that has `total` accesses per second.
    pub fn new(slot: u16, node: &str, accesses_per_second: u64, total: u64) -> Self {
        let share = accesses_per_second as f64 / total.max(1) as f64;
        Self { slot, node: node.to_owned(), accesses_per_second, share }
    }
}
