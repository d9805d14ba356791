//! The queues between one shard and the thread of the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::Thread;

use crossbeam_queue::{ArrayQueue, SegQueue};

use super::doorbell::Doorbell;
use crate::disk::message::{Block, DiskNews, Lot};
use crate::shard::Shard;

/// Lots of items that are read ahead of a shard at most.
const READ_AHEAD: usize = 4;

/// The queues between one shard and the thread of the log.
#[derive(Debug)]
pub(super) struct LogLine {
    pub(super) bell: Arc<Doorbell>,
    /// At the start: items of the log, how many lots of them are applied, and whether one was not.
    pub(super) items: ArrayQueue<Lot>,
    pub(super) applied: AtomicUsize,
    pub(super) refused: AtomicBool,
    /// The latest alone.
    pub(super) news: ArrayQueue<DiskNews>,
    /// Bounded by the shard, whose writes wait while too much is not on disk.
    pub(super) blocks: SegQueue<Block>,
}

impl LogLine {
    pub(super) fn new(bell: Arc<Doorbell>) -> Self {
        Self {
            bell,
            items: ArrayQueue::new(READ_AHEAD),
            applied: AtomicUsize::new(0),
            refused: AtomicBool::new(false),
            news: ArrayQueue::new(1),
            blocks: SegQueue::new(),
        }
    }
}

/// The shard's end of one.
#[derive(Debug)]
pub(super) struct LogEnd {
    pub(super) line: Arc<LogLine>,
    pub(super) writer: Thread,
}

impl LogEnd {
    /// Whether nothing waits for the shard.
    pub(super) fn is_idle(&self) -> bool {
        self.line.items.is_empty() && self.line.news.is_empty()
    }

    /// Tells the shard what has come: one lot of items in a turn, so that clients hear how it is.
    pub(super) fn take_in(&self, shard: &mut Shard) {
        if let Some(items) = self.line.items.pop() {
            self.line.refused.fetch_or(shard.replay(&items).is_err(), SeqCst);
            self.line.applied.fetch_add(1, SeqCst);
            self.writer.unpark();
        }
        if let Some(news) = self.line.news.pop() {
            shard.hear_disk(news);
        }
    }

    /// Hands over the blocks that are due; all that there is, if this is the shard's `last` turn.
    pub(super) fn hand_over(&self, shard: &mut Shard, last: bool) {
        while let Some(block) = shard.take_block(last) {
            self.line.blocks.push(block);
            self.writer.unpark();
        }
    }
}
