//! Logs changes that contain renames. If a checkpoint of the slot is in progress, a value may have
//! crossed its cursor. Only this node knows that cursor, so the leader cannot account for it.

use super::WalBuffer;
use crate::item::WalItem;
use crate::position::SlotState;

impl WalBuffer {
    /// Like [`Self::log_change`], for records with a rename. `state` is the slot after the change.
    #[cold]
    pub fn log_change_with_rename(&mut self, state: &SlotState<'_>, records: &[u8]) {
        let SlotState { slot, position, table } = *state;
        let Some(cursor) = self.checkpoint_cursor(slot) else {
            self.open_block.has_rename |= !self.is_unlogged(slot);
            return self.log_change(slot, position.last, records);
        };
        let Some(behind) = table.records_behind(&self.hasher, records, cursor) else {
            return self.log_change_as_checkpoint(state);
        };
        self.open_block.has_rename = true;
        if self.is_unlogged(slot) {
            return self.append_to_checkpoint(slot, cursor.below, &behind);
        }
        // Replay applies the change if it has the slot from older segments, and otherwise the
        // chunk. Even an empty chunk is needed: it shows that the checkpoint continues.
        WalItem::Change { version: position.last, records }.write(slot, &mut self.open_block.bytes);
        WalItem::Chunk { cursor: cursor.below, records: &behind }
            .write(slot, &mut self.open_block.bytes);
        self.account(slot, position.last, records.len() + behind.len());
    }
}
