//! Keeps a shard running while its thread is blocked in a WAL write.
//!
//! The thread puts its worker aside for each write. If the write blocks, the WAL thread has nothing
//! else to do, so it takes the worker and runs its event loop until the write returns. Go's
//! scheduler treats a blocked system call in the same way.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mio::Events;

use super::{EVENTS_PER_POLL_MAX, Worker};
use crate::io::shards::{ThreadShardHandle, UnlockedShardHandle};
use crate::io::thread_waker::ThreadWaker;
use crate::io::wal_thread::{ShardWalChannelEnd, Standby};

#[derive(Debug)]
pub(super) struct WorkerStandby {
    /// `None` except during a write. The WAL thread holds the lock while it runs the worker.
    worker: Mutex<Option<Worker<UnlockedShardHandle>>>,
    is_writing: AtomicBool,
    waker: Arc<ThreadWaker>,
}

impl WorkerStandby {
    pub(super) fn register(wal: &ShardWalChannelEnd, waker: Arc<ThreadWaker>) -> Arc<Self> {
        let standby = Arc::new(Self { worker: Mutex::new(None), is_writing: false.into(), waker });
        wal.set_standby(standby.clone());
        standby
    }

    /// Calls `write`, during which the WAL thread may finish the worker's turn and run more.
    pub(super) fn cover(&self, worker: Worker, write: impl FnOnce()) -> Worker {
        self.is_writing.store(true, SeqCst);
        *self.lock() = Some(worker.map_shard(ThreadShardHandle::into_unlocked));
        write();
        self.is_writing.store(false, SeqCst);
        let mut worker = self.worker.try_lock().unwrap_or_else(|_| {
            self.waker.wake_unconditionally();
            self.lock()
        });
        let worker = worker.take().expect("the WAL thread puts the worker back");
        worker.map_shard(UnlockedShardHandle::for_this_thread)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Worker<UnlockedShardHandle>>> {
        // A panic would have aborted the process already.
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Standby for WorkerStandby {
    fn run_shard(&self) {
        let mut aside = self.lock();
        let Some(worker) = aside.take() else { return };
        let mut worker = worker.map_shard(UnlockedShardHandle::for_this_thread);
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        worker.finish_turn();
        while worker.exit_at.is_none() && self.is_writing.load(SeqCst) {
            worker.wait(&mut events, false);
            worker.run_turn(&events);
            if let Some(wal) = &worker.queues.wal {
                wal.queue_blocks(worker.shard.lock(), worker.exit_at.is_some());
            }
            worker.finish_turn();
        }
        *aside = Some(worker.map_shard(ThreadShardHandle::into_unlocked));
    }
}
