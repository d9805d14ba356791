//! Connects the slots to the WAL: supplies checkpoints, and releases what waited for an fsync.

use piccolo_schema::ids::Slot;
use piccolo_wal::inactive_replicas::InactiveReplicas;
use piccolo_wal::message::DiskStatus;
use piccolo_wal::position::{SlotSource, SlotState};

use super::Slots;
use super::local_slot::LocalSlot;
use super::partition::SlotPartition;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// The active and inactive replicas of a shard.
struct ShardReplicas<'a> {
    partition: SlotPartition,
    local_slots: &'a [LocalSlot],
    inactive: &'a InactiveReplicas,
}

impl SlotSource for ShardReplicas<'_> {
    fn slot_at(&self, slot_index: usize) -> Option<Slot> {
        (slot_index < self.local_slots.len()).then(|| self.partition.slot_at(slot_index))
    }

    fn state(&self, slot: Slot) -> Option<SlotState<'_>> {
        let local_slot = &self.local_slots[self.partition.slot_index(slot)];
        let inactive_state =
            || self.inactive.get(slot).map(|replica| (replica.position, &replica.table));
        let (position, table) = local_slot
            .position()
            .map(|position| (position, &*local_slot.table))
            .or_else(inactive_state)?;
        Some(SlotState { slot, position, table })
    }
}

impl Slots {
    /// Handles a status report from the WAL writer, and sends the messages and replies that are now
    /// durable.
    pub(crate) fn on_disk_status(&mut self, env: &mut ShardEnv, status: DiskStatus) {
        let Some(disk) = &mut self.feed.disk else { return };
        let block_seq = disk.wal.handle_status(status);
        disk.send_durable_messages(&mut env.peers);
        while let Some(slot) =
            self.feed.disk.as_mut().and_then(|disk| disk.wal.unsynced_changes.pop(block_seq))
        {
            self.acknowledge(env, self.slot_index(slot));
        }
    }

    /// Checkpoints the slot at `slot_index` if it is unlogged and the disk is healthy, because its
    /// next change must reach the WAL. Writes to a large slot wait until its checkpoint is
    /// complete.
    #[inline]
    pub(super) fn checkpoint_if_unlogged(&mut self, slot_index: usize) {
        let (slot, local_slot) =
            (self.partition.slot_at(slot_index), &self.local_slots[slot_index]);
        if let Some(disk) = &mut self.feed.disk
            && disk.wal.is_unlogged(slot)
            && !disk.wal.has_incremental_checkpoint(slot)
            && disk.wal.keeps_up()
            && let Some(position) = local_slot.position()
        {
            disk.wal.write_checkpoint(&SlotState { slot, position, table: &local_slot.table });
        }
    }

    /// Finishes the checkpoints of received snapshots and seals the WAL buffer, for shutdown.
    pub(crate) fn flush_wal(&mut self) {
        let Some(disk) = self.feed.disk.as_deref_mut() else { return };
        let replicas = ShardReplicas {
            partition: self.partition,
            local_slots: &self.local_slots,
            inactive: &disk.inactive,
        };
        disk.wal.finish_snapshot_checkpoints(&replicas);
        disk.wal.flush();
    }

    /// Lets the WAL buffer write what is due at the end of a turn.
    #[inline]
    pub(crate) fn write_wal(&mut self, context: &Context) {
        // During replay a WAL rewrite would find no slots, and treat that as the complete state.
        let Some(disk) = self.feed.disk.as_deref_mut().filter(|disk| disk.replay.is_none()) else {
            return;
        };
        let replicas = ShardReplicas {
            partition: self.partition,
            local_slots: &self.local_slots,
            inactive: &disk.inactive,
        };
        disk.wal.end_turn(context.now, &replicas);
        context.published().wal.publish_held(
            context.counters.tally.bytes() + disk.inactive.bytes(),
            disk.inactive.len(),
        );
    }
}
