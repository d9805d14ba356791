//! Tells the log and the cluster's metrics how far the store is behind, and which times it lacks.
//!
//! Each has a thread of its own, since a hanging store or cluster is what they have to report.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use piccolo_schema::ids::ClusterId;
use piccolo_schema::recorder::RecorderReport;
use piccolo_schema::time::UnixMillis;

use super::recorder::{wait, warn};
use super::segment::{CUT_AGE_MILLIS_MAX, Coverage, Segment};
use super::time;
use crate::backup::node::Node;
use crate::transfer::progress::print_line;
use crate::{interrupt, output};

const REPORT_INTERVAL: Duration = Duration::from_secs(4);
const LAG_SECONDS_HIGH: u64 = 15;
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// Further gaps before the next report count as a part of the last one.
const UNREPORTED_GAPS_MAX: usize = 32;

/// Shared by all recordings of a recorder.
#[derive(Default)]
pub(super) struct Monitor {
    state: Mutex<State>,
    is_stopped: AtomicBool,
}

/// Times are by the cluster's clock, and 0 at first.
#[derive(Default)]
struct State {
    stored_until: UnixMillis,
    /// How far the cluster's clock was ahead of this machine's at the last cut.
    clock_offset_millis: Option<i64>,
    cluster: Option<ClusterId>,
    unreported: RecorderReport,
}

impl Monitor {
    pub(super) fn on_cut(&self, time: UnixMillis) {
        self.state().clock_offset_millis = Some(time.0 as i64 - time::now().0 as i64);
    }

    /// Called once the backup is stored.
    pub(super) fn on_backup(&self, time: UnixMillis, cluster: Option<ClusterId>) {
        let mut state = self.state();
        if let Some((old, new)) = state.cluster.zip(cluster).filter(|it| it.0 != it.1) {
            print_line(&format!(
                "warning: cluster {new} has replaced cluster {old}, whose data `piccolo restore \
                 --list` shows under LAST"
            ));
        }
        state.cluster = cluster.or(state.cluster);
        state.skip_to(time);
    }

    /// Called once the segment is stored.
    pub(super) fn on_segment(&self, segment: Segment) {
        let mut state = self.state();
        if segment.coverage == Coverage::Gap {
            state.skip_to(segment.to);
        }
        state.stored_until = state.stored_until.max(segment.to);
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    /// Runs until the recorder stops.
    pub(super) fn log_lag(&self) {
        let start = time::now();
        let lag_seconds = || self.state().lag_seconds(start, time::now());
        let is_behind = || lag_seconds() >= LAG_SECONDS_HIGH;
        while self.wait(Duration::MAX, is_behind) {
            let lag = output::format_duration(lag_seconds() as u32);
            print_line(&if self.state().stored_until.0 == 0 {
                format!("the store is {lag} behind: the first backup is not stored yet")
            } else {
                format!("warning: the store is {lag} behind: it or the cluster is slow, or fails")
            });
            if self.wait(WARNING_INTERVAL, || !is_behind()) && !is_behind() {
                print_line("the store has caught up");
            }
        }
    }

    /// Runs until the recorder stops. Starts at the first cut, so that a wrong address or login is
    /// reported only once.
    pub(super) fn report(&self, mut node: Node) {
        let mut reported = None;
        self.wait(Duration::MAX, || self.state().clock_offset_millis.is_some());
        while self.wait(Duration::MAX, || reported != Some(self.state().stored_until)) {
            let (time, report) = self.state().take_report();
            let outcome = node.report_recording(time, &report);
            if outcome.is_err() {
                let gaps = &mut self.state().unreported.gaps;
                *gaps =
                    report.gaps.iter().chain(&*gaps).take(UNREPORTED_GAPS_MAX).cloned().collect();
            }
            warn(outcome, "the metrics show an older backup");
            reported = Some(time);
            self.wait(REPORT_INTERVAL, || time.0 == 0);
        }
    }

    /// Returns false once the recorder stops.
    fn wait(&self, timeout: Duration, is_done: impl Fn() -> bool) -> bool {
        let is_stopped = || self.is_stopped.load(Ordering::SeqCst) || interrupt::is_requested();
        wait(timeout, || is_stopped() || is_done());
        !is_stopped()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }
}

impl State {
    /// Notes a gap up to `end`, unless an overlapping recording has covered that time.
    fn skip_to(&mut self, end: UnixMillis) {
        let start = self.stored_until;
        self.stored_until = start.max(end);
        if Coverage::between_cuts(start, end) != Coverage::Gap {
            return;
        }
        // As in `--list`, a cut stands for the times just after it.
        let start = UnixMillis(if start.0 == 0 { 0 } else { start.0 + CUT_AGE_MILLIS_MAX });
        if start.0 > 0 {
            let length = output::format_duration((end.0 - start.0).div_ceil(1000) as u32);
            let [start, end] = [start, end].map(time::format);
            print_line(&format!(
                "warning: the recording has a gap of {length}, from {start} to {end}"
            ));
        }
        match self.unreported.gaps.get_mut(UNREPORTED_GAPS_MAX - 1) {
            Some(last) => last.end = end,
            None => self.unreported.gaps.push(start..end),
        }
    }

    fn take_report(&mut self) -> (UnixMillis, RecorderReport) {
        (self.stored_until, std::mem::take(&mut self.unreported))
    }

    /// `start` and `now` are by this machine's clock.
    fn lag_seconds(&self, start: UnixMillis, now: UnixMillis) -> u64 {
        let stored_until = match self.stored_until.0 {
            0 => start.0,
            time => time.saturating_add_signed(-self.clock_offset_millis.unwrap_or(0)),
        };
        now.0.saturating_sub(stored_until) / 1000
    }
}
