//! A shard's WAL buffer: it batches changes into blocks (group commit), writes checkpoints, tracks
//! what is not yet durable, and applies backpressure to writes when the disk falls behind.

mod backoff;
mod checkpoints;
mod diffs;
mod incremental;
mod learners;
mod stored;
mod votes;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::KeyHasher;
use piccolo_store::slot_set::SlotSet;

use super::item::WalItem;
use super::message::{Block, DiskFault, DiskStatus};
use super::policy::SyncPolicy;
use super::position::{SlotPosition, SlotSource};
use super::segment::BLOCK_HEADER_BYTES;
use super::unstored::UnstoredChanges;
use super::unsynced::UnsyncedBlocks;
use super::unsynced_limit::UnsyncedPool;
use backoff::Backoff;
use checkpoints::ShardRewriteProgress;
use incremental::IncrementalCheckpoint;
use learners::LearnerCheckpoints;
use votes::Votes;

/// Size at which a block is sealed immediately.
pub(crate) const BLOCK_BYTES_TARGET: usize = 256 << 10;
/// Writes wait (backpressure) once the oldest non-durable change is this old.
const UNSYNCED_AGE_MAX: Duration = Duration::from_secs(2);
/// How long writes wait for a stalled disk before they are refused.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A follower may exceed the limit on unsynced bytes by the slot's size divided by this: once a
/// single change is skipped, the whole slot has to be written again.
const FOLLOWER_SLACK_DIVISOR: usize = 8;

/// One shard's buffer of WAL blocks, and its view of how far they are durable.
#[derive(Debug)]
pub struct WalBuffer {
    /// When blocks are fsynced.
    pub policy: SyncPolicy,
    /// The last block with changes that were answered under an earlier policy.
    earlier_policy_block_seq: u64,
    /// The last block that was sealed when the latest turn ended.
    turn_block_seq: u64,
    /// The last block that the kernel is known to have.
    written_block_seq: u64,
    /// Orders the keys of a checkpoint.
    pub hasher: KeyHasher,
    open_block: Block,
    /// While set, a full open block is not sealed. See [`Self::keep_in_one_block`].
    keeps_block_open: bool,
    /// Finished blocks that have not been taken for the writer yet, oldest first.
    sealed_blocks: VecDeque<Block>,
    /// The sizes and ages of the sealed blocks that are not durable yet.
    unsynced: UnsyncedBlocks,
    /// Bytes by which a follower may exceed the limit on unsynced bytes even for a small slot. A
    /// low limit needs this, or the writes in flight alone would make slots unlogged.
    pub follower_slack_bytes: usize,
    /// Since when writes have been waiting without any progress by the disk.
    stalled_since: Option<Moment>,
    /// See [`Self::record_turn_duration`].
    was_long_turn: bool,
    /// The writer's latest status for this shard: last durable block, rewrite count and fault.
    status: DiskStatus,
    rewrite: Option<ShardRewriteProgress>,
    unstored: UnstoredChanges,
    /// *Unlogged* slots: their changes are not written to the WAL, because the disk fell behind
    /// their leader or a large snapshot arrived. The WAL keeps their older state until a new
    /// checkpoint completes.
    unlogged_slots: SlotSet,
    /// Since when there have been unlogged slots other than queued learners.
    unlogged_since: UnixMillis,
    /// The unlogged slots that are too large to checkpoint in one turn, or are queued learners.
    incremental_checkpoints: BTreeMap<Slot, IncrementalCheckpoint>,
    learners: LearnerCheckpoints,
    /// The growing pause before a large slot that the disk fell behind is checkpointed again.
    checkpoint_backoff: Backoff,
    /// Slots that already have a checkpoint in the current rewrite.
    pub rewritten_slots: SlotSet,
    /// The slots to which a diff is being applied, each with the number of parts logged.
    open_diffs: BTreeMap<Slot, usize>,
    votes: Votes,
    /// The bytes in the blocks that were sealed since the disk became full.
    bytes_since_full: usize,
    /// Scratch buffer for the records of one chunk.
    chunk_scratch: Vec<u8>,
    /// The time at which the shard's latest turn began or ended.
    now: Now,
}

