//! What the shards share with the threads that write RDB files: [`saves`] of the file in `dir`, and
//! [`downloads`] for `redis-cli --rdb`. Shards make the requests, and poll for the results.

pub mod downloads;
pub mod saves;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{MutexGuard, OnceLock};
use std::task::Waker;

use crate::interface::shared::{DelayingShards, Latest};
use crate::stats::counters::SharedCounters;
use downloads::{Content, Download, Parts};
use saves::{Purpose, SaveNumber, Saves};

const WAITING_DOWNLOADS_MAX: usize = 16;

/// A node's requests for RDB files.
#[derive(Debug, Default)]
pub struct RdbRequests {
    /// Wakes the thread that takes the requests. A node without one writes no RDB files.
    waker: OnceLock<Waker>,
    saves: OnceLock<Latest<Saves>>,
    downloads: Latest<VecDeque<Download>>,
    pauses_writes: AtomicBool,
    refuses_writes: AtomicBool,
    /// The shards whose changes arrive faster than an export reads them.
    pub(crate) shards_delaying_writes: DelayingShards,
}

impl RdbRequests {
    /// The requests of the node with these shards.
    pub fn of(shards: &[SharedCounters]) -> &Self {
        &shards[0].state.rdb
    }

    /// Accepts downloads from now on, and with `saves` also those.
    pub fn enable(&self, waker: Waker, saves: Option<Saves>) {
        self.waker.get_or_init(|| waker);
        if let Some(saves) = saves {
            *self.saves.get_or_init(Latest::default).lock() = saves;
        }
    }

    /// `None` unless the node keeps an RDB file. Do no I/O while holding the lock.
    pub fn saves(&self) -> Option<MutexGuard<'_, Saves>> {
        self.saves.get().map(Latest::lock)
    }

    /// See [`Saves::request`].
    pub fn request_save(&self, purpose: Purpose) -> Option<SaveNumber> {
        let number = self.saves()?.request(purpose);
        self.waker.get()?.wake_by_ref();
        Some(number)
    }

    /// `None` if too many downloads wait, or if no thread would take this one.
    pub(crate) fn request_download(&self, content: Content) -> Option<Parts> {
        let (waker, mut waiting) = (self.waker.get()?, self.downloads.lock());
        waiting.retain(Download::is_wanted);
        let (download, parts) =
            (waiting.len() < WAITING_DOWNLOADS_MAX).then(|| Download::new(content))?;
        waiting.push_back(download);
        waker.wake_by_ref();
        Some(parts)
    }

    /// Takes the oldest waiting download.
    pub fn next_download(&self) -> Option<Download> {
        self.downloads.lock().pop_front()
    }

    /// Makes each shard pause its clients' writes from its next turn on, for a final save.
    pub fn set_pauses_writes(&self, pauses: bool) {
        self.pauses_writes.store(pauses, SeqCst);
    }

    #[inline]
    pub(crate) fn pauses_writes(&self) -> bool {
        self.pauses_writes.load(SeqCst)
    }

    /// Makes each shard refuse writes from its next request of a backup on, and so before the cut.
    pub fn set_refuses_writes(&self, refuses: bool) {
        self.refuses_writes.store(refuses, SeqCst);
    }

    pub(crate) fn refuses_writes(&self) -> bool {
        self.refuses_writes.load(SeqCst)
    }
}

/// How many commands have changed keys or libraries in slots without followers.
pub fn change_count(shards: &[SharedCounters]) -> u64 {
    shards.iter().map(|shard| shard.state.unreplicated_changes.get()).sum()
}
