//! What the shards of a node share to decide whether it has room for a replica.

use std::sync::atomic::AtomicU64;

use super::gauge::Gauge;

/// One shard's part in the admission of replicas.
#[derive(Debug, Default)]
pub(crate) struct AdmissionGauges {
    /// The bytes that are reserved for incoming replicas. Accessed with sequential consistency: of
    /// two shards that reserve at once, at least one must see the other's reservation.
    pub(crate) reserved_bytes: AtomicU64,
    /// The bytes of inactive replicas.
    pub(crate) inactive_bytes: Gauge,
    /// Until when only returning replicas are admitted, in microseconds; 0 before any request.
    pub(crate) defers_until_micros: Gauge,
    /// Until when returning replicas get no more room than others, in microseconds.
    pub(crate) limits_returns_until_micros: Gauge,
    /// The slots that the ring assigns to this node, and that it has refused.
    pub(crate) refused_slots: Gauge,
    /// Their size when they were refused.
    pub(crate) refused_bytes: Gauge,
}
