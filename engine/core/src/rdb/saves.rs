//! When the RDB file is saved, as a state machine. One save runs at a time, and all requests that
//! arrive meanwhile share the next one, whose snapshot is later than each of them.

use std::time::Duration;

use piccolo_schema::time::{Moment, Now};

/// A periodic save waits this many times as long as the last save took: 5 % of the time.
const PAUSE_FACTOR: u32 = 19;
/// As in Redis.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often the save points are checked; as in Redis by default.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Counts the saves of a process from 1.
pub type SaveNumber = u64;

/// Why a save runs. A save for several requests has the last of their purposes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Purpose {
    /// The directive `save`.
    Periodic,
    /// SAVE or BGSAVE.
    Command,
    /// The node stops if the save succeeds.
    StopIfSaved,
    /// The node stops afterward.
    Stop,
}

impl Purpose {
    /// Whether writes wait during the save.
    pub fn is_final(self) -> bool {
        self >= Self::StopIfSaved
    }
}

#[derive(Clone, Copy, Debug)]
struct Running {
    purpose: Purpose,
    since: Moment,
    change_count: u64,
    is_canceled: bool,
}

/// The saves of a node.
#[derive(Debug, Default)]
pub struct Saves {
    next: Option<Purpose>,
    running: Option<Running>,
    last_started: SaveNumber,
    last_finished: SaveNumber,
    /// Why the last save has failed.
    pub(crate) error: Option<String>,
    pub(crate) last_duration: Option<Duration>,
    pub(crate) success_count: u64,
    /// The reply to LASTSAVE.
    pub(crate) saved_unix_seconds: u64,
    saved_at: Moment,
    /// The file has at least this many of the process's changes.
    saved_change_count: u64,
    /// The file may lack changes of an earlier process.
    lacks_earlier_changes: bool,
    periodic_from: Moment,
    /// The node stops, and starts no more saves.
    is_closed: bool,
}

impl Saves {
    /// `stale_unix_seconds` is the time of a file that may be older than the node's data.
    pub fn new(now: Now, stale_unix_seconds: Option<u64>) -> Self {
        Self {
            saved_unix_seconds: stale_unix_seconds.unwrap_or(now.wall.0 / 1000),
            saved_at: now.moment,
            lacks_earlier_changes: stale_unix_seconds.is_some(),
            ..Self::default()
        }
    }

    /// Records that the changes so far have come from the file.
    pub fn on_loaded(&mut self, change_count: u64) {
        self.saved_change_count = change_count;
    }

    /// Returns the number of the first save that has all writes so far.
    pub fn request(&mut self, purpose: Purpose) -> SaveNumber {
        match &mut self.running {
            Some(running) if running.purpose.is_final() => {
                running.purpose = running.purpose.max(purpose);
                return self.last_started;
            }
            // A script that polls LASTSAVE would take a periodic save for its own.
            Some(it) => it.is_canceled |= it.purpose == Purpose::Periodic || purpose.is_final(),
            None => {}
        }
        self.next = self.next.max(Some(purpose)).filter(|_| !self.is_closed);
        self.last_started + 1
    }

    /// Starts a save if one is requested or due. `points` returns the value of `save`.
    pub fn start(
        &mut self,
        now: Moment,
        change_count: u64,
        points: impl FnOnce() -> String,
    ) -> Option<Purpose> {
        if self.running.is_some() || self.is_closed {
            return None;
        }
        let is_due = now >= self.periodic_from && {
            self.periodic_from = now + CHECK_INTERVAL;
            self.has_reached(&points(), now, change_count)
        };
        let purpose = self.next.take().or(is_due.then_some(Purpose::Periodic))?;
        self.running = Some(Running { purpose, since: now, change_count, is_canceled: false });
        self.last_started += 1;
        Some(purpose)
    }

    /// Ends the running save. Returns whether the node must stop now.
    pub fn finish(&mut self, now: Now, error: Option<String>) -> bool {
        let Some(Running { purpose, since, change_count, is_canceled }) = self.running.take()
        else {
            return false;
        };
        let took = now.moment.since(since);
        let pause_min = if error.is_some() { RETRY_DELAY } else { Duration::ZERO };
        self.periodic_from = now.moment + pause_min.max(PAUSE_FACTOR * took);
        if is_canceled {
            // Its clients have got an error, or wait for the save that replaces it.
            return false;
        }
        if error.is_none() {
            self.success_count += 1;
            (self.saved_at, self.saved_unix_seconds) = (now.moment, now.wall.0 / 1000);
            (self.saved_change_count, self.lacks_earlier_changes) = (change_count, false);
        }
        let stops = purpose == Purpose::Stop || purpose.is_final() && error.is_none();
        (self.last_finished, self.last_duration) = (self.last_started, Some(took));
        self.error = error;
        self.is_closed |= stops;
        stops
    }

