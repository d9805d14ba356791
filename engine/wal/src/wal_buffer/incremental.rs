//! Incremental checkpoints: a large slot replaces its state in the WAL over many turns, at the pace
//! of the disk. Written in one turn, the checkpoint would stall the shard, double the slot's
//! memory, and leave no buffer space for the changes that follow.
//!
//! The slot stays unlogged until the checkpoint completes, so a crash in between restores its older
//! state. A change item would apply to that older state and invalidate the checkpoint. So a change
//! behind the cursor is written as an extra chunk, and a change ahead of the cursor is picked up by
//! the scan.

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_store::records;

use super::checkpoints::CHUNK_BYTES_TARGET;
use super::{UNSYNCED_AGE_MAX, WalBuffer};
use crate::item::WalItem;
use crate::position::{SlotSource, SlotState};

/// A slot is large if its size exceeds the shard's share of unsynced bytes divided by this.
const LARGE_SLOT_DIVISOR: usize = 4;
/// A checkpoint advances by one byte for this many bytes of changes, however busy the disk is.
/// Otherwise changes behind the cursor could saturate a slow disk, and the checkpoint would neither
/// complete nor fail.
const CHANGE_BYTES_PER_CHECKPOINT_BYTE: usize = 4;

/// An incremental checkpoint that replaces a slot's state, planned or in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IncrementalCheckpoint {
    /// When the slot became unlogged. Unused if the disk is behind.
    unlogged_since: Moment,
    /// When the backoff pause before the checkpoint ends.
    resumes_at: Moment,
    /// True if the disk fell behind the slot's changes; false if a snapshot arrived.
    is_due_to_disk_lag: bool,
    /// Clients or another node are waiting for the checkpoint.
    is_urgent: bool,
    /// How far the checkpoint has been written; `None` while it is only planned.
    progress: Option<CheckpointProgress>,
}

/// How far the incremental checkpoint of a slot has come.
#[derive(Clone, Copy, Debug)]
struct CheckpointProgress {
    /// Where in the slot's keys, in hash order, the next chunk starts.
    cursor: Cursor,
    /// The number of rewrites that had started before this checkpoint.
    rewrites_at_start: u64,
    /// Bytes that the checkpoint still has to write to keep pace with the changes.
    pending_checkpoint_bytes: usize,
}

impl IncrementalCheckpoint {
    /// The checkpoint of a snapshot that has just arrived.
    pub(super) fn planned(now: Moment) -> Self {
        Self { unlogged_since: now, ..Self::default() }
    }

    /// When the next chunk may be written: at once if urgent or started, or else after the pause.
    pub(super) fn next_chunk_at(&self) -> Moment {
        if self.is_urgent || self.progress.is_some() { Moment(0) } else { self.resumes_at }
    }

    /// Whether the next chunk must be written even if the disk is busy.
    pub(super) fn must_write_chunk(&self) -> bool {
        self.progress
            .is_some_and(|progress| progress.pending_checkpoint_bytes >= CHUNK_BYTES_TARGET)
    }

    /// Where the next chunk starts; `None` if the checkpoint has not begun.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.progress.map(|progress| progress.cursor)
    }

    /// Whether the slot has a non-durable change that is older than the sync policy allows. Always
    /// true if the disk fell behind the slot.
    fn is_overdue(&self, now: Moment) -> bool {
        self.is_due_to_disk_lag || now.since(self.unlogged_since) >= UNSYNCED_AGE_MAX
    }
}

impl WalBuffer {
    /// Whether a slot of this size is too large to checkpoint in one turn.
    pub(super) fn is_large_slot(&self, slot_bytes: usize) -> bool {
        slot_bytes > self.unsynced.share_bytes() / LARGE_SLOT_DIVISOR
    }

    /// Call before a snapshot of this size replaces a slot's entries. A large slot becomes
    /// unlogged, and is checkpointed over the next turns. Does nothing for a small slot.
    pub fn expect_snapshot(&mut self, slot: Slot, slot_bytes: usize) {
        if self.is_large_slot(slot_bytes) {
            let planned = IncrementalCheckpoint {
                is_due_to_disk_lag: self.is_unlogged(slot),
                ..IncrementalCheckpoint::planned(self.now.moment)
            };
            self.incremental_checkpoints.entry(slot).or_insert(planned);
            self.mark_unlogged(slot);
        }
    }

