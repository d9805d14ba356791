//! Shows an import's progress on stderr: a bar on a terminal, otherwise a periodic line.

use std::io::{IsTerminal, stderr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use piccolo_program::exit::print_stderr;
use piccolo_text::plural::count_phrase;

use crate::deadline::Deadline;
use crate::output;

const BAR_EVERY: Duration = Duration::from_millis(100);
const FIRST_LINE_AFTER: Duration = Duration::from_secs(1);
const LINE_EVERY: Duration = Duration::from_secs(5);
/// With the text around it, the bar fits 80 columns.
const BAR_COLUMNS: usize = 24;
const CLEAR_LINE: &str = "\r\x1b[K";

/// The progress of one pass over a source.
pub(super) struct Progress {
    verb: &'static str,
    /// In bytes of a file or keys of a server; zero if it is not known.
    total: u64,
    done: u64,
    keys: usize,
    start_millis: i64,
    next: Deadline,
    has_bar: bool,
}

impl Progress {
    pub(super) fn start(verb: &'static str, total: u64) -> Self {
        let (start_millis, has_bar) = (unix_millis(), is_terminal());
        let next = Deadline::after(if has_bar { Duration::ZERO } else { FIRST_LINE_AFTER });
        Self { verb, total, done: 0, keys: 0, start_millis, next, has_bar }
    }

    /// Records `keys` more keys, which add `share` to the amount done, in the unit of `total`.
    pub(super) fn advance(&mut self, keys: usize, share: u64) {
        self.keys += keys;
        self.done += share;
        if self.next.remaining().is_none() {
            let line = self.line(unix_millis() - self.start_millis);
            print_stderr(&if self.has_bar { format!("{CLEAR_LINE}{line}") } else { line + "\n" });
            self.next = Deadline::after(if self.has_bar { BAR_EVERY } else { LINE_EVERY });
        }
    }

    fn line(&self, passed_millis: i64) -> String {
        let (verb, keys) = (self.verb, count_phrase(self.keys, "key", "keys"));
        if self.total == 0 {
            return format!("{verb} {keys}");
        }
        let part = (self.done as f64 / self.total as f64).min(1.0);
        let filled = "#".repeat((part * BAR_COLUMNS as f64) as usize);
        let bar = if self.has_bar { format!(" [{filled:.<BAR_COLUMNS$}]") } else { String::new() };
        let line = format!("{verb}{bar} {}%, {keys}", (part * 100.0) as u8);
        if passed_millis < 1000 || self.done == 0 {
            return line;
        }
        let seconds = passed_millis as f64 / 1000.0 * (1.0 - part) / part;
        format!("{line}, {} left", output::time(seconds.ceil() as u32))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.has_bar {
            print_stderr(CLEAR_LINE);
        }
    }
}

/// Prints a permanent line, above the bar if there is one.
pub(super) fn print_line(line: &str) {
    print_stderr(&format!("{}{line}\n", if is_terminal() { CLEAR_LINE } else { "" }));
}

/// The current time in Unix milliseconds, the unit of expiry times.
#[expect(clippy::disallowed_methods, reason = "a CLI command; nodes never run this")]
pub(super) fn unix_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

fn is_terminal() -> bool {
    stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_gets_a_bar() {
        let mut progress = Progress::start("importing", 400);
        (progress.done, progress.keys, progress.has_bar) = (100, 7, true);
        assert_eq!(progress.line(0), "importing [######..................] 25%, 7 keys");
        progress.has_bar = false;
        assert_eq!(progress.line(2000), "importing 25%, 7 keys, 6 s left");
    }
}
