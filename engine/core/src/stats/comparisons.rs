//! The counters of diffs and of the scrub.

use super::gauge::Gauge;

/// One shard's counters of diffs and of the scrub.
#[derive(Debug, Default)]
pub struct ComparisonGauges {
    /// Diffs that this shard has begun to send from a backlog.
    pub backlog_diffs: Gauge,
    /// Diffs that this shard has begun to send by comparing entries.
    pub compared_diffs: Gauge,
    /// Diffs that this shard has applied.
    pub applied_diffs: Gauge,
    /// Bytes of led slots for which all replicas have reported a checksum.
    pub scrubbed_bytes: Gauge,
    /// Replicas in this shard that were found to differ from the others.
    pub damaged: Gauge,
    /// Damaged replicas in this shard that a snapshot has replaced.
    pub repaired: Gauge,
}
