//! Write-through: a turn's changes reach the kernel before its replies are sent, so that a killed
//! process loses no answered write. The fsync follows as the policy demands.

use super::WalBuffer;
use crate::message::DiskFault;

impl WalBuffer {
    /// While set, every turn seals its block.
    #[doc(hidden)]
    pub fn set_write_through(&mut self, is_set: bool) {
        self.is_write_through = is_set;
    }

    /// Call after a turn. Returns the block that must be written before the turn's replies are
    /// sent, if any. Under `always`, each reply waits for its fsync anyway.
    #[doc(hidden)]
    #[inline]
    pub fn take_awaited_block_seq(&mut self) -> Option<u64> {
        if !self.is_write_through || self.are_answered_changes_durable() {
            return None;
        }
        Some(std::mem::take(&mut self.changed_block_seq)).filter(|it| !self.has_synced(*it))
    }

    /// Refuses writes until the writer's next status, because such a block could not be written.
    #[doc(hidden)]
    pub fn on_write_through_failed(&mut self, fault: DiskFault) {
        self.status.fault = Some(fault);
        // Under `never`, no status might follow for 30 s.
        self.force_sync();
    }
}
