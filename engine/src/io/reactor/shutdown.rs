//! The timing of a node's shutdown, as a state machine without I/O.
//!
//! ```text
//! running --SIGTERM--> draining --the node has departed--> sending final replies --> exit
//! ```
//!
//! A node that leaves or fails skips the drain. A second signal skips all that remains.

use std::time::Duration;

use piccolo_core::node::{Persistence, Stop};
use piccolo_gossip::State;
use piccolo_schema::time::Moment;

/// Stop signals within this time count as one: supervisors may signal a process and its group.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(300);

/// Time allowed for the last replies to reach clients.
const FINAL_REPLIES_TIMEOUT: Duration = Duration::from_secs(2);

/// Extra time that a node which has left waits for `piccolo leave` to read the outcome.
const LEAVE_OUTCOME_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// How far a node is in its shutdown.
#[derive(Debug)]
pub(super) struct Shutdown {
    /// `--drain`: the time allowed from the stop request to the exit.
    drain_timeout: Duration,
    /// How far the shards' connection gauges may lag.
    connection_gauge_staleness_max: Duration,
    /// When the last stop signal that counted arrived, to ignore duplicates.
    last_signal: Option<Moment>,
    /// The deadline of the drain, once a stop is requested. The node departs then, even if slots
    /// are still to be migrated.
    drain_until: Option<Moment>,
    /// When `--drain` ends; never if no stop is requested.
    exit_by: Moment,
    /// Once the node has departed: the reason, and the time of its departure.
    departure: Option<(Stop, Moment)>,
}

impl Shutdown {
    pub(super) fn new(drain_timeout: Duration, connection_gauge_staleness_max: Duration) -> Self {
        Self {
            drain_timeout,
            connection_gauge_staleness_max,
            last_signal: None,
            drain_until: None,
            exit_by: Moment::NEVER,
            departure: None,
        }
    }

    /// Whether a signal or a client has requested a stop.
    pub(super) fn is_requested(&self) -> bool {
        self.drain_until.is_some()
    }

    /// Whether only the final replies remain.
    pub(super) fn is_exiting(&self) -> bool {
        self.departure.is_some()
    }

    /// Until when the last replies may be sent. It is in the past unless the node has departed.
    pub(super) fn final_replies_deadline(&self) -> Moment {
        let departed_at = self.departure.as_ref().map(|(_, at)| *at);
        departed_at.map_or(Moment(0), |at| self.exit_by.min(at + FINAL_REPLIES_TIMEOUT))
    }

    /// Records a stop signal. Returns `false`, and ignores it, within `SIGNAL_DEBOUNCE` of the last
    /// one that counted.
    pub(super) fn on_signal(&mut self, now: Moment) -> bool {
        let is_new = self.last_signal.is_none_or(|last| now.since(last) >= SIGNAL_DEBOUNCE);
        if is_new {
            self.last_signal = Some(now);
        }
        is_new
    }

    /// Starts the drain. Returns `false` if the node must stop at once instead: this is the second
    /// request, or `--drain` is 0.
    pub(super) fn start_drain(&mut self, now: Moment) -> bool {
        let may_drain = !self.is_requested() && !self.drain_timeout.is_zero();
        if may_drain {
            let final_replies = FINAL_REPLIES_TIMEOUT.min(self.drain_timeout / 2);
            self.drain_until = Some(now + self.drain_timeout.saturating_sub(final_replies));
            self.exit_by = now + self.drain_timeout;
        }
        may_drain
    }

    /// Skips the drain and the final replies.
    pub(super) fn exit_at_once(&mut self, now: Moment) {
        (self.departure, self.drain_until) = (Some((Stop::Left, now)), Some(now));
        self.exit_by = now;
    }

    /// Whether half of `--drain` has passed.
    pub(super) fn is_drain_slow(&self, now: Moment) -> bool {
        self.is_requested() && self.exit_by.since(now) <= self.drain_timeout / 2
    }

    /// Whether the node must now depart with the slots that it still has.
    pub(super) fn has_drain_expired(&self, now: Moment) -> bool {
        self.drain_until.is_some_and(|until| until <= now) && !self.is_exiting()
    }

    /// Starts the final replies. The first reason is kept.
    pub(super) fn on_departed(&mut self, now: Moment, stop: Stop) {
        self.departure.get_or_insert((stop, now));
    }

