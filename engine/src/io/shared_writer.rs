//! The WAL writer, which a shard uses itself if its replies must wait for a write.
//!
//! Waking the WAL thread in each turn would cost more than the write. That thread still does all
//! that needs an fsync. It takes the writer out meanwhile, so that a shard can stop waiting.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::Writer;
use piccolo_wal::message::DiskFault;

use super::clock::Clock;
use super::fs_directory::FsDirectory;

pub(super) type FsWriter = Box<Writer<FsDirectory>>;

#[derive(Debug, Default)]
pub(super) struct SharedWriter {
    state: Mutex<State>,
    was_lent: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// `None` while the WAL thread works.
    writer: Option<FsWriter>,
    waiting_shards: usize,
    /// For the waiting shards, since the WAL thread may take the writer again before they wake up.
    written_block_seqs: Vec<u64>,
}

impl SharedWriter {
    /// Lets the shards use the writer while the WAL thread does `sleep`.
    pub(super) fn lend(&self, mut writer: FsWriter, sleep: impl FnOnce()) -> FsWriter {
        let mut state = self.lock();
        if state.waiting_shards > 0 {
            writer.keep_written_blocks();
            writer.written_block_seqs().clone_into(&mut state.written_block_seqs);
            self.was_lent.notify_all();
        }
        state.writer = Some(writer);
        drop(state);
        sleep();
        self.lock().writer.take().expect("only the WAL thread takes the writer")
    }

    /// Calls `write` whenever the writer is available, until the kernel has this block of the
    /// shard. Fails if the disk does, or after `timeout`.
    pub(super) fn write_until(
        &self,
        (shard, block_seq): (usize, u64),
        (clock, timeout): (Clock, Duration),
        mut write: impl FnMut(&mut FsWriter, Moment),
    ) -> Result<(), DiskFault> {
        let (mut state, mut now) = (self.lock(), clock.now().moment);
        let deadline = now + timeout;
        loop {
            if let Some(writer) = &mut state.writer {
                writer.keep_written_blocks();
                write(writer, now);
                if writer.written_block_seqs()[shard] >= block_seq {
                    return Ok(());
                }
                writer.failure().map_or(Ok(()), Err)?;
            } else if state.written_block_seqs.get(shard) >= Some(&block_seq) {
                return Ok(());
            }
            if deadline <= now {
                return Err(DiskFault::Stalled);
            }
            state.waiting_shards += 1;
            let woken = self.was_lent.wait_timeout(state, deadline.since(now));
            (state, now) = (woken.unwrap_or_else(PoisonError::into_inner).0, clock.now().moment);
            state.waiting_shards -= 1;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic would have aborted the process already.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
