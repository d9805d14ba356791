//! Merges the ticks of the worker threads on a thread of its own, so that no worker waits for it.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use super::history::History;
use super::{Interval, LATENCY_MICROS_MAX, SeriesWriter, TICK_NANOS, TimeSeries};
use crate::clock;
use crate::events::{Tracker, Watch};

/// Maximum ticks that wait for the collector; then the workers wait.
const QUEUED_TICKS_MAX: usize = 4096;

/// The thread that builds a [`TimeSeries`].
#[derive(Debug)]
pub(crate) struct Collector(JoinHandle<TimeSeries>);

impl Collector {
    /// Begins a series at the monotonic time `start`, with a recorder for each worker thread.
    pub(crate) fn start(
        start: u64,
        thread_count: usize,
        mut writer: Option<SeriesWriter>,
    ) -> (Self, Vec<Recorder>) {
        if let Some(writer) = &mut writer {
            writer.start_unix_nanos = clock::unix_nanos() + start - clock::monotonic_nanos();
        }
        let (sender, receiver) = sync_channel(QUEUED_TICKS_MAX);
        let recorder = |thread| Recorder {
            sender: sender.clone(),
            thread,
            start,
            tick: Interval::starting_at(0, 3),
        };
        let recorders = (0..thread_count).map(recorder).collect();
        let collect = move || {
            let (mut history, mut tracker) = (History::new(), Tracker::default());
            let watch = writer.as_mut().and_then(|writer| writer.cluster.take()).map(Watch::start);
            merge_ticks(&receiver, thread_count, |tick| {
                for (at, members) in watch.iter().flat_map(Watch::take) {
                    tracker.observe(at.saturating_sub(start), members);
                }
                tracker.push(tick);
                history.push(tick);
                if let Some(writer) = &mut writer {
                    writer.push(tick, &tracker);
                }
            });
            if let Some(writer) = &mut writer {
                writer.end_interval();
            }
            TimeSeries { events: tracker.events(), ..history.to_series() }
        };
        (Self(thread::spawn(collect)), recorders)
    }

    /// Waits until every recorder has been dropped.
    pub(crate) fn finish(self) -> TimeSeries {
        self.0.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Counts the replies of one thread. Times are monotonic nanoseconds. The series ends at the latest
/// time that any recorder was given.
#[derive(Debug)]
pub(crate) struct Recorder {
    sender: SyncSender<FinishedTick>,
    thread: usize,
    start: u64,
    tick: Interval,
}

impl Recorder {
    /// Records `count` successful requests of equal latency.
    #[inline]
    pub(crate) fn record(&mut self, now: u64, latency_micros: u64, count: u64) {
        self.advance(now);
        let micros = latency_micros.clamp(1, LATENCY_MICROS_MAX);
        self.tick.latency.record_n(micros, count).expect("the histogram resizes itself");
    }

    /// Counts an operation toward the hit ratio.
    pub(crate) fn record_lookup(&mut self, now: u64, is_hit: bool) {
        self.advance(now);
        self.tick.lookups += 1;
        self.tick.hits += u64::from(is_hit);
    }

    pub(crate) fn record_error(&mut self, now: u64) {
        self.advance(now);
        self.tick.errors += 1;
    }

    /// Must be called in each turn of the event loop, so that ticks without replies end too.
    #[inline]
    pub(crate) fn advance(&mut self, now: u64) {
        let elapsed = now.saturating_sub(self.start);
        if elapsed >= self.tick.start_nanos + TICK_NANOS {
            self.send_tick(elapsed - elapsed % TICK_NANOS);
        }
        self.tick.end_nanos = self.tick.end_nanos.max(elapsed);
    }

    #[cold]
    fn send_tick(&mut self, next_start_nanos: u64) {
        let tick = std::mem::replace(&mut self.tick, Interval::starting_at(next_start_nanos, 3));
        // Only a panic ends the collector early, and `finish` reports that.
        drop(self.sender.send(FinishedTick { thread: self.thread, tick, next_start_nanos }));
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.send_tick(u64::MAX);
    }
}

#[derive(Debug)]
struct FinishedTick {
    thread: usize,
    tick: Interval,
    /// The thread will record nothing before this time; `u64::MAX` if it has ended.
    next_start_nanos: u64,
}

/// Passes every tick to `sink`, in order, once all threads have finished it and the next one. The
/// last tick includes the rest of the run, which alone may be too short for a meaningful rate.
fn merge_ticks(
    receiver: &Receiver<FinishedTick>,
    thread_count: usize,
    mut sink: impl FnMut(&Interval),
) {
    let mut pending = BTreeMap::<u64, Interval>::new();
    let mut finished_until = vec![0; thread_count];
    let (mut start, mut latest) = (0, 0);
    for FinishedTick { thread, tick, next_start_nanos } in receiver {
        finished_until[thread] = next_start_nanos;
        let has_ended = next_start_nanos == u64::MAX;
        latest = latest.max(if has_ended { tick.end_nanos } else { next_start_nanos });
        pending.entry(tick.start_nanos).and_modify(|sum| sum.merge(&tick)).or_insert(tick);
        let complete_until = finished_until.iter().copied().fold(latest, u64::min);
        while start + 2 * TICK_NANOS <= complete_until {
            let tick = pending.remove(&start).unwrap_or_else(|| Interval::starting_at(start, 3));
            start += TICK_NANOS;
            sink(&Interval { end_nanos: start, ..tick });
        }
    }
    let mut last = Interval::starting_at(start, 3);
    for tick in pending.values() {
        last.merge(tick);
    }
    sink(&last);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::MILLISECOND;

    #[test]
    fn threads_are_merged_and_intervals_without_replies_appear() {
        let at = |millis: u64| (5000 + millis) * MILLISECOND;
        let (collector, mut recorders) = Collector::start(at(0), 2, None);
        recorders[0].record(at(10), 50, 3);
        recorders[0].record(at(450), 90, 1);
        recorders[0].record(at(501), 90, 1);
        recorders[1].record(at(99), 70, 1);
        recorders[1].record_error(at(200));
        drop(recorders);
        let points = collector.finish().points;
        let rows = points.iter().map(|point| {
            (point.operations, point.errors, point.latency_us.as_ref().map(|latency| latency.max))
        });
        let wanted = [(4, 0, Some(70)), (0, 0, None), (0, 1, None), (0, 0, None), (2, 0, Some(90))];
        assert_eq!(rows.collect::<Vec<_>>(), wanted);
        assert_eq!((points[4].start_seconds, points[4].seconds), (0.4, 0.101));
    }
}
