//! The shards of a node, each behind a mutex that its own thread holds while it is awake.
//!
//! While the thread sleeps, siblings may execute commands on its shard. They only use `try_lock`,
//! and hold the lock for one command. So a thread blocks on no lock but its own, there is no
//! deadlock, and a thread that wakes up waits for at most one command.

use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

use piccolo_core::shard::{Shard, Sibling, Siblings};

use super::wal_thread::ShardWalChannelEnd;

/// All shards of a node, by number.
#[derive(Debug)]
pub(super) struct Shards(Box<[CachePaddedShard]>);

/// One shard behind its mutex, aligned so that neighbors share no cache line (false sharing).
#[derive(Debug)]
#[repr(align(128))]
struct CachePaddedShard(Mutex<Shard>);

impl Shards {
    /// Leaks the shards: freeing millions of entries one by one at exit would take seconds.
    pub(super) fn leak(shards: impl IntoIterator<Item = Shard>) -> &'static Self {
        Box::leak(Box::new(Self(
            shards.into_iter().map(|shard| CachePaddedShard(Mutex::new(shard))).collect(),
        )))
    }

    /// Locks a shard if no other thread holds it.
    fn try_lock(&self, index: u16) -> Option<MutexGuard<'_, Shard>> {
        match self.0[usize::from(index)].0.try_lock() {
            Ok(shard) => Some(shard),
            // A panic would have aborted the process already.
            Err(TryLockError::Poisoned(shard)) => Some(shard.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

/// A [`ThreadShardHandle`] without its lock, which another thread can take over.
#[derive(Debug)]
pub(super) struct UnlockedShardHandle {
    shards: &'static Shards,
    index: u16,
}

impl UnlockedShardHandle {
    pub(super) fn for_this_thread(self) -> ThreadShardHandle {
        ThreadShardHandle::new(self.shards, self.index)
    }
}

/// A thread's own shard, and its siblings.
#[derive(Debug)]
pub(super) struct ThreadShardHandle {
    shards: &'static Shards,
    index: u16,
    /// The lock on the thread's own shard; `None` while it is released for the siblings.
    guard: Option<MutexGuard<'static, Shard>>,
}

impl ThreadShardHandle {
    pub(super) fn new(shards: &'static Shards, index: u16) -> Self {
        Self { shards, index, guard: None }
    }

    /// Locks the thread's own shard, unless it holds the lock already.
    #[inline]
    pub(super) fn lock(&mut self) -> &mut Shard {
        let mutex = &self.shards.0[usize::from(self.index)].0;
        self.guard.get_or_insert_with(|| mutex.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Unlocks the shard so that siblings can use it. A node's only shard stays locked.
    #[inline]
    pub(super) fn unlock(&mut self) {
        if self.shards.0.len() > 1 {
            self.guard = None;
        }
    }

    pub(super) fn into_unlocked(self) -> UnlockedShardHandle {
        UnlockedShardHandle { shards: self.shards, index: self.index }
    }

    /// Locks the shard permanently, so that no sibling writes to it after its last WAL block.
    #[expect(clippy::mem_forget, reason = "the process is about to exit")]
    pub(super) fn lock_forever(mut self) {
        self.lock();
        std::mem::forget(self.guard);
    }

    /// Runs one turn of the shard.
    pub(super) fn turn(&mut self, wal: Option<&ShardWalChannelEnd>) {
        let mut siblings = UnlockedSiblings { shards: self.shards, wal, locked_sibling: None };
        self.lock().turn_with_siblings(&mut siblings);
    }
}

/// Access to siblings that are not locked at the moment, one at a time.
struct UnlockedSiblings<'a> {
    shards: &'a Shards,
    wal: Option<&'a ShardWalChannelEnd>,
    locked_sibling: Option<MutexGuard<'a, Shard>>,
}

impl Siblings for UnlockedSiblings<'_> {
    #[inline]
    fn take(&mut self, index: u16) -> Option<Sibling<'_>> {
        self.locked_sibling = None;
        self.locked_sibling = self.shards.try_lock(index);
        self.locked_sibling.as_deref_mut().map(Shard::as_sibling)
    }

    #[inline]
    fn release(&mut self) {
        if let Some((wal, sibling)) = self.wal.zip(self.locked_sibling.as_deref_mut()) {
            wal.queue_blocks(sibling, false);
        }
        self.locked_sibling = None;
    }
}
