//! The fsyncs that replicas request for a vote or a commit. All requests of a turn share one fsync.

use std::collections::VecDeque;

use piccolo_ring::group::FsyncPoint;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::message::DiskFault;
use piccolo_wal::position::SlotState;
use piccolo_wal::wal_buffer::WalBuffer;

use super::Replicas;
use super::disk_quorum::needs_own_disk;
use super::observer::Observer;
use crate::shard::env::ShardEnv;

/// Limit on the requests that wait for a stalled disk. Replicas repeat those that are dropped.
const RUNNING_FSYNCS_MAX: usize = 1 << 17;

/// The requests of a shard's replicas.
#[derive(Debug, Default)]
pub(super) struct ReplicaFsyncs {
    /// The requests of this turn.
    requested: SlotSet,
    /// The requests of learners, which are repeated once their checkpoints are written.
    awaiting_checkpoint: SlotSet,
    /// What is durable with the block of each sequence number, oldest first.
    running: VecDeque<(u64, Slot, FsyncPoint)>,
}

impl ReplicaFsyncs {
    pub(super) fn request(&mut self, slot: Slot) {
        self.requested.insert(slot);
    }

    /// Otherwise a learner's promotion would wait for its leader's next retransmission.
    fn repeat_for_written_checkpoints(&mut self, wal: &WalBuffer) {
        if !self.awaiting_checkpoint.is_empty() {
            self.requested
                .extend(self.awaiting_checkpoint.iter().filter(|it| !wal.is_unlogged(*it)));
            self.awaiting_checkpoint.retain(|slot| wal.is_unlogged(slot));
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Logs the terms of the replicas that have requested an fsync, and requests it from the WAL.
    #[inline]
    pub(crate) fn start_replica_fsyncs(&mut self, env: &mut ShardEnv) {
        if self.feed.disk.as_ref().is_some_and(|it| !it.replica_fsyncs.requested.is_empty()) {
            self.start_requested_fsyncs(env);
        }
    }

    #[inline(never)]
    fn start_requested_fsyncs(&mut self, env: &mut ShardEnv) {
        let mut from = 0;
        while let Some(disk) = &mut self.feed.disk
            && let Some(slot) = disk.replica_fsyncs.requested.first_from(from)
        {
            disk.replica_fsyncs.requested.remove(slot);
            from = slot.index() + 1;
            if disk.replica_fsyncs.running.len() < RUNNING_FSYNCS_MAX {
                self.start_replica_fsync(env, slot);
            }
        }
    }

    fn start_replica_fsync(&mut self, env: &mut ShardEnv, slot: Slot) {
        let local_slot = &self.local_slots[self.partition.slot_index(slot)];
        let (Some(disk), Some(group)) = (&mut self.feed.disk, &local_slot.group) else { return };
        let is_amid_diff = self.diff_applications.contains(slot);
        disk.wal.log_term(slot, (group.era(), group.term()));
        let is_queued = disk.wal.is_queued_learner(slot);
        if is_queued && !group.has_vote() {
            disk.replica_fsyncs.awaiting_checkpoint.insert(slot);
        } else if is_queued
            || disk.wal.is_unlogged(slot) && (needs_own_disk(env, group) || !group.has_vote())
        {
            disk.wal.prioritize_checkpoint(slot);
            // A full disk writes no checkpoints by itself.
            if disk.wal.fault() == Some(DiskFault::Full)
                && disk.wal.has_spare_capacity()
                && let Some(position) =
                    local_slot.position().filter(|_| group.has_vote() && !is_amid_diff)
            {
                disk.wal.write_checkpoint(&SlotState { slot, position, table: &local_slot.table });
            }
        }
        let is_failing = disk.wal.fault().is_some_and(|fault| fault != DiskFault::Full);
        // A node that never votes after a restart needs no disk to hand its slots over. It accepts
        // no writes meanwhile.
        let hands_over = is_failing && !disk.wal.stores_votes() && group.is_leader();
        let is_logged = !disk.wal.is_unlogged(slot) && !is_amid_diff && !is_failing;
        let point = group.fsync_point(is_logged || hands_over);
        // Each fsync takes a block, for which a full disk has little space.
        let block_seq =
            (is_logged || !disk.wal.are_terms_durable()).then(|| disk.wal.request_sync());
        match block_seq.filter(|block_seq| !disk.wal.has_synced(*block_seq)) {
            Some(block_seq) => disk.replica_fsyncs.running.push_back((block_seq, slot, point)),
            None => self.on_durable(env, slot, point),
        }
    }

    fn on_durable(&mut self, env: &mut ShardEnv, slot: Slot, point: FsyncPoint) {
        self.with_group_then_run_effects(env, self.slot_index(slot), |group, grants, out| {
            group.on_durable(point, grants, out);
        });
    }

    /// Tells the replicas what is durable with the blocks up to `synced_block_seq`.
    pub(super) fn finish_replica_fsyncs(&mut self, env: &mut ShardEnv, synced_block_seq: u64) {
        if let Some(disk) = self.feed.disk.as_deref_mut() {
            disk.replica_fsyncs.repeat_for_written_checkpoints(&disk.wal);
        }
        while let Some(disk) = &mut self.feed.disk
            && let Some((_, slot, point)) = disk
                .replica_fsyncs
                .running
                .pop_front_if(|(block_seq, ..)| *block_seq <= synced_block_seq)
        {
            self.on_durable(env, slot, point);
        }
    }
}
