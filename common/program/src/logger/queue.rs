//! The bounded queue between the threads that log and the thread that writes standard error.
#![expect(clippy::disallowed_methods, reason = "the rate limit of the log runs on real time")]

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::Level;

use super::AuditRecord;
use super::format::LogFormat;
use super::refusal_limit::RefusalLimit;

/// Bytes of queued log lines from which further lines are dropped: about 10,000 lines.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Further bytes that only the audit records of changes may use.
const AUDIT_RESERVE_BYTES: usize = 4 << 20;

/// Lines that wait to be written. The lock is never held during a write.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The format of the log, for drop reports and fatal errors.
    pub(crate) format: LogFormat,
    state: Mutex<State>,
    /// Wakes the writer thread when a line is queued.
    line_queued: Condvar,
    /// Wakes the threads that wait in `flush` when a line is written.
    line_written: Condvar,
}

/// The lines that wait to be written and their counters, under the queue's mutex.
#[derive(Debug, Default)]
struct State {
    lines: VecDeque<String>,
    queued_bytes: usize,
    /// Lines dropped and not reported yet.
    unreported_drops: u64,
    /// Audit records of changes dropped and not reported yet.
    unreported_audit_drops: u64,
    refusals: RefusalLimit,
    /// Lines queued since the start.
    lines_queued: u64,
    /// Lines written since the start.
    lines_written: u64,
    /// `lines_written` when a flush last timed out.
    written_at_flush_timeout: Option<u64>,
}

impl Queue {
    pub(super) fn new(format: LogFormat) -> Self {
        let (line_queued, line_written) = (Condvar::new(), Condvar::new());
        Self { format, state: Mutex::default(), line_queued, line_written }
    }

    /// Queues a line without waiting. Once the queue is full, lines are dropped until it is empty
    /// again, so that the log has one gap instead of many.
    pub(crate) fn push(&self, line: String) {
        let mut state = self.lock();
        if state.unreported_drops > 0 || state.queued_bytes >= QUEUE_BYTES_MAX {
            state.unreported_drops += 1;
        } else {
            self.enqueue(&mut state, line);
        }
    }

    /// Queues the audit record of a change, even while other lines are dropped.
    pub(crate) fn push_audited_change(&self, line: String) {
        let mut state = self.lock();
        if state.queued_bytes >= QUEUE_BYTES_MAX + AUDIT_RESERVE_BYTES {
            state.unreported_audit_drops += 1;
        } else {
            self.enqueue(&mut state, line);
        }
    }

    /// Counts a refusal, and returns whether the rate limit allows a record of it. The caller then
    /// pushes that record, which wakes the writer thread to time the window.
    pub(crate) fn admit_refusal(&self, event: &'static str, now: Instant) -> bool {
        self.lock().refusals.admit(event, now)
    }

    /// Queues the reason for an exit, even if the queue is full, after a report of any drops.
    pub(super) fn push_fatal(&self, line: String) {
        let mut state = self.lock();
        self.report_suppressed(&mut state);
        self.report_dropped(&mut state);
        self.enqueue(&mut state, line);
    }

