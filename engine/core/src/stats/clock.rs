//! What the threads of a node tell each other about the time.

use super::gauge::Gauge;

/// The gauges of [cluster time](crate::cluster_time).
#[derive(Debug, Default)]
pub struct ClockGauges {
    /// The time of the last block that the WAL replay has read.
    pub wal_unix_millis: Gauge,
    /// 1 while the node's time has yet to be compared with a peer's.
    pub(crate) is_unchecked: Gauge,
    /// 1 while the node still hopes for a peer's time. An only voter does not campaign meanwhile.
    pub(crate) awaits_peer_time: Gauge,
}
