//! A flag that says whether a queue's reader sleeps, so that writers wake it only when needed.
//!
//! A wake-up is a system call, and usually the reader is awake and will check the queue anyway. The
//! reader sets the flag and then checks the queue once more; the writer pushes and then checks the
//! flag. Both are store-then-load, which processors may reorder unless both sides are sequentially
//! consistent: with a weaker ordering a wake-up can be lost. The test `sleep_flag` tries every
//! interleaving with loom.

#[cfg(loom)]
use loom::sync::atomic::{AtomicBool, Ordering::SeqCst, fence};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicBool, Ordering::SeqCst, fence};

/// Whether the reader of a queue sleeps, or is about to.
#[derive(Debug)]
pub(crate) struct SleepFlag(AtomicBool);

impl SleepFlag {
    /// Creates the flag in the awake state.
    #[allow(clippy::new_without_default, reason = "loom's atomics have no constant default")]
    pub(crate) fn new() -> Self {
        Self(AtomicBool::new(false))
    }

    /// Marks the reader as sleeping. It must check its queue once more before it really sleeps.
    pub(crate) fn announce(&self) {
        self.0.store(true, SeqCst);
        fence(SeqCst);
    }

    /// Marks the reader as awake: it will check its queue.
    pub(crate) fn awake(&self) {
        self.0.store(false, SeqCst);
    }

    /// Whether a writer that has just pushed must wake the reader. Clears the flag, so it is true
    /// for only one of several writers.
    pub(crate) fn must_wake(&self) -> bool {
        fence(SeqCst);
        self.0.load(SeqCst) && self.0.swap(false, SeqCst)
    }
}
