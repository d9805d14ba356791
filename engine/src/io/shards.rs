//! The shards of a node, each behind a lock that its own thread holds while it is awake.
//!
//! While it sleeps siblings may execute commands there. They only take what is free, and for one
//! command. So a thread waits for no lock but its own, no two wait for each other, and who wakes
//! waits for one command at most.

use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

use crate::shard::{Shard, Sibling, Siblings};

/// All shards of a node, by number.
#[derive(Debug)]
pub(super) struct Shards(Box<[Padded]>);

/// Neighbours in memory must not share a line of the cache.
#[derive(Debug)]
#[repr(align(128))]
struct Padded(Mutex<Shard>);

impl Shards {
    /// They stay until the process ends: giving back millions of entries one by one takes seconds.
    pub(super) fn stay(shards: impl IntoIterator<Item = Shard>) -> &'static Self {
        Box::leak(Box::new(Self(
            shards.into_iter().map(|shard| Padded(Mutex::new(shard))).collect(),
        )))
    }

    /// A shard that nobody has.
    fn free(&self, index: u16) -> Option<MutexGuard<'_, Shard>> {
        match self.0[usize::from(index)].0.try_lock() {
            Ok(shard) => Some(shard),
            // A panic has ended the process already.
            Err(TryLockError::Poisoned(shard)) => Some(shard.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

/// A thread's own shard, and its siblings.
#[derive(Debug)]
pub(super) struct OwnShard {
    shards: &'static Shards,
    index: u16,
    held: Option<MutexGuard<'static, Shard>>,
}

impl OwnShard {
    pub(super) fn new(shards: &'static Shards, index: u16) -> Self {
        Self { shards, index, held: None }
    }

    /// The shard, once nobody else has it.
    #[inline]
    pub(super) fn hold(&mut self) -> &mut Shard {
        let place = &self.shards.0[usize::from(self.index)].0;
        self.held.get_or_insert_with(|| place.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lets siblings have the shard until it is needed again.
    #[inline]
    pub(super) fn let_go(&mut self) {
        if self.shards.0.len() > 1 {
            self.held = None;
        }
    }

    /// Lets the shard take a turn.
    pub(super) fn turn(&mut self) {
        let mut siblings = Free { shards: self.shards, taken: None };
        self.hold().turn_beside(&mut siblings);
    }
}

/// The siblings that are free when they are asked for, one at a time.
struct Free<'a> {
    shards: &'a Shards,
    taken: Option<MutexGuard<'a, Shard>>,
}

impl Siblings for Free<'_> {
    #[inline]
    fn take(&mut self, index: u16) -> Option<Sibling<'_>> {
        self.taken = None;
        self.taken = self.shards.free(index);
        self.taken.as_deref_mut().map(Shard::as_sibling)
    }

    #[inline]
    fn release(&mut self) {
        self.taken = None;
    }
}
