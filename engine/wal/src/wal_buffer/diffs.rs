//! Logs a diff: records that bring a slot from its logged state to a new position. The states in
//! between never existed on the leader, so replay applies all of a diff or nothing.

use piccolo_schema::ids::Slot;

use super::WalBuffer;
use crate::item::WalItem;
use crate::position::SlotPosition;

impl WalBuffer {
    /// Call before a diff is applied to a slot. The slot's checkpoint in progress restarts, and all
    /// checkpoints pause until the diff ends or the slot is dropped.
    pub fn begin_diff(&mut self, slot: Slot) {
        self.open_diffs.insert(slot, 0);
        self.restart_checkpoint(slot);
        self.restart_rewrite_checkpoint(slot);
    }

    /// Logs a part of the slot's diff that is not the last, unless the slot is unlogged.
    pub fn log_diff_part(&mut self, slot: Slot, records: &[u8]) {
        let is_logged = !self.is_unlogged(slot);
        if let Some(parts) = self.open_diffs.get_mut(&slot).filter(|_| is_logged) {
            WalItem::DiffPart { is_first: *parts == 0, records }
                .write(slot, &mut self.open_block.bytes);
            *parts += 1;
            self.seal_if_full();
        }
    }

    /// Logs the last part of the slot's diff, unless the slot is unlogged. A diff of one part is
    /// logged as a change.
    pub fn end_diff(&mut self, slot: Slot, records: &[u8], position: SlotPosition) {
        let has_parts = self.open_diffs.remove(&slot).is_some_and(|parts| parts > 0);
        if self.is_unlogged(slot) {
            return;
        }
        let block = &mut self.open_block.bytes;
        if has_parts {
            WalItem::DiffPart { is_first: false, records }.write(slot, block);
            WalItem::DiffEnd(position).write(slot, block);
        } else {
            WalItem::Change { version: position.last, records }.write(slot, block);
            WalItem::Position(position).write(slot, block);
        }
        self.write_config(slot);
        self.track_logged_change(slot, position.last, records.len());
    }

    /// Whether some slot's entries are between two states, and must not be checkpointed.
    #[inline]
    pub(super) fn has_open_diffs(&self) -> bool {
        !self.open_diffs.is_empty()
    }
}
