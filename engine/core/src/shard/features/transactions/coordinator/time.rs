//! The one time at which all slots run the commands of an attempt.
//!
//! A slot whose clock is past that time may already have deleted keys that were alive at it. That
//! shows only if the attempt has also found a key alive that expires by that clock. It then starts
//! again at a time that is far enough ahead, and commits once that time has come.

use std::time::Duration;

use piccolo_schema::time::{Moment, Now, UnixMillis};

use crate::shard::protocol::step::TimeReport;

/// Clocks that differ by more do not both show cluster time, which allows each an error of 1 s.
const SKEW_MILLIS_MAX: u64 = 2000;
/// How much an attempt may shorten the TTLs that it sets. Clocks under NTP differ by less.
const LAG_MILLIS_MAX: u64 = 5;

/// How an attempt gets its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TimeChoice {
    /// The coordinator's clock, plus how far a leader's is ahead, plus the expected duration.
    Shared { skew_millis: u64, lead_millis: u64 },
    /// Each slot uses its own clock: a member is too old, or some clock is wrong.
    PerSlot,
}

impl TimeChoice {
    pub(super) const NOW: Self = Self::Shared { skew_millis: 0, lead_millis: 0 };
}

impl Default for TimeChoice {
    fn default() -> Self {
        Self::NOW
    }
}

/// An attempt's time, and what its slots have reported.
#[derive(Debug)]
pub(super) struct AttemptTime {
    pub(super) time: UnixMillis,
    /// An earlier commit would expire keys before their time.
    pub(super) commits_from: Moment,
    /// When the leaders whose clocks are behind also find the attempt's expired keys expired.
    pub(super) leaders_catch_up_at: Option<Moment>,
    started_at: Moment,
    latest_clock: UnixMillis,
    next_expiry: UnixMillis,
    skew_millis: u64,
    /// How far `time` was ahead of the coordinator's clock at the start.
    ahead_millis: u64,
    has_wrong_clock: bool,
}

impl AttemptTime {
    pub(super) fn new(choice: TimeChoice, now: Now) -> Option<Self> {
        let TimeChoice::Shared { skew_millis, lead_millis } = choice else { return None };
        Some(Self {
            time: UnixMillis(now.wall.0 + skew_millis + lead_millis),
            commits_from: now.moment + Duration::from_millis(lead_millis),
            leaders_catch_up_at: None,
            started_at: now.moment,
            latest_clock: UnixMillis(0),
            next_expiry: TimeReport::NO_EXPIRY,
            skew_millis,
            ahead_millis: skew_millis + lead_millis,
            has_wrong_clock: false,
        })
    }

    /// Adds the report for a step that was sent and answered at these times of the coordinator.
    pub(super) fn add(&mut self, report: TimeReport, sent_at: UnixMillis, answered_at: Now) {
        // Until a leader's own clock reaches an expiry, its other clients find that key alive.
        let early = Duration::from_millis(report.last_expiry.0.saturating_sub(report.clock.0));
        self.commits_from = self.commits_from.max(answered_at.moment + early);
        // A report that equals `time` is only a bound, which a later attempt would get again.
        if early > Duration::from_millis(LAG_MILLIS_MAX)
            && report.last_expiry < self.time
            && self.ahead_millis <= self.skew_millis
        {
            self.leaders_catch_up_at = Some(self.commits_from);
        }
        self.latest_clock = self.latest_clock.max(report.clock);
        self.next_expiry = self.next_expiry.min(report.next_expiry);
        self.skew_millis = self.skew_millis.max(report.clock.0.saturating_sub(answered_at.wall.0));
        let behind_millis = sent_at.0.saturating_sub(report.clock.0);
        self.has_wrong_clock |= self.skew_millis.max(behind_millis) > SKEW_MILLIS_MAX;
    }

    /// Fails with the choice for the next attempt if the time was behind a leader's clock from the
    /// start. TTLs would end early there.
    pub(super) fn check_lag(&self, now: UnixMillis) -> Result<(), TimeChoice> {
        let skew_millis = self.latest_clock.0.saturating_sub(now.0);
        if skew_millis > self.ahead_millis + LAG_MILLIS_MAX {
            return Err(TimeChoice::Shared { skew_millis, lead_millis: 0 });
        }
        Ok(())
    }

    /// Fails with the choice for the next attempt, unless the slots have shown one instant.
    pub(super) fn check(&self, now: Moment) -> Result<(), TimeChoice> {
        if self.has_wrong_clock {
            Err(TimeChoice::PerSlot)
        } else if self.next_expiry <= self.latest_clock {
            let millis = now.since(self.started_at).as_millis() as u64;
            let lead_millis = millis + millis / 2 + 1;
            Err(TimeChoice::Shared { skew_millis: self.skew_millis, lead_millis })
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks an attempt that has run from 10,000 to 10,010 ms.
    fn check(clock: u64, next_expiry: u64) -> Result<(), TimeChoice> {
        let start = Now { moment: Moment(0), wall: UnixMillis(10_000) };
        let mut time = AttemptTime::new(TimeChoice::NOW, start).unwrap();
        let report = TimeReport {
            clock: UnixMillis(clock),
            next_expiry: UnixMillis(next_expiry),
            last_expiry: UnixMillis(0),
        };
        time.add(report, start.wall, Now { moment: Moment(10_000), wall: UnixMillis(10_010) });
        time.check(Moment(10_000))
    }

    #[test]
    fn the_next_attempt_is_ahead_of_a_leader_that_has_passed_an_expiry() {
        assert_eq!(check(10_310, 10_311), Ok(()));
        assert_eq!(
            check(10_310, 10_310),
            Err(TimeChoice::Shared { skew_millis: 300, lead_millis: 16 })
        );
    }

    #[test]
    fn a_wrong_clock_is_not_imposed_on_other_nodes() {
        assert_eq!(
            [7000, 13_000].map(|clock| check(clock, u64::MAX)),
            [Err(TimeChoice::PerSlot); 2]
        );
    }
}
