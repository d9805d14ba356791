//! What a shard has written to the WAL that no fsync has made durable yet.

use std::collections::VecDeque;

use piccolo_schema::time::{Moment, Now};

use super::unsynced_limit::{UnsyncedLimit, UnsyncedPool};

/// The sealed blocks that are not yet durable. Their size and age decide about backpressure.
#[derive(Debug)]
pub(crate) struct UnsyncedBlocks {
    /// Oldest first.
    blocks: VecDeque<UnsyncedBlock>,
    /// The total size of all these blocks.
    bytes: usize,
    /// The limit on `bytes`, above which writes wait.
    limit: UnsyncedLimit,
    /// The node's limit divided by its shards.
    share_bytes: usize,
    /// Size of the largest block.
    largest_block_bytes: usize,
}

/// A sealed block of the WAL that still waits for its fsync.
#[derive(Debug)]
struct UnsyncedBlock {
    block_seq: u64,
    bytes: usize,
    sealed_at: Now,
}

impl UnsyncedBlocks {
    pub(crate) fn new(share_bytes: usize) -> Self {
        let limit = UnsyncedLimit::fixed(share_bytes);
        Self { blocks: VecDeque::new(), bytes: 0, limit, share_bytes, largest_block_bytes: 0 }
    }

    pub(crate) fn join_pool(&mut self, pool: UnsyncedPool, shards: u16) {
        self.limit = UnsyncedLimit::pooled(self.share_bytes, pool, shards);
    }

    /// Borrows what these blocks need from the pool, and returns the rest.
    pub(crate) fn adjust_limit(&mut self) {
        self.limit.adjust_to(self.bytes);
    }

    pub(crate) fn push(&mut self, block_seq: u64, bytes: usize, sealed_at: Now) {
        self.blocks.push_back(UnsyncedBlock { block_seq, bytes, sealed_at });
        self.bytes += bytes;
        self.largest_block_bytes = self.largest_block_bytes.max(bytes);
        self.adjust_limit();
    }

    /// Removes the blocks up to this sequence number. Returns whether there were any.
    pub(crate) fn remove_through(&mut self, block_seq: u64) -> bool {
        let before = self.blocks.len();
        while let Some(block) = self.blocks.pop_front_if(|block| block.block_seq <= block_seq) {
            self.bytes -= block.bytes;
        }
        self.largest_block_bytes = self.blocks.iter().map(|block| block.bytes).max().unwrap_or(0);
        self.adjust_limit();
        self.blocks.len() < before
    }

    /// The total size of all these blocks.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The node's limit on the total size, divided by its shards.
    #[inline]
    pub(crate) fn share_bytes(&self) -> usize {
        self.share_bytes
    }

    #[inline]
    pub(crate) fn is_over_limit(&self) -> bool {
        self.bytes > self.limit.bytes()
    }

    /// Whether a checkpoint would leave enough of the limit for changes.
    pub(crate) fn has_spare_capacity(&self) -> bool {
        self.bytes < self.share_bytes / 2 || self.limit.may_borrow_for_checkpoints()
    }

    /// Bytes above the limit, without the largest block: one large block does not indicate a slow
    /// disk.
    pub(crate) fn excess_bytes(&self) -> usize {
        self.bytes.saturating_sub(self.limit.bytes()).saturating_sub(self.largest_block_bytes)
    }

    /// Lets the blocks that were sealed since `start` age only from `end` on.
    #[cold]
    pub(crate) fn restart_ages(&mut self, start: Moment, end: Moment) {
        for block in self.blocks.iter_mut().rev().take_while(|it| it.sealed_at.moment >= start) {
            block.sealed_at.moment = end;
        }
    }

    /// When the oldest block was sealed.
    pub(crate) fn oldest_sealed_at(&self) -> Option<Now> {
        self.blocks.front().map(|block| block.sealed_at)
    }
}
