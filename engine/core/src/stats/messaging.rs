//! The gauges of blocking commands, Pub/Sub and client tracking.

use super::gauge::Gauge;

/// The gauges of blocked clients, Pub/Sub and client tracking.
/// One per shard. A name to which clients of several shards subscribe counts in each.
#[derive(Debug, Default)]
pub struct MessagingGauges {
    /// Clients that wait in a blocking command.
    pub blocked_clients: Gauge,
    /// Blocking commands in progress, also of clients that have gone, plus pops that are still to
    /// be undone.
    pub unfinished_pops: Gauge,
    /// Message markers that this shard will delete. The next leader of a slot would take one that
    /// is left for a loss.
    pub(crate) unfinished_markers: Gauge,
    /// Keys that this shard leads and for which clients wait.
    pub(crate) awaited_keys: Gauge,
    /// Those of `awaited_keys` for which a client waits in XREADGROUP.
    pub(crate) keys_awaited_by_groups: Gauge,
    /// SUBSCRIBE commands that wait for the directory. The publishers of all shards read it.
    pub(crate) unconfirmed_subscribes: Gauge,
    /// Clients with at least one subscription.
    pub subscribers: Gauge,
    /// Channels with subscribers.
    pub channels: Gauge,
    /// Patterns with subscribers.
    pub patterns: Gauge,
    /// Shard channels with subscribers.
    pub shard_channels: Gauge,
    /// Clients with tracking on.
    pub tracking_clients: Gauge,
    /// Keys that clients may have cached.
    pub tracked_keys: Gauge,
    /// Pairs of a tracked key and a client that has read it.
    pub tracked_items: Gauge,
    /// Prefixes of the clients that track with BCAST.
    pub tracked_prefixes: Gauge,
    /// Messages published so far, keyspace notifications included.
    pub published_messages: Gauge,
    /// Clients closed so far because they may have missed a message.
    pub closed_after_missed_message: Gauge,
}
