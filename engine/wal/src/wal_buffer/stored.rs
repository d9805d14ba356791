//! What replies wait for: the fsync of their change under `always`, and otherwise its write to the
//! kernel, which keeps it if the process is killed.

use piccolo_schema::ids::{Slot, Version};

use super::WalBuffer;
use crate::policy::SyncPolicy;

impl WalBuffer {
    /// Makes replies wait for the change that was just logged. Under `always`, they do anyway.
    #[inline]
    pub fn await_write(&mut self, slot: Slot, version: Version) {
        if self.policy != SyncPolicy::Always && !self.is_unlogged(slot) {
            self.unstored.push(self.last_nonempty_block_seq(), slot, version);
        }
    }

    /// The version up to which replies about a slot may be sent, or `None` if none has to wait.
    /// Under `always`, it is zero for an unlogged slot.
    #[inline]
    pub fn last_stored_version(&self, slot: Slot) -> Option<Version> {
        if self.policy == SyncPolicy::Always && self.is_unlogged(slot) {
            Some(Version::ZERO)
        } else {
            self.unstored.last_stored_version(slot)
        }
    }

    /// All slots for which [`Self::last_stored_version`] may return a version.
    pub fn unstored_slots(&self) -> impl Iterator<Item = Slot> {
        let unlogged = self.has_unlogged_slots().then(Slot::all).into_iter().flatten();
        unlogged.chain(self.unstored.slots())
    }

    /// Whether the replies of any slot wait for a change.
    #[inline]
    pub fn has_unstored_changes(&self) -> bool {
        !self.unstored.is_empty()
    }

    /// Appends the slot of each change that has been stored since the last call to `slots`.
    pub fn take_stored_changes(&mut self, slots: &mut Vec<Slot>) {
        let is_always = self.policy == SyncPolicy::Always;
        let block_seq = if is_always { self.status.synced } else { self.written_block_seq };
        self.unstored.remove_through(block_seq, slots);
    }

    /// The last block of the latest turn, if the kernel does not have it yet. Under `always`, each
    /// reply waits for an fsync instead.
    #[inline]
    pub fn awaited_block_seq(&self) -> Option<u64> {
        (!self.has_written(self.turn_block_seq) && !self.are_answered_changes_durable())
            .then_some(self.turn_block_seq)
    }

    /// Records that the kernel has the blocks up to `block_seq`.
    #[inline]
    pub fn on_written(&mut self, block_seq: u64) {
        self.written_block_seq = self.written_block_seq.max(block_seq);
    }

    /// Whether the kernel is known to have the blocks up to `block_seq`.
    #[inline]
    pub fn has_written(&self, block_seq: u64) -> bool {
        block_seq <= self.written_block_seq
    }
}