    /// Waits until the lines queued so far are written, and returns whether they are. Does not wait
    /// again if nothing was written since the last timeout. First queues a report of any dropped
    /// lines.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let mut state = self.lock();
        self.report_suppressed(&mut state);
        self.report_dropped(&mut state);
        if state.written_at_flush_timeout == Some(state.lines_written) {
            return false;
        }
        let target = state.lines_queued;
        let wait =
            self.line_written.wait_timeout_while(state, timeout, |now| now.lines_written < target);
        let (mut state, _) = wait.unwrap_or_else(PoisonError::into_inner);
        if state.lines_written < target {
            state.written_at_flush_timeout = Some(state.lines_written);
        }
        state.lines_written >= target
    }

    /// The loop of the writer thread: writes each queued line to `output`. One write per line keeps
    /// lines whole on a pipe that processes share.
    pub(super) fn write_forever(&self, mut output: impl Write) {
        loop {
            // If the output fails, there is nowhere to report it.
            output.write_all(self.pop().as_bytes()).unwrap_or_default();
            self.lock().lines_written += 1;
            self.line_written.notify_all();
        }
    }

    /// Waits for the next line and removes it. On an empty queue it first reports any drops.
    fn pop(&self) -> String {
        let mut state = self.lock();
        loop {
            let window_left = state.refusals.time_left(Instant::now());
            if window_left == Some(Duration::ZERO) && state.queued_bytes < QUEUE_BYTES_MAX {
                self.report_suppressed(&mut state);
            }
            if state.lines.is_empty() {
                self.report_dropped(&mut state);
            }
            if let Some(line) = state.lines.pop_front() {
                state.queued_bytes -= line.len();
                return line;
            }
            let wait = self.line_queued.wait_timeout(state, window_left.unwrap_or(Duration::MAX));
            state = wait.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Ends the window of the rate limit, and queues the counts of the refusals without a record.
    fn report_suppressed(&self, state: &mut State) {
        for (event, count) in state.refusals.close_window() {
            self.report_audit_gap(state, "suppressed", &format!("{count} {event}"));
        }
    }

    fn report_audit_gap(&self, state: &mut State, event: &'static str, detail: &str) {
        let record = AuditRecord::new(event, b"", "", detail.as_bytes());
        self.enqueue(state, self.format.format_audit_line(Level::WARN, &record));
    }

    /// If lines were dropped, queues a warning with their count and resets the count, after which
    /// `push` accepts lines again.
    fn report_dropped(&self, state: &mut State) {
        let dropped = std::mem::take(&mut state.unreported_drops);
        if dropped > 0 {
            let message = format!("log lines dropped while standard error was blocked: {dropped}");
            self.enqueue(state, self.format.format_line(Level::WARN, module_path!(), &message));
        }
        let dropped = std::mem::take(&mut state.unreported_audit_drops);
        if dropped > 0 {
            self.report_audit_gap(state, "dropped", &format!("{dropped} changes"));
        }
    }

    /// Appends the line whatever the size limit, and wakes the writer thread.
    fn enqueue(&self, state: &mut State, line: String) {
        state.queued_bytes += line.len();
        state.lines_queued += 1;
        state.lines.push_back(line);
        self.line_queued.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufRead, BufReader};
    use std::sync::Arc;
    use std::thread;

    use super::*;
    use crate::logger::refusal_limit::RECORDS_MAX;

    const LINE_BYTES: usize = 1024;
    /// More lines than the queue and a pipe hold together.
    const LINES: usize = 4 * QUEUE_BYTES_MAX / LINE_BYTES;

    /// A queue that has overflowed because its pipe is not read, and the lines of that pipe.
    fn overflowed() -> (Arc<Queue>, impl Iterator<Item = String>) {
        let (reader, writer) = io::pipe().unwrap();
        let queue = Arc::new(Queue::new(LogFormat::Text));
        for number in 0..LINES {
            queue.push(format!("{number:0width$}\n", width = LINE_BYTES - 1));
        }
        let consumer = queue.clone();
        thread::spawn(move || consumer.write_forever(writer));
        (queue, BufReader::new(reader).lines().map(Result::unwrap))
    }

    /// Reads the lines before the gap, and checks that its report accounts for all other lines.
    fn read_through_gap(lines: &mut impl Iterator<Item = String>) {
        let (kept, report) = lines.enumerate().find(|(at, line)| line.parse() != Ok(*at)).unwrap();
        assert_eq!(kept, QUEUE_BYTES_MAX / LINE_BYTES);
        let expected = "WARN  log lines dropped while standard error was blocked";
        assert!(report.ends_with(&format!("{expected}: {}", LINES - kept)), "{report}");
    }

    #[test]
    fn dropped_lines_are_reported_at_the_gap_and_logging_resumes() {
        let (queue, mut lines) = overflowed();
        read_through_gap(&mut lines);
        queue.push("next\n".into());
        assert_eq!(lines.next().unwrap(), "next");
    }

    #[test]
    fn a_fatal_line_is_never_dropped() {
        let (queue, mut lines) = overflowed();
        queue.push_fatal("fatal\n".into());
        read_through_gap(&mut lines);
        assert_eq!(lines.next().unwrap(), "fatal");
    }

    #[test]
    fn a_flush_times_out_while_the_output_is_blocked_and_succeeds_afterward() {
        let (queue, mut lines) = overflowed();
        assert!(!queue.flush(Duration::from_millis(10)));
        read_through_gap(&mut lines);
        assert!(queue.flush(Duration::from_mins(1)));
    }

    #[test]
    fn changes_have_a_reserve_in_a_full_queue_and_its_overflow_is_reported() {
        let queue = Queue::new(LogFormat::Text);
        let (change, reserved) = ("c".repeat(LINE_BYTES), AUDIT_RESERVE_BYTES / LINE_BYTES);
        (0..LINES).for_each(|_| queue.push("x".repeat(LINE_BYTES)));
        (0..reserved + 3).for_each(|_| queue.push_audited_change(change.clone()));
        queue.flush(Duration::ZERO);
        let lines = &queue.lock().lines;
        assert_eq!(lines.iter().filter(|line| **line == change).count(), reserved);
        assert!(lines.back().unwrap().contains(r#"dropped user="" client="" detail="3 changes""#));
    }

    #[test]
    fn refusals_above_the_limit_of_their_event_are_counted_when_the_window_ends() {
        let queue = Queue::new(LogFormat::Text);
        let start = Instant::now().checked_sub(Duration::from_millis(950)).unwrap();
        (0..RECORDS_MAX).for_each(|_| assert!(queue.admit_refusal("flood", start)));
        (0..7).for_each(|_| assert!(!queue.admit_refusal("flood", start)));
        assert!(queue.admit_refusal("other", start));
        assert!(queue.pop().contains(r#"event=suppressed user="" client="" detail="7 flood""#));
        assert!(queue.lock().lines.is_empty());
        assert!(queue.admit_refusal("flood", Instant::now()));
    }
}