    /// Discards the checkpoint progress of an unlogged slot whose entries were replaced.
    pub fn restart_checkpoint(&mut self, slot: Slot) {
        if let Some(checkpoint) = self.incremental_checkpoints.get_mut(&slot) {
            checkpoint.progress = None;
        }
    }

    /// Call when the disk has fallen behind an unlogged slot. If the slot is large, its checkpoint
    /// restarts after a pause.
    pub(super) fn postpone_checkpoint(&mut self, slot: Slot, slot_bytes: usize) {
        match self.incremental_checkpoints.get(&slot) {
            None if !self.is_large_slot(slot_bytes) => return,
            Some(IncrementalCheckpoint { progress: None, is_due_to_disk_lag: true, .. }) => return,
            Some(IncrementalCheckpoint { progress: Some(_), .. }) => {
                self.checkpoint_backoff.on_checkpoint_ended(self.now.moment);
            }
            _ => {}
        }
        let resumes_at = self.checkpoint_backoff.next_start_time(self.now.moment);
        let postponed = IncrementalCheckpoint {
            resumes_at,
            is_due_to_disk_lag: true,
            ..IncrementalCheckpoint::default()
        };
        self.incremental_checkpoints.insert(slot, postponed);
    }

    /// Gives the slot's checkpoint priority and skips its pause, because a caller waits for it.
    /// Does nothing if the slot has no incremental checkpoint.
    pub fn prioritize_checkpoint(&mut self, slot: Slot) {
        if let Some(checkpoint) = self.incremental_checkpoints.get_mut(&slot) {
            checkpoint.is_urgent = true;
            self.mark_unlogged(slot);
        }
    }

    /// Whether an incremental checkpoint of the slot is planned or in progress.
    pub fn has_incremental_checkpoint(&self, slot: Slot) -> bool {
        self.incremental_checkpoints.contains_key(&slot)
    }

    /// Whether writes to a slot must wait because its incremental checkpoint is overdue. False
    /// during a disk fault.
    #[inline]
    pub fn awaits_checkpoint(&self, slot: Slot) -> bool {
        self.has_unlogged_slots()
            && self.fault().is_none()
            && self
                .incremental_checkpoints
                .get(&slot)
                .is_some_and(|it| it.is_overdue(self.now.moment))
    }

    /// Whether the disk counts as slow because of an unlogged slot. The checkpoint after a snapshot
    /// may take as long as it needs if nothing waits for it, and that of a learner as long as the
    /// disk makes progress.
    pub fn has_overdue_unlogged_slots(&self) -> bool {
        let counts = |it: &IncrementalCheckpoint| {
            it.is_due_to_disk_lag || it.is_urgent && it.is_overdue(self.now.moment)
        };
        self.has_small_unlogged_slots()
            || self.incremental_checkpoints.values().any(counts)
            || self.are_learners_stalled()
    }

    /// Adds the records of a change that are behind the cursor to the slot's checkpoint, if any. A
    /// malformed record restarts the checkpoint.
    #[cold]
    pub(super) fn add_change_to_checkpoint(&mut self, slot: Slot, records: &[u8]) {
        let Some(Cursor { below, .. }) = self.checkpoint_cursor(slot) else { return };
        let (mut rest, mut behind) = (records, Vec::new());
        while !rest.is_empty() {
            let before = rest;
            let Ok(Some((_, record))) = records::take_next(&mut rest) else {
                return self.restart_checkpoint(slot);
            };
            if record.key().is_none_or(|key| self.hasher.hash(key) < below) {
                behind.extend_from_slice(&before[..before.len() - rest.len()]);
            }
        }
        self.append_to_checkpoint(slot, below, &behind);
    }

    /// Adds records, if there are any, to a checkpoint without moving its cursor. The checkpoint
    /// and any rewrite then owe more bytes, to keep pace.
    pub(super) fn append_to_checkpoint(&mut self, slot: Slot, below: u64, behind: &[u8]) {
        if !behind.is_empty() {
            WalItem::Chunk { cursor: below, records: behind }
                .write(slot, &mut self.open_block.bytes);
            if let Some(progress) =
                self.incremental_checkpoints.get_mut(&slot).and_then(|it| it.progress.as_mut())
            {
                progress.pending_checkpoint_bytes +=
                    behind.len().div_ceil(CHANGE_BYTES_PER_CHECKPOINT_BYTE);
            }
            if let Some(rewrite) = &mut self.rewrite {
                rewrite.on_wal_growth(behind.len());
            }
            self.seal_if_full();
        }
    }

