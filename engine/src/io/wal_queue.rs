//! The queue of blocks from all shards to the WAL thread, and when that thread wakes up for them.
//!
//! Each busy shard seals a block every few milliseconds. While several do, the thread polls the
//! queue instead of being woken, so that its wake-ups and writes do not grow with the shard count.

use std::thread::{self, Thread};
use std::time::Duration;

use crossbeam_queue::SegQueue;
use piccolo_schema::time::Moment;
use piccolo_wal::{Block, SyncPolicy};

use super::sleep_flag::SleepFlag;

/// The longest that a [deferrable](Block::is_deferrable) block waits in the queue.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Bounded by backpressure in the shards, whose writes wait while too much is not on disk.
#[derive(Debug)]
pub(super) struct BlockQueue {
    blocks: SegQueue<Block>,
    policy: SyncPolicy,
    /// Set while the WAL thread sleeps without polling.
    sleep: SleepFlag,
}

impl BlockQueue {
    pub(super) fn new(policy: SyncPolicy) -> Self {
        Self { blocks: SegQueue::new(), policy, sleep: SleepFlag::new() }
    }

    pub(super) fn push(&self, block: Block, wal_thread: &Thread) {
        let is_deferrable = block.is_deferrable(self.policy);
        self.blocks.push(block);
        if !is_deferrable || self.sleep.must_wake() {
            wal_thread.unpark();
        }
    }

    /// For a shard that drains the queue itself. Its blocks must not overtake earlier ones.
    pub(super) fn push_without_waking(&self, block: Block) {
        self.blocks.push(block);
    }

    /// Passes all queued blocks to `take`. Returns how many were deferrable.
    pub(super) fn drain(&self, mut take: impl FnMut(Block)) -> usize {
        let mut deferrable = 0;
        while let Some(block) = self.blocks.pop() {
            deferrable += usize::from(block.is_deferrable(self.policy));
            take(block);
        }
        deferrable
    }

    /// Parks the WAL thread until a block has to be written, or for at most `timeout`.
    pub(super) fn wait(&self, timeout: Duration, polls: bool) {
        if !polls {
            self.sleep.announce();
        }
        // Waiting for an fsync may have consumed an unpark that was meant for new blocks.
        if self.blocks.is_empty() {
            thread::park_timeout(if polls { timeout.min(POLL_INTERVAL) } else { timeout });
        }
        self.sleep.awake();
    }
}

/// Decides whether deferrable blocks arrive often enough that polling saves wake-ups.
#[derive(Debug, Default)]
pub(super) struct PollPolicy {
    last_block_at: Option<Moment>,
}

impl PollPolicy {
    /// Call with the result of each [`BlockQueue::drain`].
    pub(super) fn should_poll(&mut self, blocks: usize, now: Moment) -> bool {
        if blocks == 0 {
            return false;
        }
        let previous = self.last_block_at.replace(now);
        blocks > 1 || previous.is_some_and(|at| now.since(at) < POLL_INTERVAL * 3 / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The thread's wake-ups in two seconds, if each shard seals a block every 5 ms of the first.
    fn wakeups(shards: u64) -> usize {
        let (mut policy, mut poll_at, mut queued, mut count) = (PollPolicy::default(), None, 0, 0);
        for now in (0..2_000_000).step_by(50).map(Moment) {
            queued += usize::from(now.0 < 1_000_000 && now.0 % (5000 / shards) == 0);
            if poll_at.map_or(queued > 0, |at| at <= now) {
                poll_at = policy.should_poll(queued, now).then(|| now + POLL_INTERVAL);
                (queued, count) = (0, count + 1);
            }
        }
        count
    }

    #[test]
    fn wakeups_do_not_grow_with_the_shard_count() {
        assert_eq!(wakeups(1), 200);
        for shards in [4, 20, 100] {
            assert!(wakeups(shards) <= 255, "{shards} shards: {}", wakeups(shards));
        }
    }
}
