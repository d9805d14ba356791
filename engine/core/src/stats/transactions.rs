//! The counters of transactions across slots.

use super::gauge::Gauge;
use crate::simulation::Path;

/// One shard's counters of transactions across slots: outcomes, retries and locks.
#[derive(Debug, Default)]
pub struct TransactionGauges {
    /// Transactions that this shard has coordinated, and that have committed.
    pub committed: Gauge,
    /// Transactions that have changed nothing, because of a watched key, a limit or a refusal.
    pub aborted: Gauge,
    /// Transactions whose outcome this shard, their coordinator, has not learned.
    pub unknown: Gauge,
    /// Transactions that this shard has answered, and whose parallel commit it still finishes.
    pub unfinished: Gauge,
    /// Slots for which this shard runs a group commit now.
    pub hot_slots: Gauge,
    /// Batches of transactions that have waited for a hot slot of this shard.
    pub hot_slot_batches: BatchGauges,
    /// The same, counting only the members that are scripts.
    pub script_batches: BatchGauges,
    /// Transactions that this shard coordinates now, because its node leads all their slots.
    pub forwarded: Gauge,
    /// Transactions with scripts that this shard has submitted to a leader, and waits for now.
    pub(crate) submitted_scripts: Gauge,
    /// Batches of one connection's transactions in several slots.
    pub pipeline_batches: BatchGauges,
    /// Batches of one connection's scripts and transactions in one slot.
    pub sequences: BatchGauges,
    /// Passes over the members of a batch, or over a script that runs alone.
    pub passes: Gauge,
    /// How often a coordinator has sent commands to slots, and waited for their replies.
    pub rounds: Gauge,
    /// Attempts that were repeated because another transaction had locked a key.
    pub conflict_retries: Gauge,
    /// Attempts that were repeated because a lock was lost.
    pub lost_lock_retries: Gauge,
    /// Commands and transactions that have waited for a lock in this shard's slots.
    pub lock_waits: Gauge,
    /// Slots of this shard in which a transaction holds locks now.
    pub locked_slots: Gauge,
}

/// The executed batches of one kind that had at least two members.
#[derive(Debug, Default)]
pub struct BatchGauges {
    /// The number of batches.
    pub batches: Gauge,
    /// The number of transactions and scripts in them.
    pub members: Gauge,
}

impl BatchGauges {
    pub(crate) fn count(&self, path: Path, member_count: usize) {
        if member_count > 1 {
            path.count();
            self.batches.add(1);
            self.members.add(member_count as u64);
        }
    }
}
