//! Counters and latency histograms of the measurement window.

use std::net::SocketAddr;

use hdrhistogram::Histogram;

use super::plan::Plan;
use super::report::ErrorCounts;
use crate::cpu::ThreadLoad;
use crate::link::LinkError;
use crate::protocol::Answer;
use crate::series::{Recorder, latency_histogram};
use crate::workload::OPERATIONS_MAX;

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    /// When it should have been sent: latency counts from here.
    pub(super) scheduled_at: u64,
    /// When it was sent: service time counts from here.
    pub(super) sent_at: u64,
    /// The key's number.
    pub(super) key: u64,
    /// The index among the workload's operations.
    pub(super) op: u8,
    /// Whether an earlier request of the operation has been answered.
    pub(super) is_follow_up: bool,
}

/// The measurement window, in nanoseconds. A request counts if it is due within it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MeasurementWindow {
    pub(super) start: u64,
    /// Exclusive; `u64::MAX` if the run is limited by the number of requests.
    pub(super) end: u64,
}

impl MeasurementWindow {
    /// The window until the run starts.
    pub(super) const NEVER: Self = Self { start: u64::MAX, end: u64::MAX };
}

/// Counts and latencies of one worker, or merged over all workers.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) window: MeasurementWindow,
    /// Whether requests follow a fixed schedule, so that service time is recorded besides latency.
    open_loop: bool,
    /// Whether the time series shows deliveries of messages instead of replies.
    is_messaging: bool,
    /// Whether every operation is a lookup, so that the time series has a hit ratio.
    is_look_aside: bool,
    /// By operation: the time from when a request was due until its answer.
    pub(super) latency: Vec<Histogram<u64>>,
    /// By operation: the time from when a request was sent until its answer.
    pub(super) service_time: Vec<Histogram<u64>>,
    /// The time from when a message was due until a consumer got it.
    pub(super) delivery_latency: Histogram<u64>,
    /// How late requests were sent although a connection was free.
    pub(super) send_lag: Histogram<u64>,
    /// Requests that waited because every pipeline was full.
    pub(super) sends_delayed_by_full_pipelines: u64,
    /// Requests that found no key. They count as successful.
    pub(super) misses: u64,
    pub(super) moved_redirects: u64,
    /// The failures that are counted as they occur; the report derives the others.
    pub(super) errors: ErrorCounts,
    /// Requests without an answer; their age at the end is among the latencies.
    pub(super) unanswered_by_op: [u64; OPERATIONS_MAX],
    /// Requests that were sent and failed in any way.
    pub(super) errors_by_op: [u64; OPERATIONS_MAX],
    /// When waiting for the unanswered requests timed out.
    pub(super) timed_out_at: u64,
    /// Connections that were open at the end; 0 unless all requests were answered by then.
    pub(super) open_connections: u64,
    /// When the last counted answer came.
    pub(super) last_answer_at: u64,
    /// Answers so far, to detect a stall; includes those outside the window.
    pub(super) answer_count: u64,
    /// The highest load of any thread.
    pub(super) thread_load: ThreadLoad,
    /// Present while a worker runs.
    pub(super) series: Option<Recorder>,
    /// Answers with the same due time and arrival time, which are not yet in a histogram.
    unrecorded_answers: SimultaneousAnswers,
}

/// Answers with the same latency, counted so that they enter a histogram together.
#[derive(Clone, Copy, Debug, Default)]
struct SimultaneousAnswers {
    scheduled_at: u64,
    count_by_op: [u32; OPERATIONS_MAX],
}

impl Tally {
    pub(super) fn of(plan: &Plan, window: MeasurementWindow) -> Self {
        let workload = &plan.workload;
        let tally = Self::new(window, plan.is_open_loop(), workload.operations.len());
        Self {
            is_messaging: workload.messaging().is_some(),
            is_look_aside: workload.is_look_aside(),
            ..tally
        }
    }

    fn new(window: MeasurementWindow, open_loop: bool, operation_count: usize) -> Self {
        Self {
            window,
            open_loop,
            is_messaging: false,
            is_look_aside: false,
            latency: vec![latency_histogram(); operation_count],
            service_time: vec![latency_histogram(); if open_loop { operation_count } else { 0 }],
            delivery_latency: latency_histogram(),
            send_lag: latency_histogram(),
            sends_delayed_by_full_pipelines: 0,
            misses: 0,
            moved_redirects: 0,
            errors: ErrorCounts::default(),
            unanswered_by_op: [0; OPERATIONS_MAX],
            errors_by_op: [0; OPERATIONS_MAX],
            timed_out_at: 0,
            open_connections: 0,
            last_answer_at: 0,
            answer_count: 0,
            thread_load: ThreadLoad::default(),
            series: None,
            unrecorded_answers: SimultaneousAnswers::default(),
        }
    }

