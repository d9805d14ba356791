//! Writes checkpoints to the WAL: of a slot whose contents were replaced, of unlogged slots, and of
//! all slots during a WAL rewrite.

use std::time::Duration;

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::incremental::IncrementalCheckpoint;
use super::{BLOCK_BYTES_TARGET, WalBuffer};
use crate::item::WalItem;
use crate::position::{SlotSource, SlotState};

/// Target size of one checkpoint chunk.
pub(super) const CHUNK_BYTES_TARGET: usize = 64 << 10;
/// Checkpoint bytes written per byte of changes, so that a rewrite finishes under any write load.
const CHECKPOINT_BYTES_PER_CHANGE_BYTE: usize = 2;
/// Checkpoint bytes written per [`IDLE_CHECKPOINT_INTERVAL`] when nothing changes: about 30 MB/s.
const IDLE_CHECKPOINT_BYTES: usize = 128 << 10;
const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_millis(4);

/// A shard's progress in a WAL rewrite.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShardRewriteProgress {
    /// Index of the current slot among the shard's slots.
    slot_index: usize,
    /// That slot and its cursor, if its checkpoint has started.
    current_checkpoint: Option<(Slot, Cursor)>,
    /// Checkpoint bytes that the rewrite still has to write to keep pace.
    pending_checkpoint_bytes: usize,
    /// When the next checkpoint bytes are owed even if nothing changes.
    next_idle_chunk_at: Moment,
}

impl ShardRewriteProgress {
    /// Adds to the checkpoint bytes owed, for `bytes` of WAL growth outside of the rewrite.
    #[inline]
    pub(super) fn on_wal_growth(&mut self, bytes: usize) {
        self.pending_checkpoint_bytes += CHECKPOINT_BYTES_PER_CHANGE_BYTE * bytes;
    }

    /// When the rewrite next has work: now if a whole chunk is owed, or else at the next idle
    /// chunk.
    pub(super) fn deadline(&self, now: Moment) -> Moment {
        if self.pending_checkpoint_bytes >= CHUNK_BYTES_TARGET {
            now
        } else {
            self.next_idle_chunk_at
        }
    }
}

impl WalBuffer {
    /// Writes, in one turn, a checkpoint that replaces the slot's state. Returns the bytes written.
    /// An unlogged slot is logged again, and a running rewrite counts the slot as done.
    #[cold]
    pub fn write_checkpoint(&mut self, state: &SlotState<'_>) -> usize {
        self.reset_slot(state.slot);
        WalItem::CheckpointBegin { replaces_state: true }
            .write(state.slot, &mut self.open_block.bytes);
        let (mut cursor, mut written) = (Some(Cursor::START), 0);
        while let Some(from) = cursor {
            let (next, bytes) = self.write_chunk(state, from);
            (cursor, written) = (next, written + bytes);
        }
        if self.rewrite.is_some() {
            self.rewritten_slots.insert(state.slot);
        }
        self.track_logged_change(state.slot, state.position.last, written);
        written
    }

    /// Logs a change that has no records, by means of a checkpoint of the whole slot. For an
    /// unlogged slot, only discards the progress of its checkpoint.
    #[cold]
    pub fn log_change_as_checkpoint(&mut self, state: &SlotState<'_>) {
        if self.is_unlogged(state.slot) {
            self.restart_checkpoint(state.slot);
        } else {
            self.write_checkpoint(state);
        }
    }

    /// Like [`Self::log_change`], for records with a rename. `state` is the slot after the change.
    ///
    /// If a checkpoint of the slot is in progress, a value may have crossed its cursor. Only this
    /// node knows that cursor, so the leader cannot account for it.
    #[cold]
    pub fn log_change_with_rename(&mut self, state: &SlotState<'_>, records: &[u8]) {
        let SlotState { slot, position, table } = *state;
        let Some(cursor) = self.checkpoint_cursor(slot) else {
            return self.log_change(slot, position.last, records);
        };
        let Some(behind) = table.records_behind_cursor(&self.hasher, records, cursor) else {
            return self.log_change_as_checkpoint(state);
        };
        if self.is_unlogged(slot) {
            return self.append_to_checkpoint(slot, cursor.below, &behind);
        }
        // Replay applies the change if it has the slot from older segments, and otherwise the
        // chunk. Even an empty chunk is needed: it shows that the checkpoint continues.
        WalItem::Change { version: position.last, records }.write(slot, &mut self.open_block.bytes);
        WalItem::Chunk { cursor: cursor.below, records: &behind }
            .write(slot, &mut self.open_block.bytes);
        self.track_logged_change(slot, position.last, records.len() + behind.len());
    }

