//! Wakes a thread that sleeps in `Poll::poll`, and skips the system call if the thread is awake.

use std::io;
use std::sync::Arc;

use mio::{Registry, Token, Waker};

use super::sleep_flag::SleepFlag;

/// The poll token of every thread's waker.
pub(super) const WAKER_TOKEN: Token = Token(usize::MAX);

/// Wakes a thread that sleeps in `Poll::poll`.
#[derive(Debug)]
pub(super) struct ThreadWaker {
    /// After announcing its sleep here, the thread must check its queues once more.
    pub(super) sleep: SleepFlag,
    waker: Waker,
}

impl ThreadWaker {
    pub(super) fn new(registry: &Registry) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { sleep: SleepFlag::new(), waker: Waker::new(registry, WAKER_TOKEN)? }))
    }

    /// Wakes the thread if it sleeps. Call this after pushing to one of its queues.
    pub(super) fn wake(&self) {
        if self.sleep.must_wake() {
            self.wake_unconditionally();
        }
    }

    /// For a queue that the thread does not check again before it sleeps.
    pub(super) fn wake_unconditionally(&self) {
        if let Err(error) = self.waker.wake() {
            // The eventfd is our own; if it fails, the thread cannot be reached any more.
            panic!("cannot wake a thread: {error}");
        }
    }
}

impl std::task::Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_unconditionally();
    }
}
