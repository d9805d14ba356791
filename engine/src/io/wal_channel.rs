//! The queues between one shard and the WAL thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::Thread;

use crossbeam_queue::{ArrayQueue, SegQueue};
use piccolo_core::shard::Shard;
use piccolo_wal::message::{Block, DiskStatus, ReplayBatch};

use super::doorbell::Doorbell;

/// Maximum number of batches of WAL items that replay reads ahead of a shard.
const READ_AHEAD: usize = 4;

/// The queues between one shard and the WAL thread.
#[derive(Debug)]
pub(super) struct WalChannel {
    pub(super) bell: Arc<Doorbell>,
    /// For replay at startup: batches of WAL items, the number of batches applied, and whether the
    /// shard rejected any.
    pub(super) items: ArrayQueue<ReplayBatch>,
    pub(super) applied: AtomicUsize,
    pub(super) refused: AtomicBool,
    /// Holds only the latest disk status.
    pub(super) disk_status: ArrayQueue<DiskStatus>,
    /// Bounded by backpressure in the shard, whose writes wait while too much is not on disk.
    pub(super) blocks: SegQueue<Block>,
}

impl WalChannel {
    pub(super) fn new(bell: Arc<Doorbell>) -> Self {
        Self {
            bell,
            items: ArrayQueue::new(READ_AHEAD),
            applied: AtomicUsize::new(0),
            refused: AtomicBool::new(false),
            disk_status: ArrayQueue::new(1),
            blocks: SegQueue::new(),
        }
    }
}

/// The shard's end of a [`WalChannel`].
#[derive(Debug)]
pub(super) struct WalEndpoint {
    pub(super) channel: Arc<WalChannel>,
    pub(super) writer: Thread,
}

impl WalEndpoint {
    /// Whether both queues to the shard are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.channel.items.is_empty() && self.channel.disk_status.is_empty()
    }

    /// Passes replayed items and the disk status to the shard. Replays only one batch per turn, so
    /// that clients still get replies during replay.
    pub(super) fn receive(&self, shard: &mut Shard) {
        if let Some(items) = self.channel.items.pop() {
            self.channel.refused.fetch_or(shard.replay(&items).is_err(), SeqCst);
            self.channel.applied.fetch_add(1, SeqCst);
            self.writer.unpark();
        }
        if let Some(disk_status) = self.channel.disk_status.pop() {
            shard.on_disk_status(disk_status);
        }
    }

    /// Sends the blocks that are due to the WAL thread; all blocks, in the shard's `last` turn.
    pub(super) fn send_blocks(&self, shard: &mut Shard, last: bool) {
        while let Some(block) = shard.take_block(last) {
            self.channel.blocks.push(block);
            self.writer.unpark();
        }
    }
}