    /// The reason to exit, once the node has departed and either the shards have no unfinished
    /// `work` or the time for final replies is over. While `piccolo leave` has yet to read the
    /// outcome (`is_watched`), it waits out that time, plus `LEAVE_OUTCOME_READ_TIMEOUT` unless a
    /// stop was requested.
    pub(super) fn poll_exit(&self, now: Moment, is_watched: bool, work: u64) -> Option<Stop> {
        let &(ref stop, departed_at) = self.departure.as_ref()?;
        let until = self.final_replies_deadline();
        let extra = if self.is_requested() { Duration::ZERO } else { LEAVE_OUTCOME_READ_TIMEOUT };
        if is_watched && now < until + extra {
            return None;
        }
        let is_gauge_current = now.since(departed_at) >= self.connection_gauge_staleness_max;
        (until <= now || (work == 0 && is_gauge_current)).then(|| stop.clone())
    }

    /// The log line for the start of the drain. `others` has the states of the other members.
    pub(super) fn drain_message(
        &self,
        mut others: impl Iterator<Item = State>,
        keeps: Persistence,
        was_leaving: bool,
    ) -> String {
        let seconds = self.drain_timeout.as_secs();
        let is_alone = others.all(|state| state == State::Left);
        if is_alone && keeps == Persistence::Keys {
            "stopping once all writes are on disk".into()
        } else if is_alone {
            "stopping: this node has no data directory, and no other node has its keys".into()
        } else if was_leaving {
            format!("stopping during a leave: slot migration continues for at most {seconds} s")
        } else {
            format!("stopping for a restart: other nodes take over its slots within {seconds} s")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment(0) + Duration::from_millis(millis)
    }

    fn with_drain(seconds: u64) -> Shutdown {
        Shutdown::new(Duration::from_secs(seconds), Duration::from_millis(50))
    }

    /// The first millisecond at which the node exits.
    fn exit_time(shutdown: &Shutdown, is_watched: bool, clients: u64) -> Option<u64> {
        (0..60_000).find(|&millis| shutdown.poll_exit(at(millis), is_watched, clients).is_some())
    }

    #[test]
    fn signals_in_quick_succession_count_as_one() {
        let mut shutdown = with_drain(30);
        let counted = [0, 299, 300].map(|millis| shutdown.on_signal(at(millis)));
        assert_eq!(counted, [true, false, true]);
    }

    #[test]
    fn the_drain_leaves_time_for_the_final_replies() {
        for (seconds, expiry) in [(30, 28_000), (1, 500)] {
            let mut shutdown = with_drain(seconds);
            assert!(shutdown.start_drain(at(0)));
            assert!(!shutdown.has_drain_expired(at(expiry - 1)));
            assert!(shutdown.has_drain_expired(at(expiry)));
            assert!(!shutdown.is_drain_slow(at(500 * seconds - 1)));
            assert!(shutdown.is_drain_slow(at(500 * seconds)));
            assert_eq!(exit_time(&shutdown, false, 0), None, "the node has not departed");
            shutdown.on_departed(at(expiry), Stop::Left);
            assert!(!shutdown.has_drain_expired(at(expiry)));
            assert_eq!(exit_time(&shutdown, true, 1), Some(1000 * seconds));
        }
    }

    #[test]
    fn a_second_request_or_a_drain_of_zero_stops_at_once() {
        assert!(!with_drain(0).start_drain(at(0)));
        let mut shutdown = with_drain(30);
        assert!(shutdown.start_drain(at(0)) && !shutdown.start_drain(at(400)));
        shutdown.exit_at_once(at(400));
        assert_eq!(exit_time(&shutdown, true, 1), Some(400));
    }

    #[test]
    fn the_exit_waits_for_clients_and_for_the_watcher_of_a_leave() {
        let mut shutdown = with_drain(30);
        shutdown.on_departed(at(0), Stop::Left);
        assert_eq!(exit_time(&shutdown, false, 0), Some(50));
        assert_eq!(exit_time(&shutdown, false, 1), Some(2000));
        assert_eq!(exit_time(&shutdown, true, 0), Some(10_000));
        shutdown.start_drain(at(0));
        assert_eq!(exit_time(&shutdown, true, 0), Some(2000), "a signal ends the extra wait");
    }

    #[test]
    fn the_first_reason_to_exit_is_kept() {
        let refused = Stop::CreateRefused { by: ([127, 0, 0, 1], 1).into() };
        let mut shutdown = with_drain(30);
        shutdown.on_departed(at(0), refused.clone());
        shutdown.on_departed(at(1000), Stop::Left);
        assert_eq!(shutdown.poll_exit(at(2000), false, 1), Some(refused));
    }

    #[test]
    fn members_that_have_left_are_not_said_to_take_over() {
        let message = |others: &[State], keeps| {
            with_drain(30).drain_message(others.iter().copied(), keeps, false)
        };
        assert!(message(&[State::Left, State::Alive], Persistence::Keys).contains("take over"));
        assert!(message(&[State::Left, State::Left], Persistence::Keys).contains("on disk"));
        for keeps in [Persistence::Nothing, Persistence::Members] {
            assert!(message(&[State::Left], keeps).contains("no other node has its keys"));
        }
    }
}
