//! Divides a node's limit on unsynced bytes among its shards.
//!
//! Half of each shard's share is reserved for it. The other halves form a pool, from which any
//! shard borrows until its blocks are durable. So one busy shard may use half of the node's limit,
//! and yet never keeps the others from logging.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Checkpoints borrow until this fraction of the pool is in use. That is enough to start an early
/// fsync, for which they then wait.
const CHECKPOINT_POOL_DIVISOR: usize = 4;

/// Counts the unsynced bytes that the shards of a node have borrowed. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct UnsyncedPool(Arc<AtomicUsize>);

/// One shard's limit on unsynced bytes.
#[derive(Debug)]
pub(crate) struct UnsyncedLimit {
    reserved_bytes: usize,
    /// The reserved and the borrowed bytes.
    bytes: usize,
    pool: UnsyncedPool,
    pool_bytes: usize,
}

impl UnsyncedLimit {
    /// A limit that borrows nothing.
    pub(crate) fn fixed(bytes: usize) -> Self {
        Self { reserved_bytes: bytes, bytes, pool: UnsyncedPool::default(), pool_bytes: 0 }
    }

    /// The limit of one of `shards` shards with equal shares.
    pub(crate) fn pooled(share_bytes: usize, pool: UnsyncedPool, shards: u16) -> Self {
        let pooled_bytes = if shards > 1 { share_bytes / 2 } else { 0 };
        let pool_bytes = pooled_bytes.saturating_mul(shards.into());
        Self { pool, pool_bytes, ..Self::fixed(share_bytes - pooled_bytes) }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns or borrows bytes, so that the limit just covers `unsynced_bytes` if the pool allows.
    pub(crate) fn adjust_to(&mut self, unsynced_bytes: usize) {
        let wanted = unsynced_bytes.max(self.reserved_bytes);
        if wanted < self.bytes {
            self.pool.0.fetch_sub(self.bytes - wanted, Relaxed);
            self.bytes = wanted;
        } else if wanted > self.bytes {
            let borrow = |used: usize| self.pool_bytes.min(used + wanted - self.bytes).max(used);
            let used = self.pool.0.update(Relaxed, Relaxed, borrow);
            self.bytes += borrow(used) - used;
        }
    }

    pub(crate) fn may_borrow_for_checkpoints(&self) -> bool {
        self.pool.0.load(Relaxed) < self.pool_bytes / CHECKPOINT_POOL_DIVISOR
    }
}
