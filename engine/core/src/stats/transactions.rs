//! The counters of transactions across slots.

use super::gauge::Gauge;

/// One shard's counters of transactions across slots: outcomes, retries and locks.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct TransactionGauges {
    /// Transactions that this shard has coordinated, and that have committed.
    pub committed: Gauge,
    /// Transactions that have changed nothing, because of a watched key, a limit or a refusal.
    pub aborted: Gauge,
    /// Transactions whose outcome this shard, their coordinator, has not learned.
    pub unknown: Gauge,
    /// Attempts that were repeated because another transaction had locked a key.
    pub conflict_retries: Gauge,
    /// Attempts that were repeated because a lock was lost.
    pub lost_lock_retries: Gauge,
    /// Commands and transactions that have waited for a lock in this shard's slots.
    pub lock_waits: Gauge,
    /// Slots of this shard in which a transaction holds locks now.
    pub locked_slots: Gauge,
}