    /// The cursor of the slot's checkpoint, if one is being written.
    pub fn checkpoint_cursor(&self, slot: Slot) -> Option<Cursor> {
        if self.is_unlogged(slot) {
            return self.incremental_checkpoints.get(&slot)?.cursor();
        }
        self.rewrite?
            .current_checkpoint
            .filter(|(in_progress, _)| *in_progress == slot)
            .map(|(_, cursor)| cursor)
    }

    /// Records that the node no longer holds a slot, and clears its unlogged mark and checkpoint.
    pub fn log_dropped(&mut self, slot: Slot) {
        self.reset_slot(slot);
        self.open_diffs.remove(&slot);
        self.log_inactive(slot);
        WalItem::Dropped.write(slot, &mut self.open_block.bytes);
    }

    /// Clears a slot's unlogged mark and checkpoint progress, when its WAL state is superseded.
    pub(super) fn reset_slot(&mut self, slot: Slot) {
        self.unlogged_slots.remove(slot);
        if self.incremental_checkpoints.remove(&slot).is_some() && !self.is_queued_learner(slot) {
            self.checkpoint_backoff.on_checkpoint_ended(self.now.moment);
        }
        self.learners.queued.remove(slot);
        self.restart_rewrite_checkpoint(slot);
    }

    /// Discards the progress of the rewrite's checkpoint, if it is of this slot.
    pub(super) fn restart_rewrite_checkpoint(&mut self, slot: Slot) {
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.current_checkpoint.take_if(|(in_progress, _)| *in_progress == slot);
        }
    }

    /// Writes the next chunk of a checkpoint, and the end item after the last chunk. Returns the
    /// next cursor and the bytes written.
    pub(super) fn write_chunk(
        &mut self,
        state: &SlotState<'_>,
        from: Cursor,
    ) -> (Option<Cursor>, usize) {
        self.seal_if_full();
        let SlotState { slot, position, table } = *state;
        let (before, records) = (self.open_block.bytes.len(), &mut self.chunk_scratch);
        let next = table.write_chunk(&self.hasher, from, CHUNK_BYTES_TARGET, records);
        if !records.is_empty() {
            WalItem::Chunk { cursor: next.map_or(u64::MAX, |next| next.below), records }
                .write(slot, &mut self.open_block.bytes);
        }
        if next.is_none() {
            WalItem::CheckpointEnd(position).write(slot, &mut self.open_block.bytes);
            self.write_config(slot);
        }
        self.chunk_scratch.clear();
        self.chunk_scratch.shrink_to(2 * CHUNK_BYTES_TARGET);
        let bytes = self.open_block.bytes.len() - before;
        self.open_block.checkpoint_bytes += bytes;
        (next, bytes)
    }

    /// Whether there is an unlogged slot, and the disk has capacity for its checkpoint.
    #[inline]
    pub(super) fn may_checkpoint_unlogged(&self) -> bool {
        !self.unlogged_slots.is_empty()
            && (self.has_spare_capacity()
                || self.may_checkpoint_small_slot()
                || self
                    .incremental_checkpoints
                    .values()
                    .any(IncrementalCheckpoint::must_write_chunk))
            && self.fault().is_none()
            && !self.has_open_diffs()
    }

    /// Small slots also use the followers' slack, so that new writes cannot keep them unlogged.
    fn may_checkpoint_small_slot(&self) -> bool {
        let bytes_limit = self.unsynced.share_bytes() / 2 + self.follower_slack_bytes;
        self.has_small_unlogged_slots()
            && (self.has_spare_capacity() || self.unsynced.bytes() < bytes_limit)
    }

    /// Whether the unsynced bytes are far enough below their limit for a checkpoint.
    pub fn has_spare_capacity(&self) -> bool {
        self.unsynced.has_spare_capacity()
    }

    /// Writes about one block of checkpoints for unlogged slots: small slots whole while the disk
    /// has spare capacity, then chunks of incremental checkpoints.
    pub(super) fn checkpoint_unlogged_slots(&mut self, slots: &impl SlotSource) {
        let (mut written, mut from) = (0, 0);
        while written < BLOCK_BYTES_TARGET
            && self.may_checkpoint_small_slot()
            && let Some(slot) = self.unlogged_slots.first_from(from)
        {
            from = slot.index() + 1;
            match slots.state(slot) {
                _ if self.incremental_checkpoints.contains_key(&slot) => {}
                // The slot has grown since it became unlogged, and this node may lead it by now.
                Some(state) if self.is_large_slot(state.table.uncompressed_bytes()) => {
                    self.postpone_checkpoint(slot, state.table.uncompressed_bytes());
                    self.prioritize_checkpoint(slot);
                }
                Some(state) => written += self.write_checkpoint(&state),
                None => self.unlogged_slots.remove(slot),
            }
        }
        self.write_incremental_checkpoint(slots, BLOCK_BYTES_TARGET.saturating_sub(written));
    }

    /// Whether any unlogged slot is small enough to checkpoint in one turn.
    pub(super) fn has_small_unlogged_slots(&self) -> bool {
        self.unlogged_slots.len() > self.incremental_checkpoints.len()
    }

    /// When [`Self::checkpoint_unlogged_slots`] has work.
    pub(super) fn unlogged_checkpoint_deadline(&self) -> Moment {
        if self.has_small_unlogged_slots() {
            return self.now.moment;
        }
        let next = self.unpaused_checkpoints().map(|(_, it)| it.next_chunk_at()).min();
        next.unwrap_or(Moment::NEVER).max(self.now.moment)
    }

    /// Continues the WAL rewrite by the bytes that are owed. Writes about one block at most. After
    /// the last slot, seals a block that ends the rewrite.
    pub(super) fn continue_rewrite(&mut self, slots: &impl SlotSource) {
        let Some(mut rewrite) = self.rewrite else { return };
        if rewrite.next_idle_chunk_at <= self.now.moment {
            rewrite.next_idle_chunk_at = self.now.moment + IDLE_CHECKPOINT_INTERVAL;
            if self.has_spare_capacity() {
                rewrite.pending_checkpoint_bytes =
                    rewrite.pending_checkpoint_bytes.max(IDLE_CHECKPOINT_BYTES);
            }
        }
        let mut written = 0;
        while rewrite.pending_checkpoint_bytes >= CHUNK_BYTES_TARGET && written < BLOCK_BYTES_TARGET
        {
            let Some(slot) = slots.slot_at(rewrite.slot_index) else {
                (self.open_block.ends_rewrite, self.rewrite) = (true, None);
                self.rewritten_slots.clear();
                return self.seal();
            };
            let state = slots.state(slot).filter(|_| !self.rewritten_slots.contains(slot));
            let from = rewrite.current_checkpoint.take().map(|(_, cursor)| cursor);
            let bytes = if let Some(state) = state.filter(|_| self.unlogged_slots.contains(slot)) {
                // The rewrite stays at this slot until the slot has a checkpoint in this rewrite.
                self.continue_unlogged_slot_checkpoint(&state)
            } else {
                let (next, bytes) =
                    state.map_or((None, 0), |state| self.write_rewrite_chunk(&state, from));
                rewrite.current_checkpoint = next.map(|cursor| (slot, cursor));
                if next.is_none() {
                    self.write_term(slot);
                    rewrite.slot_index += 1;
                }
                bytes
            };
            rewrite.pending_checkpoint_bytes =
                rewrite.pending_checkpoint_bytes.saturating_sub(bytes);
            written += bytes;
        }
        self.rewrite = Some(rewrite);
    }

    /// Like [`Self::write_chunk`], for a checkpoint that only repeats the state in the WAL.
    fn write_rewrite_chunk(
        &mut self,
        state: &SlotState<'_>,
        from: Option<Cursor>,
    ) -> (Option<Cursor>, usize) {
        if from.is_none() {
            WalItem::CheckpointBegin { replaces_state: false }
                .write(state.slot, &mut self.open_block.bytes);
        }
        self.write_chunk(state, from.unwrap_or(Cursor::START))
    }
}