    /// Gives up all saves, because the node stops.
    pub fn close(&mut self) {
        (self.is_closed, self.next) = (true, None);
    }

    /// Whether the running save should give up.
    pub fn is_canceled(&self) -> bool {
        self.is_closed || self.running.is_some_and(|it| it.is_canceled)
    }

    /// Whether the node will stop, whatever becomes of its saves.
    pub fn is_stopping(&self) -> bool {
        self.is_closed || self.purpose() == Some(Purpose::Stop)
    }

    /// The changes that the file may lack. Those of earlier processes count as one.
    pub fn unsaved_changes(&self, change_count: u64) -> u64 {
        change_count.saturating_sub(self.saved_change_count) + u64::from(self.lacks_earlier_changes)
    }

    /// BGSAVE CANCEL. Returns whether there was such a save.
    pub(crate) fn cancel(&mut self) -> bool {
        if self.purpose().is_none_or(Purpose::is_final) {
            return false;
        }
        self.last_started += u64::from(self.next.take().is_some());
        if let Some(running) = &mut self.running {
            running.is_canceled = true;
        }
        (self.last_finished, self.error) = (self.last_started, Some("it was canceled".into()));
        true
    }

    /// The result of this save or a later one, once there is one.
    pub(crate) fn outcome(&self, number: SaveNumber) -> Option<Result<(), String>> {
        if self.last_finished >= number {
            return Some(self.error.clone().map_or(Ok(()), Err));
        }
        self.is_closed.then(|| Err("the server is stopping".into()))
    }

    /// `None` unless a save is running or requested.
    pub(crate) fn purpose(&self) -> Option<Purpose> {
        self.next.max(self.running.map(|it| it.purpose))
    }

    pub(crate) fn running_since(&self) -> Option<Moment> {
        self.running.map(|it| it.since)
    }

    fn has_reached(&self, points: &str, now: Moment, change_count: u64) -> bool {
        let (age, changes) = (now.since(self.saved_at), self.unsaved_changes(change_count));
        let mut numbers = points.split_whitespace().flat_map(str::parse::<u64>);
        std::iter::from_fn(|| numbers.next().zip(numbers.next()))
            .any(|(seconds, least)| age.as_secs() >= seconds.max(1) && changes >= least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        Now { moment: Moment(0) + Duration::from_secs(seconds), ..Now::default() }
    }

    fn running(purpose: Purpose) -> Saves {
        let mut saves = Saves::default();
        saves.request(purpose);
        assert_eq!(saves.start(at(0).moment, 0, String::new), Some(purpose));
        saves
    }

    #[test]
    fn periodic_saves_follow_the_points_but_take_a_twentieth_of_the_time() {
        for (took, changes, expected) in
            [(0, 0, None), (0, 1, Some(300)), (0, 9, Some(60)), (10, 9, Some(200))]
        {
            let mut saves = running(Purpose::Command);
            saves.finish(at(took), None);
            let starts =
                |it: &u64| saves.start(at(*it).moment, changes, || "300 1 60 9".into()).is_some();
            assert_eq!((took..999).find(starts), expected);
        }
    }

    #[test]
    fn a_save_that_began_before_a_request_does_not_answer_it() {
        for (earlier, success_count) in [(Purpose::Periodic, 0), (Purpose::Command, 1)] {
            let mut saves = running(earlier);
            let number = saves.request(Purpose::Command);
            saves.finish(at(1), None);
            assert_eq!((saves.outcome(number), saves.success_count), (None, success_count));
            saves.start(at(1).moment, 0, String::new);
            saves.finish(at(2), None);
            assert_eq!(saves.outcome(number), Some(Ok(())));
        }
    }

    #[test]
    fn a_failure_cancels_only_a_stop_that_requires_the_save() {
        let mut saves = running(Purpose::StopIfSaved);
        assert!(!saves.finish(at(1), Some("full".into())));
        let mut saves = running(Purpose::StopIfSaved);
        saves.request(Purpose::Stop);
        assert!(saves.finish(at(1), Some("full".into())));
    }
}
