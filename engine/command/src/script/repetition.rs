//! Lets a transaction's scripts run several times, of which only the last counts. Each run gets the
//! same random numbers and times, and shows nothing until it is confirmed.

use std::time::Duration;

use piccolo_script::LogLine;

use crate::acl::audit::Audit;
use crate::monitor::Lines;

/// A script that reads the clock more often waits for it.
const REPEATED_TIMES_MAX: usize = 64;

/// What is known about a run of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Certainty {
    /// A reply may have been wrong.
    Guessed,
    /// All replies so far were right, but the script may run again.
    Exact,
    /// The script will not run again.
    Final,
}

/// The inputs and the held output of one transaction's scripts.
#[derive(Debug, Default)]
pub struct Repetition {
    pub(super) random_state: u64,
    /// The replies to TIME, in microseconds. The current run has used `time_count` of them.
    times: Vec<u64>,
    time_count: usize,
    /// The later `times` follow a call whose key was not locked yet, so they are not repeated.
    valid_time_count: Option<usize>,
    /// The last reply to TIME, in this run or in the transactions before it.
    pub latest_time: u64,
    /// The CPU time of the current run.
    pub duration: Duration,
    /// SCRIPT KILL has stopped the script.
    pub is_killed: bool,
    pub(super) log_lines: Vec<LogLine>,
    pub(super) monitor_lines: Vec<Lines>,
}

impl Repetition {
    /// Begins a run, after transactions that have read the clock up to `latest_time`.
    pub fn begin(&mut self, random_state: u64, latest_time: u64) {
        self.times.truncate(self.valid_time_count.unwrap_or(usize::MAX));
        let times = std::mem::take(&mut self.times);
        *self = Self { random_state, times, latest_time, ..Self::default() };
    }

    /// Whether the last run may follow transactions that have read the clock up to `time`.
    pub fn is_after(&self, time: u64) -> bool {
        self.valid_time_count.is_none_or(|count| count == self.time_count)
            && (self.time_count == 0 || self.times[0] > time)
    }

    /// Notes a call that the previous run has not made. Until it `has_locked` its key, another
    /// client can store the time there, which a later reply to TIME must not precede.
    pub fn on_new_call(&mut self, has_locked: bool) {
        self.times.truncate(self.time_count);
        if !has_locked {
            self.valid_time_count.get_or_insert(self.time_count);
        }
    }

    /// The reply to TIME: that of the previous run, unless time would then go back.
    pub(super) fn next_time(&mut self, now: u64) -> u64 {
        let repeated = self.times.get(self.time_count).filter(|it| **it > self.latest_time);
        self.latest_time = repeated.copied().unwrap_or(now.max(self.latest_time + 1));
        if repeated.is_none() && self.time_count < REPEATED_TIMES_MAX {
            self.times.truncate(self.time_count);
            self.times.push(self.latest_time);
        }
        self.time_count += 1;
        self.latest_time
    }

    pub(super) fn show(&mut self, audit: &Audit) {
        self.log_lines.drain(..).for_each(LogLine::write);
        self.monitor_lines.drain(..).for_each(|lines| audit.monitor.publish(&lines));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_repeated_unless_an_earlier_transaction_has_passed_them() {
        let mut repetition = Repetition::default();
        let mut run = |latest, now| {
            repetition.begin(0, latest);
            [now; 2].map(|now| repetition.next_time(now))
        };
        assert_eq!(run(0, 10), [10, 11]);
        assert_eq!(run(9, 20), [10, 11]);
        assert_eq!(run(10, 30), [30, 31]);
        assert!(repetition.is_after(29) && !repetition.is_after(30));
    }

    #[test]
    fn a_time_is_read_again_once_the_calls_before_it_have_their_locks() {
        let mut repetition = Repetition::default();
        let mut run = |has_locked: Option<bool>, now| {
            repetition.begin(0, 0);
            let first = repetition.next_time(now);
            has_locked.inspect(|it| repetition.on_new_call(*it));
            (first, repetition.next_time(now), repetition.is_after(0))
        };
        assert_eq!(run(Some(false), 10), (10, 11, false));
        assert_eq!(run(None, 20), (10, 20, true));
        assert_eq!(run(None, 30), (10, 20, true));
        assert_eq!(run(Some(true), 40), (10, 40, true));
    }
}
