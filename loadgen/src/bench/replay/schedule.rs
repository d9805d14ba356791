//! The commands of a recording, each with the time at which it is due.
//!
//! A thread reads the file, so that a slow pipe delays no reply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use mio::Waker;

use super::file::{Batch, Recorded, Recording};
use super::{ReplaySummary, Speed};

/// If the recorded time falls by more, the clock was set, or two files were joined.
const DISORDER_MICROS_MAX: u64 = 1_000_000;

#[derive(Debug)]
pub(super) struct Schedule {
    speed: Speed,
    batches: Receiver<Batch>,
    /// Dropping it could cancel the reader's last wake-up.
    _waker: Arc<Waker>,
    commands: VecDeque<Recorded>,
    is_read: bool,
    /// The reader has had no command when one was needed.
    is_starved: bool,
    /// A recorded time in microseconds, and the monotonic time at which it is due.
    origin: Option<(u64, u64)>,
    /// The latest recorded time of a command that was taken, and when that was due.
    latest: (u64, u64),
}

impl Schedule {
    /// Continues after the `first` batch. `waker` is woken for each further one.
    pub(super) fn new(mut recording: Recording, first: Batch, speed: Speed, waker: Waker) -> Self {
        let ((sender, batches), waker) = (sync_channel(1), Arc::new(waker));
        let reader_waker = Arc::clone(&waker);
        thread::spawn(move || {
            let mut batch = first;
            loop {
                let is_last = batch.end.is_some();
                if sender.send(batch).is_err() || reader_waker.wake().is_err() || is_last {
                    return;
                }
                batch = recording.next_batch();
            }
        });
        let (commands, latest) = Default::default();
        let (is_read, is_starved) = (false, false);
        Self { speed, batches, _waker: waker, commands, is_read, is_starved, origin: None, latest }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.is_read && self.commands.is_empty()
    }

    /// The next command and when it is due, if it has been read.
    pub(super) fn peek(
        &mut self,
        now: u64,
        summary: &mut ReplaySummary,
    ) -> Option<(&Recorded, u64)> {
        while self.commands.is_empty() {
            let Ok(Batch { commands, skipped, end }) = self.batches.try_recv() else {
                self.is_starved = true;
                return None;
            };
            for skip in skipped {
                *summary.skipped.entry(skip).or_default() += 1;
            }
            (self.commands, self.is_read) = (commands, end.is_some());
            summary.stop_reason = end.and_then(Result::err);
        }
        let micros = self.commands[0].unix_micros;
        let Some(factor) = self.speed.0 else { return Some((&self.commands[0], now)) };
        if micros.saturating_add(DISORDER_MICROS_MAX) < self.latest.0 {
            self.origin = Some((micros, self.latest.1));
            self.latest.0 = micros;
        }
        let origin = self.origin.get_or_insert((micros, now));
        let nanos = micros.saturating_sub(origin.0) as f64 * 1000.0 / factor;
        let mut due = origin.1.saturating_add(nanos as u64).max(self.latest.1);
        // The wait for a line is no latency of the target.
        if std::mem::take(&mut self.is_starved) && due < now {
            (*origin, due) = ((micros, now), now);
        }
        Some((&self.commands[0], due))
    }

    /// Takes the command that [`Self::peek`] has returned with `due`.
    pub(super) fn take(&mut self, due: u64) -> Option<Recorded> {
        let recorded = self.commands.pop_front()?;
        self.latest = (recorded.unix_micros.max(self.latest.0), due);
        Some(recorded)
    }
}
