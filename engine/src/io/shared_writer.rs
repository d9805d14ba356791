//! The WAL writer, which the WAL thread lends to the shards while it sleeps.
//!
//! A shard appends its turn's block itself, because waking the WAL thread and being woken by it
//! costs several times as much as the write. The WAL thread does all that needs an fsync, and all
//! writes while they are slow. It also notices if a shard's write blocks.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use piccolo_wal::Writer;

use super::clock::Clock;
use super::fs_directory::FsDirectory;

/// How often the WAL thread looks for a blocked write, while shards borrow the writer.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);
/// A write counts as blocked once the WAL thread has waited this long for it.
const BLOCKED_WRITE_TIME: Duration = Duration::from_millis(5);

pub(super) type FsWriter = Box<Writer<FsDirectory>>;

#[derive(Debug, Default)]
pub(super) struct SharedWriter {
    state: Mutex<State>,
    has_changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// `None` while a thread uses it.
    writer: Option<FsWriter>,
    /// The shard that has borrowed it last.
    borrower: usize,
    /// No shard may borrow it: writes are slow, or the WAL thread wants it back.
    is_reserved: bool,
    /// A shard has borrowed it since the WAL thread last had it.
    was_borrowed: bool,
    /// The WAL thread wakes up within [`WATCH_INTERVAL`].
    is_watched: bool,
    /// A notification is a system call, even if no thread waits.
    waiting_threads: usize,
}

/// The shards' side.
impl SharedWriter {
    /// Borrows the writer, unless `is_written` becomes true or `timeout` passes first. Wakes the
    /// WAL thread if that has to write instead.
    pub(super) fn borrow(
        &self,
        (shard, wal_thread): (usize, &Thread),
        (clock, timeout): (Clock, Duration),
        is_written: impl Fn() -> bool,
    ) -> Option<FsWriter> {
        let (mut state, mut deadline) = (self.lock(), None);
        while !is_written() {
            if state.is_reserved {
                if deadline.is_none() || state.writer.is_some() {
                    wal_thread.unpark();
                }
            } else if let Some(writer) = state.writer.take() {
                (state.borrower, state.was_borrowed) = (shard, true);
                if !std::mem::replace(&mut state.is_watched, true) {
                    wal_thread.unpark();
                }
                return Some(writer);
            }
            let now = clock.now().moment;
            let left = deadline.get_or_insert(now + timeout).since(now);
            if left.is_zero() {
                break;
            }
            state = self.wait(state, left);
        }
        None
    }

    /// Returns a borrowed writer. After a write that `was_slow`, the WAL thread does the next one.
    pub(super) fn give_back(&self, writer: FsWriter, was_slow: bool) {
        let mut state = self.lock();
        state.is_reserved |= was_slow;
        state.writer = Some(writer);
        self.notify(&state);
    }
}

/// The WAL thread's side.
impl SharedWriter {
    /// Tells the waiting shards that more blocks are written.
    pub(super) fn on_written(&self) {
        self.notify(&self.lock());
    }

    /// Sleeps for at most `timeout`, while the shards may borrow the writer unless it `is_slow`.
    /// Calls `on_blocked` with a shard that does not give it back in time.
    pub(super) fn lend(
        &self,
        (writer, is_slow): (FsWriter, &mut bool),
        timeout: Duration,
        on_blocked: impl Fn(usize),
    ) -> FsWriter {
        let mut state = self.lock();
        let is_watched = std::mem::take(&mut state.was_borrowed);
        (state.writer, state.is_reserved, state.is_watched) = (Some(writer), *is_slow, is_watched);
        self.notify(&state);
        drop(state);
        thread::park_timeout(if is_watched { timeout.min(WATCH_INTERVAL) } else { timeout });
        let mut state = self.lock();
        *is_slow = std::mem::replace(&mut state.is_reserved, true);
        loop {
            if let Some(writer) = state.writer.take() {
                return writer;
            }
            state = self.wait(state, BLOCKED_WRITE_TIME);
            if state.writer.is_none() {
                let shard = state.borrower;
                drop(state);
                on_blocked(shard);
                (*is_slow, state) = (true, self.lock());
            }
        }
    }
}

impl SharedWriter {
    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic would have aborted the process already.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, mut state: MutexGuard<'a, State>, time: Duration) -> MutexGuard<'a, State> {
        state.waiting_threads += 1;
        let woken = self.has_changed.wait_timeout(state, time);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        state.waiting_threads -= 1;
        state
    }

    fn notify(&self, state: &State) {
        if state.waiting_threads > 0 {
            self.has_changed.notify_all();
        }
    }
}