    #[inline]
    pub(super) fn in_series(&mut self, record: impl FnOnce(&mut Recorder)) {
        if let Some(series) = &mut self.series {
            record(series);
        }
    }

    pub(super) fn is_in_measurement_window(&self, due: u64) -> bool {
        (self.window.start..self.window.end).contains(&due)
    }

    /// Records an answer that arrived at `now`. [`Self::flush_answers_to_histograms`] must follow,
    /// with the same `now`. Outside the measurement window it counts only as progress. A failure
    /// records no latency.
    #[inline]
    pub(super) fn record(&mut self, request: &InFlight, answer: Answer<'_>, now: u64) {
        self.answer_count += 1;
        if !self.is_in_measurement_window(request.scheduled_at) {
            return;
        }
        if self.is_look_aside {
            self.in_series(|series| series.record_lookup(now, matches!(answer, Answer::Value(_))));
        }
        match answer {
            Answer::Done | Answer::Value(_) => {}
            Answer::Absent => self.misses += 1,
            other => return self.record_failure(request.op, other, now),
        }
        self.last_answer_at = now;
        if self.open_loop {
            let op = request.op as usize;
            let micros = elapsed_micros(now, request.scheduled_at);
            if !self.is_messaging {
                self.in_series(|series| series.record(now, micros, 1));
            }
            self.latency[op].saturating_record(micros);
            self.service_time[op].saturating_record(elapsed_micros(now, request.sent_at));
            return;
        }
        // Pipelined requests share their timestamps, so they are recorded together.
        if request.scheduled_at != self.unrecorded_answers.scheduled_at {
            self.flush_answers_to_histograms(now);
            self.unrecorded_answers.scheduled_at = request.scheduled_at;
        }
        self.unrecorded_answers.count_by_op[request.op as usize] += 1;
    }

    /// As [`Self::record`], for a command that waits by design. That wait is no latency of the
    /// target, so it stays out of the time series.
    pub(super) fn record_blocking(&mut self, request: &InFlight, answer: Answer<'_>, now: u64) {
        let series = self.series.take_if(|_| answer.is_success());
        self.record(request, answer, now);
        self.series = self.series.take().or(series);
    }

    /// Records a message that a consumer got at `now`.
    pub(super) fn record_delivery(&mut self, scheduled_at: u64, now: u64) {
        self.answer_count += 1;
        if self.is_in_measurement_window(scheduled_at) {
            let micros = elapsed_micros(now, scheduled_at);
            self.delivery_latency.saturating_record(micros);
            self.in_series(|series| series.record(now, micros, 1));
            self.last_answer_at = now;
        }
    }

    /// Counts a broken connection. Fails if it `is_fatal`.
    pub(super) fn record_disconnect(
        &mut self,
        address: SocketAddr,
        error: &LinkError,
        is_fatal: bool,
    ) -> Result<(), String> {
        let text = format!("{address}: {error}");
        self.errors.disconnects += 1;
        self.keep_first_error(&text);
        if is_fatal { Err(text) } else { Ok(()) }
    }

    /// Records a request that timed out at `now`. Its age counts as its latency, since omitting it
    /// would hide the slowest requests.
    pub(super) fn record_timeout(&mut self, request: &InFlight, now: u64) {
        if !self.is_in_measurement_window(request.scheduled_at) {
            return;
        }
        let op = request.op as usize;
        self.unanswered_by_op[op] += 1;
        self.errors_by_op[op] += 1;
        self.timed_out_at = now;
        self.in_series(|series| series.record_error(now));
        self.latency[op].saturating_record(elapsed_micros(now, request.scheduled_at));
        if self.open_loop {
            self.service_time[op].saturating_record(elapsed_micros(now, request.sent_at));
        }
    }

    /// Moves the group of answers that arrived at `now` into the histograms.
    #[inline]
    pub(super) fn flush_answers_to_histograms(&mut self, now: u64) {
        let value = elapsed_micros(now, self.unrecorded_answers.scheduled_at);
        for (count, histogram) in
            self.unrecorded_answers.count_by_op.iter_mut().zip(&mut self.latency)
        {
            if *count > 0 {
                histogram.saturating_record_n(value, u64::from(*count));
                if let Some(series) = &mut self.series {
                    series.record(now, value, u64::from(*count));
                }
                *count = 0;
            }
        }
    }

    /// Counts an unknown outcome, an error reply or a lost connection, and keeps the first message.
    #[cold]
    fn record_failure(&mut self, op: u8, answer: Answer<'_>, now: u64) {
        self.errors_by_op[usize::from(op)] += 1;
        self.in_series(|series| series.record_error(now));
        let text = match answer {
            Answer::Unknown(text) => {
                self.errors.unknown += 1;
                text
            }
            Answer::Refused(text) => {
                self.errors.refused += 1;
                text
            }
            _ => {
                self.errors.lost += 1;
                b"the connection closed before the reply"
            }
        };
        self.keep_first_error(String::from_utf8_lossy(&text[..text.len().min(200)]).trim());
    }