impl WalBuffer {
    /// Creates the buffer of a shard whose writes wait once `unsynced_bytes_max` is exceeded.
    pub fn new(
        shard: u16,
        policy: SyncPolicy,
        hasher: KeyHasher,
        unsynced_bytes_max: usize,
    ) -> Self {
        Self {
            policy,
            earlier_policy_block_seq: 0,
            turn_block_seq: 0,
            written_block_seq: 0,
            hasher,
            open_block: Block::new(shard, 1, 0),
            keeps_block_open: false,
            sealed_blocks: VecDeque::new(),
            unsynced: UnsyncedBlocks::new(unsynced_bytes_max),
            follower_slack_bytes: 0,
            stalled_since: None,
            was_long_turn: false,
            status: DiskStatus::default(),
            rewrite: None,
            rewritten_slots: SlotSet::default(),
            unstored: UnstoredChanges::default(),
            unlogged_slots: SlotSet::default(),
            unlogged_since: UnixMillis(0),
            incremental_checkpoints: BTreeMap::new(),
            learners: LearnerCheckpoints::default(),
            checkpoint_backoff: Backoff::default(),
            open_diffs: BTreeMap::new(),
            votes: Votes::default(),
            bytes_since_full: 0,
            chunk_scratch: Vec::new(),
            now: Now::default(),
        }
    }

    /// Lets the shard exceed its limit on unsynced bytes while the node's other shards do not use
    /// theirs. All `shards` must have the same limit, and call this before they log anything.
    pub fn join_pool(&mut self, pool: UnsyncedPool, shards: u16) {
        self.unsynced.join_pool(pool, shards);
    }

    /// Appends a change. For an unlogged slot, only adds the records behind the cursor to its
    /// checkpoint, if one is in progress.
    #[inline]
    pub fn log_change(&mut self, slot: Slot, version: Version, records: &[u8]) {
        if self.is_unlogged(slot) {
            self.add_change_to_checkpoint(slot, records);
        } else {
            WalItem::Change { version, records }.write(slot, &mut self.open_block.bytes);
            self.track_logged_change(slot, version, records.len());
        }
    }

    /// Records that a slot has entered a new era or term, unless it is unlogged. Under `always`,
    /// this counts as a change that awaits an fsync.
    pub fn log_new_position(&mut self, slot: Slot, position: SlotPosition) {
        if !self.open_diffs.contains_key(&slot) {
            self.log_resumed_position(slot, position);
            self.track_logged_change(slot, position.last, 0);
        }
    }

    /// Records the position of a slot that resumes from the WAL or has a new config, unless it is
    /// unlogged or amid a diff. Nothing waits for this item.
    pub fn log_resumed_position(&mut self, slot: Slot, position: SlotPosition) {
        if !self.is_unlogged(slot) && !self.open_diffs.contains_key(&slot) {
            WalItem::Position(position).write(slot, &mut self.open_block.bytes);
            self.write_config(slot);
        }
    }