    /// Writes about `bytes_target` bytes of the checkpoints with the highest priority.
    pub(super) fn write_incremental_checkpoint(
        &mut self,
        slots: &impl SlotSource,
        bytes_target: usize,
    ) {
        let mut written = 0;
        while written < bytes_target
            && let Some(slot) = self.next_incremental_checkpoint()
        {
            let Some(state) = slots.state(slot) else { return self.reset_slot(slot) };
            let is_learner = self.is_queued_learner(slot);
            let bytes = self.write_incremental_chunk(&state);
            if is_learner {
                self.track_learner_bytes(bytes);
            }
            written += bytes;
        }
    }

    /// Of the checkpoints that may write a chunk now, the one with the highest priority.
    fn next_incremental_checkpoint(&self) -> Option<Slot> {
        let has_capacity = self.has_spare_capacity();
        let due = self.unpaused_checkpoints().filter(|(_, it)| {
            it.must_write_chunk() || has_capacity && it.next_chunk_at() <= self.now.moment
        });
        let first =
            due.min_by_key(|(_, it)| (!it.is_urgent, it.progress.is_none(), it.unlogged_since));
        first.map(|(slot, _)| *slot)
    }

    /// The incremental checkpoints, except those of learners that wait for an fsync.
    pub(super) fn unpaused_checkpoints(
        &self,
    ) -> impl Iterator<Item = (&Slot, &IncrementalCheckpoint)> {
        let has_capacity = self.has_capacity_for_learners();
        self.incremental_checkpoints.iter().filter(move |(slot, it)| {
            has_capacity || it.must_write_chunk() || !self.is_queued_learner(**slot)
        })
    }

    /// Completes the checkpoints of received snapshots at once, for a node that is stopping. It
    /// does not wait for those of learners, whose leaders send them again.
    pub fn finish_snapshot_checkpoints(&mut self, slots: &impl SlotSource) {
        while let Some((&slot, _)) = self
            .incremental_checkpoints
            .iter()
            .find(|(slot, it)| !it.is_due_to_disk_lag && !self.is_queued_learner(**slot))
        {
            if let Some(state) = slots.state(slot) {
                self.write_incremental_chunk(&state);
            } else {
                self.reset_slot(slot);
            }
        }
    }

    /// Continues the checkpoint of an unlogged slot that a rewrite has reached. Returns the bytes
    /// written. A rewrite must also finish on a full or slow disk, where the slot's changes would
    /// abort every incremental checkpoint, so there the checkpoint is written in one turn.
    pub(super) fn continue_unlogged_slot_checkpoint(&mut self, state: &SlotState<'_>) -> usize {
        let checkpoint = self.incremental_checkpoints.get(&state.slot);
        if self.fault().is_none()
            && checkpoint.is_some_and(|it| it.next_chunk_at() <= self.now.moment)
        {
            self.write_incremental_chunk(state)
        } else {
            self.write_checkpoint(state)
        }
    }

    /// Writes the next chunk; after the last, the slot is logged again. Returns the bytes written.
    fn write_incremental_chunk(&mut self, state: &SlotState<'_>) -> usize {
        let slot = state.slot;
        let progress =
            self.incremental_checkpoints.get(&slot).and_then(|checkpoint| checkpoint.progress);
        let mut progress = progress.unwrap_or_else(|| {
            WalItem::CheckpointBegin { replaces_state: true }
                .write(slot, &mut self.open_block.bytes);
            CheckpointProgress {
                cursor: Cursor::START,
                rewrites_at_start: self.status.rewrites,
                pending_checkpoint_bytes: 0,
            }
        });
        let (next, bytes) = self.write_chunk(state, progress.cursor);
        if let Some(cursor) = next {
            progress.cursor = cursor;
            progress.pending_checkpoint_bytes =
                progress.pending_checkpoint_bytes.saturating_sub(bytes);
            self.incremental_checkpoints.entry(slot).or_default().progress = Some(progress);
            return bytes;
        }
        self.reset_slot(slot);
        // A checkpoint that predates the rewrite has chunks in segments that will be deleted.
        if self.rewrite.is_some() && progress.rewrites_at_start == self.status.rewrites {
            self.rewritten_slots.insert(slot);
        }
        self.track_logged_change(slot, state.position.last, 0);
        bytes
    }
}
