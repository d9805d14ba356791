//! The checkpoints of learners, which wait for their turn at the disk.
//!
//! No commit depends on a learner, and it is promoted only once its checkpoint is durable. So its
//! snapshot may stay in memory for as long as the disk needs, which makes its leader wait too.

use std::collections::VecDeque;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::incremental::IncrementalCheckpoint;
use super::{BLOCK_BYTES_TARGET, UNSYNCED_AGE_MAX, WalBuffer};

/// Learners use the shard's share of unsynced bytes divided by this, normally 8 MiB for the node.
/// Votes and changes wait behind these bytes: 0.14 s on a disk that writes 60 MB/s.
const UNSYNCED_SHARE_DIVISOR: usize = 16;

/// With a lower limit, the latency of fsyncs would set the pace.
const UNSYNCED_BYTES_LIMIT_MIN: usize = 1 << 20;

/// A slot up to this size costs the disk no more than its configs do, and never waits.
const UNPACED_SLOT_BYTES_MAX: usize = 512;

/// The learners' checkpoints that are not durable yet.
#[derive(Debug, Default)]
pub(super) struct LearnerCheckpoints {
    /// The unlogged slots whose incremental checkpoints are paced.
    pub(super) queued: SlotSet,
    /// The block sequence number and size of each written part, oldest first.
    unsynced: VecDeque<(u64, usize)>,
    unsynced_bytes: usize,
    /// When a block of the shard last became durable.
    progressed_at: Moment,
}

impl LearnerCheckpoints {
    pub(super) fn on_synced(&mut self, block_seq: u64, now: Moment) {
        self.progressed_at = now;
        while let Some((_, bytes)) = self.unsynced.pop_front_if(|it| it.0 <= block_seq) {
            self.unsynced_bytes -= bytes;
        }
    }
}

impl WalBuffer {
    /// Call before a snapshot of this size replaces a learner's entries. Returns true if the slot
    /// has become unlogged until the disk has time for it, and false if it is to be logged now.
    pub fn queue_learner_snapshot(&mut self, slot: Slot, slot_bytes: usize) -> bool {
        if slot_bytes <= UNPACED_SLOT_BYTES_MAX {
            return false;
        }
        let is_small = slot_bytes <= BLOCK_BYTES_TARGET && !self.is_large_slot(slot_bytes);
        if is_small && !self.has_unlogged_slots() && self.has_capacity_for_learners() {
            self.track_learner_bytes(slot_bytes);
            return false;
        }
        self.incremental_checkpoints.insert(slot, IncrementalCheckpoint::planned(self.now.moment));
        self.unlogged_slots.insert(slot);
        self.learners.queued.insert(slot);
        true
    }

    /// Whether the slot is unlogged only because its checkpoint as a learner is not written yet.
    pub fn is_queued_learner(&self, slot: Slot) -> bool {
        self.learners.queued.contains(slot)
    }

    /// As [`Self::has_unlogged_slots`], without the queued learners.
    pub fn has_unlogged_voters(&self) -> bool {
        self.unlogged_slots.len() > self.learners.queued.len()
    }

    pub(super) fn has_capacity_for_learners(&self) -> bool {
        let share = self.unsynced.share_bytes() / UNSYNCED_SHARE_DIVISOR;
        self.learners.unsynced_bytes < share.max(UNSYNCED_BYTES_LIMIT_MIN)
            && self.has_spare_capacity()
            && self.is_disk_keeping_up()
    }

    /// Counts bytes in the open block, and requests the fsync for which the next ones wait.
    pub(super) fn track_learner_bytes(&mut self, bytes: usize) {
        let block_seq = self.force_sync();
        self.learners.unsynced.push_back((block_seq, bytes));
        self.learners.unsynced_bytes += bytes;
    }

    /// Whether learners wait for a disk that has made no progress for seconds.
    pub(super) fn are_learners_stalled(&self) -> bool {
        let LearnerCheckpoints { queued, unsynced, progressed_at, .. } = &self.learners;
        let waited = self.oldest_unsynced_age().min(self.now.moment.since(*progressed_at));
        (!queued.is_empty() || !unsynced.is_empty()) && waited >= UNSYNCED_AGE_MAX
    }
}
