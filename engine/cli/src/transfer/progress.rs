//! Shows an import's progress on stderr: a bar on a terminal, otherwise a periodic line.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use console::Term;
use indicatif::{MultiProgress, ProgressBar};
use piccolo_program::exit::print_stderr;
use piccolo_text::plural::count_phrase;

use crate::deadline::Deadline;
use crate::{output, progress_bar};

const BAR_REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before the first progress line, if stderr is not a terminal.
const FIRST_LINE_AFTER: Duration = Duration::from_secs(1);
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The width of the bar alone. With the text around it, it fits 80 columns.
const BAR_COLUMNS: usize = 24;

/// The bars on stderr. Global, so that [`print_line`] can print above the current bar.
static BARS: LazyLock<MultiProgress> = LazyLock::new(|| {
    MultiProgress::with_draw_target(progress_bar::draw_target(Term::buffered_stderr()))
});

/// The progress of one pass over a source.
pub(crate) struct Progress {
    /// The size of the whole pass, in bytes of a file or keys of a server; zero if it is not known.
    total_bytes_or_keys: u64,
    done_bytes_or_keys: u64,
    /// The number of keys that this pass has read so far.
    keys: usize,
    start_millis: i64,
    line: StatusLine,
}

impl Progress {
    pub(crate) fn start(verb: &'static str, total: u64) -> Self {
        Self::with_bar(verb, total, BARS.add(ProgressBar::hidden()))
    }

    fn with_bar(verb: &'static str, total_bytes_or_keys: u64, bar: ProgressBar) -> Self {
        let columns = if total_bytes_or_keys == 0 { 0 } else { BAR_COLUMNS };
        let line = StatusLine::with_bar(verb, bar, columns, FIRST_LINE_AFTER);
        let start_millis = unix_millis();
        Self { total_bytes_or_keys, done_bytes_or_keys: 0, keys: 0, start_millis, line }
    }

    /// Records `keys` more keys, which add `share` to the amount done, in the unit of `total`.
    /// Redraws the bar or prints a line if that is due.
    pub(crate) fn advance(&mut self, keys: usize, share: u64) {
        self.keys += keys;
        self.done_bytes_or_keys += share;
        if self.line.is_due() {
            let text = self.text(unix_millis() - self.start_millis);
            self.line.show(self.done_bytes_or_keys, self.total_bytes_or_keys, text);
        }
    }

    /// Corrects the size of the whole pass.
    pub(crate) fn set_total(&mut self, total: u64) {
        if std::mem::replace(&mut self.total_bytes_or_keys, total) == 0 && total > 0 {
            let StatusLine { label, bar, .. } = &mut self.line;
            *bar = progress_bar::apply_bar_style(bar.clone(), label, BAR_COLUMNS);
        }
    }

    /// The key count, with the percentage done if the total is known, and after the first second
    /// the estimated time left.
    fn text(&self, passed_millis: i64) -> String {
        let keys = count_phrase(self.keys, "key", "keys");
        if self.total_bytes_or_keys == 0 {
            return keys;
        }
        let part = (self.done_bytes_or_keys as f64 / self.total_bytes_or_keys as f64).min(1.0);
        // Some passes, such as an upload, count no keys.
        let keys = if self.keys == 0 { String::new() } else { format!(", {keys}") };
        let text = format!("{}%{keys}", (part * 100.0) as u8);
        if passed_millis < 1000 || self.done_bytes_or_keys == 0 {
            return text;
        }
        let seconds = passed_millis as f64 / 1000.0 * (1.0 - part) / part;
        format!("{text}, {} left", output::format_duration(seconds.ceil() as u32))
    }
}

/// A state that is redrawn on a terminal, and otherwise printed periodically.
pub(crate) struct StatusLine {
    label: &'static str,
    next_output_at: Deadline,
    /// Hidden unless stderr is a terminal.
    bar: ProgressBar,
}

impl StatusLine {
    pub(crate) fn new(label: &'static str) -> Self {
        Self::with_bar(label, BARS.add(ProgressBar::hidden()), 0, Duration::ZERO)
    }

    /// Without a terminal, the first line is printed after `delay`.
    fn with_bar(label: &'static str, bar: ProgressBar, columns: usize, delay: Duration) -> Self {
        let bar = progress_bar::apply_bar_style(bar, label, columns);
        let next_output_at = Deadline::after(if bar.is_hidden() { delay } else { Duration::ZERO });
        Self { label, next_output_at, bar }
    }

    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        if self.is_due() {
            self.show(0, 0, text());
        }
    }

    fn is_due(&self) -> bool {
        self.next_output_at.remaining().is_none()
    }

    fn show(&mut self, done: u64, total: u64, text: String) {
        if self.bar.is_hidden() {
            print_line(&self.format_line(&text));
            self.next_output_at = Deadline::after(LINE_INTERVAL);
        } else {
            progress_bar::draw(&self.bar, done, total, text);
            self.next_output_at = Deadline::after(BAR_REDRAW_INTERVAL);
        }
    }

    fn format_line(&self, text: &str) -> String {
        format!("{} {text}", self.label)
    }

    pub(crate) fn remove(&self) {
        self.bar.finish_and_clear();
    }
}

/// Prints a permanent line, above the bar if there is one.
pub(crate) fn print_line(line: &str) {
    BARS.suspend(|| print_stderr(&format!("{line}\n")));
}

/// The current time in Unix milliseconds, the unit of expiry times.
#[expect(clippy::disallowed_methods, reason = "a CLI command; nodes never run this")]
pub(crate) fn unix_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use indicatif::{InMemoryTerm, ProgressDrawTarget};

    use super::*;

    #[test]
    fn a_terminal_gets_a_bar_until_the_pass_ends() {
        let screen = InMemoryTerm::new(5, 80);
        let bars = MultiProgress::with_draw_target(ProgressDrawTarget::term_like(Box::new(
            screen.clone(),
        )));
        for (total, shown) in
            [(400, "importing [######..................] 25%, 7 keys"), (0, "importing 7 keys")]
        {
            let mut progress =
                Progress::with_bar("importing", total, bars.add(ProgressBar::hidden()));
            // No time passes, so there is no estimate.
            progress.start_millis = i64::MAX;
            progress.advance(7, 100);
            assert_eq!(screen.contents(), shown);
            drop(progress);
            assert_eq!(screen.contents(), "");
        }
    }

    #[test]
    fn other_output_gets_a_line() {
        let mut progress = Progress::with_bar("importing", 400, ProgressBar::hidden());
        (progress.done_bytes_or_keys, progress.keys) = (100, 7);
        let line = progress.line.format_line(&progress.text(2000));
        assert_eq!(line, "importing 25%, 7 keys, 6 s left");
    }
}