    /// Stores `error` if it is the first.
    pub(super) fn keep_first_error(&mut self, error: &str) {
        self.errors.first.get_or_insert_with(|| error.to_owned());
    }

    /// Requests that succeeded.
    pub(super) fn successful_requests(&self) -> u64 {
        (0..self.latency.len()).map(|op| self.successful_requests_of(op)).sum()
    }

    /// Requests of one kind that succeeded.
    pub(super) fn successful_requests_of(&self, op: usize) -> u64 {
        self.latency[op].len() - self.unanswered_by_op[op]
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let pairs = self.latency.iter_mut().zip(&other.latency);
        let pairs = pairs.chain(self.service_time.iter_mut().zip(&other.service_time));
        let pairs = pairs.chain([(&mut self.delivery_latency, &other.delivery_latency)]);
        for (mine, theirs) in pairs.chain([(&mut self.send_lag, &other.send_lag)]) {
            // Cannot fail: all histograms have the same bounds.
            mine.add(theirs).unwrap_or_default();
        }
        self.sends_delayed_by_full_pipelines += other.sends_delayed_by_full_pipelines;
        self.thread_load = self.thread_load.max(other.thread_load);
        self.misses += other.misses;
        self.moved_redirects += other.moved_redirects;
        self.errors.refused += other.errors.refused;
        self.errors.unknown += other.errors.unknown;
        self.errors.lost += other.errors.lost;
        for op in 0..OPERATIONS_MAX {
            self.unanswered_by_op[op] += other.unanswered_by_op[op];
            self.errors_by_op[op] += other.errors_by_op[op];
        }
        self.timed_out_at = self.timed_out_at.max(other.timed_out_at);
        self.errors.unsent += other.errors.unsent;
        self.errors.disconnects += other.errors.disconnects;
        self.open_connections += other.open_connections;
        self.errors.first = self.errors.first.take().or_else(|| other.errors.first.clone());
        self.last_answer_at = self.last_answer_at.max(other.last_answer_at);
    }
}

/// Elapsed microseconds, at least 1, which is the histogram's resolution.
#[inline]
fn elapsed_micros(now: u64, then: u64) -> u64 {
    (now.saturating_sub(then) / 1000).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mix::Op;

    fn request(scheduled_at: u64, sent_at: u64, op: Op) -> InFlight {
        InFlight { scheduled_at, sent_at, key: 0, op: op as u8, is_follow_up: false }
    }

    #[test]
    fn only_requests_of_the_window_count_by_when_they_were_due() {
        let mut tally = Tally::new(MeasurementWindow { start: 1000, end: 5000 }, false, 4);
        for due in [999, 1000, 4999, 5000] {
            tally.record(&request(due, due, Op::Get), Answer::Done, 9_000_000);
        }
        tally.flush_answers_to_histograms(9_000_000);
        assert_eq!((tally.successful_requests(), tally.answer_count), (2, 4));
        assert_eq!(tally.latency[0].max(), 8999);
    }

    #[test]
    fn simultaneous_answers_are_recorded_together_per_operation() {
        let mut tally = Tally::new(MeasurementWindow { start: 0, end: u64::MAX }, false, 4);
        for (due, op) in [(0, Op::Get), (0, Op::Delete), (0, Op::Get), (50_000, Op::Get)] {
            tally.record(&request(due, due, op), Answer::Absent, 100_000);
        }
        tally.flush_answers_to_histograms(100_000);
        assert_eq!((tally.latency[0].len(), tally.latency[3].len()), (3, 1));
        assert_eq!((tally.latency[0].min(), tally.latency[0].max()), (50, 100));
        assert_eq!(tally.misses, 4);
    }

    #[test]
    fn open_loop_counts_latency_from_when_it_was_due_and_service_from_when_it_was_sent() {
        let mut tally = Tally::new(MeasurementWindow { start: 0, end: u64::MAX }, true, 4);
        tally.record(&request(1_000_000, 3_000_000, Op::Set), Answer::Done, 4_000_000);
        assert_eq!((tally.latency[1].max(), tally.service_time[1].max()), (3001, 1000));
    }

    #[test]
    fn errors_do_not_count_as_operations() {
        let mut tally = Tally::new(MeasurementWindow { start: 0, end: u64::MAX }, false, 4);
        for answer in [Answer::Refused(b"ERR one"), Answer::Unknown(b"two"), Answer::Lost] {
            tally.record(&request(1, 1, Op::Get), answer, 2);
        }
        let counts = (
            tally.successful_requests(),
            tally.errors.refused,
            tally.errors.unknown,
            tally.errors.lost,
        );
        assert_eq!(counts, (0, 1, 1, 1));
        assert_eq!(tally.errors.first.as_deref(), Some("ERR one"));
    }
}
