//! A progress line for the terminal.

use std::io::{IsTerminal as _, Write as _, stderr};

use crate::clock::{self, SECOND};

/// Overwrites one line on standard error; does nothing if that is not a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    is_stderr_terminal: bool,
    started_at_nanos: u64,
    /// The time in nanoseconds and the total at the last update, for the current rate.
    last_time_and_count: (u64, u64),
}

impl Progress {
    pub(crate) fn new() -> Self {
        let now = clock::monotonic_nanos();
        Self {
            is_stderr_terminal: stderr().is_terminal(),
            started_at_nanos: now,
            last_time_and_count: (now, 0),
        }
    }

    /// Shows the total `count` so far, and its current rate.
    pub(crate) fn show(&mut self, count: u64, what: &str) {
        let now = clock::monotonic_nanos();
        let (before, done) = self.last_time_and_count;
        // A new run begins at zero.
        let fresh = count.checked_sub(done).unwrap_or(count);
        let rate = fresh as f64 * SECOND as f64 / now.saturating_sub(before).max(1) as f64;
        self.last_time_and_count = (now, count);
        if self.is_stderr_terminal {
            let seconds = (now - self.started_at_nanos) / SECOND;
            write_to_stderr(&format!(
                "\r{seconds:4} s {rate:11.0} {what}/s {count:14} total\x1b[K"
            ));
        }
    }

    /// Erases the line.
    pub(crate) fn clear(&self) {
        if self.is_stderr_terminal {
            write_to_stderr("\r\x1b[K");
        }
    }
}

fn write_to_stderr(text: &str) {
    // If the terminal is gone, there is nowhere to report the error.
    stderr().write_all(text.as_bytes()).unwrap_or_default();
}
