//! Shows the progress of a leave: a bar on a terminal, otherwise a periodic line.

use std::io::{self, Write};

use indicatif::{ProgressBar, ProgressDrawTarget};
use piccolo_admin_api::status::Status;
use piccolo_text::plural::count_phrase;

use super::leaver::slots_left_to_hand_over;
use crate::{output, progress_bar};

const BAR_COLUMNS: usize = 16;
const LINE_INTERVAL_SECONDS: u64 = 5;

/// Seconds of progress that an estimate of the remaining time needs.
const SECONDS_BEFORE_FIRST_ETA: u64 = 5;

/// What has been shown of one leave. Times are the node's uptime in seconds.
pub(super) struct Progress {
    /// The bar of the slots handed over; hidden unless the output is a terminal.
    bar: ProgressBar,
    /// The highest number of remaining slots, and when it was first seen.
    peak_slots_left_and_uptime: (u32, u64),
    next_line_at_uptime_seconds: u64,
    /// Why the leave was blocked at the last poll; a reason is printed only when it changes.
    blocked_because: Option<String>,
}

impl Progress {
    pub(super) fn new(name: &str, terminal: ProgressDrawTarget) -> Self {
        let bar = ProgressBar::with_draw_target(None, terminal);
        let bar = progress_bar::apply_bar_style(bar, &format!("{name}:"), BAR_COLUMNS);
        Self {
            bar,
            peak_slots_left_and_uptime: (0, 0),
            next_line_at_uptime_seconds: 0,
            blocked_because: None,
        }
    }

    /// Redraws the bar, or prints a line if one is due, and prints any new reason why the leave is
    /// blocked. Does nothing until the node reports that it is leaving.
    pub(super) fn show(&mut self, status: &Status, out: &mut dyn Write) -> io::Result<()> {
        // The node has not processed the request yet.
        if !status.leaving {
            return Ok(());
        }
        let left = slots_left_to_hand_over(status);
        if left > self.peak_slots_left_and_uptime.0 {
            self.peak_slots_left_and_uptime = (left, status.uptime_seconds);
        }
        let blocked = status.departure.as_ref().and_then(|of| of.blocked_because.clone());
        if let Some(reason) = blocked.as_ref().filter(|_| blocked != self.blocked_because) {
            let name = &status.name;
            self.bar.suspend(|| {
                writeln!(out, "{name} cannot leave yet, and keeps serving: {reason}")
            })?;
        }
        self.blocked_because = blocked;
        if !self.bar.is_hidden() {
            let (total, text) = (self.peak_slots_left_and_uptime.0, self.format_progress(status));
            progress_bar::draw(&self.bar, (total - left).into(), total.into(), text);
        } else if status.uptime_seconds >= self.next_line_at_uptime_seconds {
            self.next_line_at_uptime_seconds = status.uptime_seconds + LINE_INTERVAL_SECONDS;
            writeln!(out, "{}: {}", status.name, self.format_progress(status))?;
        }
        out.flush()
    }

    /// The progress as text: percentage, slots left and, once known, bytes sent and time left.
    fn format_progress(&self, status: &Status) -> String {
        let ((total, since), left) =
            (self.peak_slots_left_and_uptime, slots_left_to_hand_over(status));
        let done = u64::from(total - left);
        let percent = (done * 100).checked_div(total.into()).unwrap_or(100);
        let slots = count_phrase(left as usize, "slot", "slots");
        let mut parts = vec![format!("{percent}%, {slots} to hand over")];
        // A large slot takes long, and only the byte count shows its progress.
        let sent: u64 = status.nodes.iter().map(|node| node.moves.bytes_done).sum();
        parts.extend((sent > 0).then(|| format!("{} sent", output::bytes(sent))));
        let passed = status.uptime_seconds.saturating_sub(since);
        if passed >= SECONDS_BEFORE_FIRST_ETA && percent > 0 && left > 0 {
            let seconds = (passed * u64::from(left)).div_ceil(done);
            parts.push(format!(
                "{} left",
                output::format_duration(seconds.try_into().unwrap_or(u32::MAX))
            ));
        }
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use indicatif::InMemoryTerm;
    use piccolo_admin_api::status::LeaveProgress;

    use super::*;

    fn leaving(slots_left: u32, uptime_seconds: u64) -> Status {
        let departure = Some(LeaveProgress { slots_left, ..LeaveProgress::default() });
        Status {
            name: "anna".into(),
            leaving: true,
            departure,
            uptime_seconds,
            ..Status::default()
        }
    }

    fn render(statuses: &[Status]) -> String {
        let (mut progress, mut out) =
            (Progress::new("anna", ProgressDrawTarget::hidden()), Vec::new());
        for status in statuses {
            progress.show(status, &mut out).unwrap();
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn without_a_terminal_progress_is_a_line_every_five_seconds() {
        let mut blocked = leaving(300, 111);
        blocked.departure.as_mut().unwrap().blocked_because = Some("why".into());
        let statuses = [leaving(400, 100), leaving(390, 101), leaving(300, 110)];
        assert_eq!(
            render(&[&statuses[..], &[blocked.clone(), blocked]].concat()),
            "anna: 0%, 400 slots to hand over\n\
             anna: 25%, 300 slots to hand over, 30 s left\n\
             anna cannot leave yet, and keeps serving: why\n"
        );
    }

    #[test]
    fn a_terminal_gets_one_bar_that_is_redrawn_and_removed() {
        let screen = InMemoryTerm::new(5, 80);
        let terminal = ProgressDrawTarget::term_like(Box::new(screen.clone()));
        let (mut progress, mut out) = (Progress::new("anna", terminal), Vec::new());
        for status in [leaving(400, 100), leaving(300, 101)] {
            progress.show(&status, &mut out).unwrap();
        }
        assert_eq!(screen.contents(), "anna: [####............] 25%, 300 slots to hand over");
        drop(progress);
        assert_eq!((screen.contents(), out), (String::new(), Vec::new()));
    }
}