    /// Accounts for `bytes` of items that have brought a slot to `version`: a running rewrite owes
    /// more checkpoint bytes, and under `always` the change awaits an fsync. Seals a full block.
    #[inline]
    fn track_logged_change(&mut self, slot: Slot, version: Version, bytes: usize) {
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.on_wal_growth(bytes);
        }
        if self.policy == SyncPolicy::Always && !self.is_unlogged(slot) {
            self.unstored.push(self.open_block.block_seq, slot, version);
        }
        self.seal_if_full();
    }

    /// Makes a slot unlogged because the disk cannot keep up: its changes are skipped from now on.
    /// A new checkpoint ends that; a large slot gets it only after a backoff pause.
    pub fn suspend_logging(&mut self, slot: Slot, slot_bytes: usize) {
        if self.is_queued_learner(slot) {
            return self.restart_checkpoint(slot);
        }
        self.mark_unlogged(slot);
        self.postpone_checkpoint(slot, slot_bytes);
    }

    /// Makes a slot unlogged. `durable_until_time` stands still while any slot is.
    fn mark_unlogged(&mut self, slot: Slot) {
        self.unlogged_since = self.durable_until_time();
        self.unlogged_slots.insert(slot);
        self.learners.queued.remove(slot);
    }

    /// Whether the slot's changes are skipped until its next checkpoint.
    #[inline]
    pub fn is_unlogged(&self, slot: Slot) -> bool {
        self.has_unlogged_slots() && self.unlogged_slots.contains(slot)
    }

    /// Whether the changes of any slot are skipped.
    #[inline]
    pub fn has_unlogged_slots(&self) -> bool {
        !self.unlogged_slots.is_empty()
    }

    /// Changes the fsync policy, here and in the writer. Earlier changes are fsynced at once.
    pub fn set_policy(&mut self, policy: SyncPolicy) {
        if std::mem::replace(&mut self.policy, policy) != policy {
            self.open_block.policy = Some(policy);
            self.earlier_policy_block_seq = self.force_sync();
        }
    }

    /// Whether the policy is `always`, and the changes from before that policy are durable too.
    pub fn are_answered_changes_durable(&self) -> bool {
        self.policy == SyncPolicy::Always && self.has_synced(self.earlier_policy_block_seq)
    }

    /// Requests an immediate fsync of everything appended so far. Returns the block sequence number
    /// to wait for.
    pub fn request_sync(&mut self) -> u64 {
        self.open_block.is_urgent |= self.policy != SyncPolicy::Always;
        self.last_nonempty_block_seq()
    }

    /// As [`Self::request_sync`], but the disk has to fsync even if everything is durable.
    pub fn force_sync(&mut self) -> u64 {
        self.open_block.is_urgent = true;
        self.last_nonempty_block_seq()
    }

    /// The sequence number of the last non-empty block.
    pub fn last_nonempty_block_seq(&self) -> u64 {
        self.open_block.block_seq - u64::from(!self.has_items())
    }

    /// Whether all blocks up to this sequence number are durable.
    pub fn has_synced(&self, block_seq: u64) -> bool {
        block_seq <= self.status.synced
    }

    /// Writes checkpoint chunks that are due, and seals the open block unless it is empty.
    #[inline]
    pub fn end_turn(&mut self, now: Now, slots: &impl SlotSource) {
        self.now = now;
        if self.may_checkpoint_unlogged() {
            self.checkpoint_unlogged_slots(slots);
        }
        if self.rewrite.is_some() && !self.has_open_diffs() {
            self.continue_rewrite(slots);
        }
        self.seal_if_not_empty();
        self.turn_block_seq = self.open_block.block_seq - 1;
    }

    /// Whether the open block is worth sealing: it has items, or a caller has requested an fsync.
    #[inline]
    pub fn has_items(&self) -> bool {
        self.open_block.bytes.len() > BLOCK_HEADER_BYTES || self.open_block.is_urgent
    }

    #[inline]
    fn seal_if_full(&mut self) {
        if self.open_block.bytes.len() >= BLOCK_BYTES_TARGET && !self.keeps_block_open {
            self.seal();
        }
    }

    /// While set, all changes go into one block, which a crash keeps or loses as a whole.
    pub fn keep_in_one_block(&mut self, is_set: bool) {
        self.keeps_block_open = is_set;
        self.seal_if_full();
    }

    /// Seals the open block now, unless it is empty.
    #[inline]
    pub fn seal_if_not_empty(&mut self) {
        if self.has_items() {
            self.seal();
        }
    }

    /// Queues the open block for the writer, counts it as unsynced, and opens the next one.
    pub fn seal(&mut self) {
        let Block { shard, block_seq, policy, .. } = self.open_block;
        let bytes = self.open_block.bytes.len();
        let next = Block::new(shard, block_seq + 1, bytes.min(BLOCK_BYTES_TARGET) / 8 * 9);
        let block = std::mem::replace(&mut self.open_block, Block { policy, ..next });
        let (item_bytes, wall_time) = (bytes - BLOCK_HEADER_BYTES, self.now.wall);
        self.unsynced.push(block_seq, bytes, self.now);
        let is_urgent = block.is_urgent || self.is_over_unsynced_limit();
        self.sealed_blocks.push_back(Block { item_bytes, wall_time, is_urgent, ..block });
        self.bytes_since_full += bytes;
    }

    /// The next block for the writer.
    #[inline]
    pub fn take_block(&mut self) -> Option<Block> {
        self.sealed_blocks.pop_front()
    }

    /// Handles a status from the writer: releases the durable blocks, and begins this shard's part
    /// of a new rewrite. Returns the sequence number of the last durable block.
    pub fn on_disk_status(&mut self, status: DiskStatus) -> u64 {
        if self.unsynced.remove_through(status.synced) {
            self.stalled_since = None;
            self.learners.on_synced(status.synced, self.now.moment);
        }
        if status.rewrites != self.status.rewrites {
            self.rewrite = Some(ShardRewriteProgress::default());
        }
        if self.status.fault.is_none() {
            self.bytes_since_full = 0;
        }
        self.status = status;
        self.on_written(status.synced);
        status.synced
    }

    /// Sets the time, and checks how far the disk is behind. Returns whether writes must wait
    /// (backpressure); false if the disk has stalled, failed or run out of space, as they are
    /// refused.
    #[inline]
    pub fn begin_turn(&mut self, now: Now) -> bool {
        if std::mem::take(&mut self.was_long_turn) {
            self.unsynced.restart_ages(self.now.moment, now.moment);
        }
        self.now = now;
        if self.is_over_unsynced_limit() {
            self.unsynced.adjust_limit();
        }
        let is_late =
            self.policy != SyncPolicy::Never && self.oldest_unsynced_age() >= UNSYNCED_AGE_MAX;
        let is_behind = is_late || self.is_over_unsynced_limit();
        self.stalled_since = is_behind.then(|| self.stalled_since.unwrap_or(now.moment));
        is_behind && matches!(self.fault(), None | Some(DiskFault::Full))
    }

    /// The writer gets a turn's blocks only at its end. So the time of a long turn, as for a
    /// script, does not count against the disk.
    #[inline]
    pub fn record_turn_duration(&mut self, took: Duration) {
        self.was_long_turn = took >= UNSYNCED_AGE_MAX / 8;
    }

    /// Bytes in sealed blocks that are not yet durable.
    pub fn unsynced_bytes(&self) -> usize {
        self.unsynced.bytes()
    }

    /// Whether the unsynced bytes exceed their limit.
    #[inline]
    pub fn is_over_unsynced_limit(&self) -> bool {
        self.unsynced.is_over_limit()
    }

    /// Whether another change is still logged for a followed slot of this size.
    pub fn can_log_follower_change(&self, slot_bytes: usize) -> bool {
        self.unsynced.excess_bytes()
            <= self.follower_slack_bytes.max(slot_bytes / FOLLOWER_SLACK_DIVISOR)
    }

    /// Whether a full disk still has the space that it reserves for changes in flight.
    pub fn has_reserve_for_changes(&self) -> bool {
        self.bytes_since_full + self.open_block.bytes.len() < self.unsynced.share_bytes() / 2
    }

    /// Whether the disk keeps up and has no fault.
    #[inline]
    pub fn is_disk_keeping_up(&self) -> bool {
        !self.is_over_unsynced_limit() && self.fault().is_none()
    }

    /// The fault for which writes are refused, if any.
    #[inline]
    pub fn fault(&self) -> Option<DiskFault> {
        let is_stuck = self.has_stalled_for(DISK_STALL_TIMEOUT);
        match self.status.fault {
            None | Some(DiskFault::Full) if is_stuck => Some(DiskFault::Stalled),
            reported => reported,
        }
    }

    /// Whether writes have waited this long without any progress by the disk.
    #[inline]
    pub fn has_stalled_for(&self, span: Duration) -> bool {
        self.stalled_since.is_some_and(|since| self.now.moment.since(since) >= span)
    }

    /// Whether the disk is so far behind that writes wait or are refused.
    pub fn is_disk_blocking_writes(&self) -> bool {
        self.stalled_since.is_some()
    }

    /// Age of the oldest block that is not yet durable.
    pub fn oldest_unsynced_age(&self) -> Duration {
        self.unsynced
            .oldest_sealed_at()
            .map_or(Duration::ZERO, |sealed| self.now.moment.since(sealed.moment))
    }

    /// The wall-clock time up to which all changes are durable.
    pub fn durable_until_time(&self) -> UnixMillis {
        if self.has_unlogged_voters() {
            return self.unlogged_since;
        }
        self.unsynced.oldest_sealed_at().unwrap_or(self.now).wall
    }

    /// When the buffer needs the next turn.
    pub fn deadline(&self) -> Moment {
        let catch_up_due = if self.may_checkpoint_unlogged() {
            self.unlogged_checkpoint_deadline()
        } else {
            Moment::NEVER
        };
        let rewrite = self.rewrite.filter(|_| !self.has_open_diffs());
        let rewrite = rewrite.map_or(Moment::NEVER, |it| it.deadline(self.now.moment));
        if self.has_items() { self.now.moment } else { catch_up_due.min(rewrite) }
    }
}
