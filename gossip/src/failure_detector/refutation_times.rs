//! Adaptive suspicion timeouts: remembers how long each suspect took to refute, so that a member
//! with recurring pauses gets the time that it needs. This is not part of SWIM or Lifeguard.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::member::{Member, State};

/// A member's minimum timeout is this multiple of the time that it took to refute.
const TIMEOUT_PER_REFUTATION_TIME: u32 = 3;

/// A learned timeout expires after this long without a slow refutation.
const LEARNED_TIMEOUT_TTL: Duration = Duration::from_mins(10);

/// A refutation is slow if it takes at least the learned timeout divided by this. The refutation
/// after a lost datagram is quicker, and must not keep renewing the timeout learned from a pause.
const SLOW_REFUTATION_DIVISOR: u32 = 4;

/// The timing of recently suspected members. Bounded by the size of the member table.
#[derive(Clone, Debug, Default)]
pub(super) struct RefutationTimes {
    /// Since when each member has been suspect or dead.
    suspected_since: BTreeMap<String, (NodeId, Moment)>,
    learned_timeouts_by_name: BTreeMap<String, LearnedTimeout>,
}

/// The suspicion timeout that one member needs, judging by its earlier refutations.
#[derive(Clone, Copy, Debug)]
struct LearnedTimeout {
    timeout: Duration,
    learned_at: Moment,
}

impl RefutationTimes {
    /// Notes when a member becomes suspect or dead, and learns a timeout from how long it takes to
    /// refute, unless that exceeds `max`. Forgets a member that left.
    pub(super) fn record_member_state(&mut self, now: Moment, update: &Member, max: Duration) {
        match update.state {
            State::Suspect | State::Dead => {
                let suspected =
                    self.suspected_since.entry(update.name.clone()).or_insert((update.id, now));
                if suspected.0 != update.id {
                    *suspected = (update.id, now);
                }
            }
            State::Joining | State::Alive | State::Leaving => {
                let Some((id, since)) = self.suspected_since.remove(&update.name) else { return };
                let took = now.since(since);
                if id == update.id && took <= max {
                    self.learn_suspicion_timeout(now, &update.name, took, max);
                }
            }
            State::Left => {
                self.suspected_since.remove(&update.name);
                self.learned_timeouts_by_name.remove(&update.name);
            }
        }
    }

    /// Raises a member's learned timeout to a multiple of `took`, up to `max`, and renews its TTL.
    /// Does nothing if the refutation was quick compared with the timeout learned so far.
    fn learn_suspicion_timeout(&mut self, now: Moment, name: &str, took: Duration, max: Duration) {
        let (time, known) =
            ((took * TIMEOUT_PER_REFUTATION_TIME).min(max), self.timeout_min(now, name));
        if time >= known || took >= known / SLOW_REFUTATION_DIVISOR {
            self.learned_timeouts_by_name.insert(
                name.to_owned(),
                LearnedTimeout { timeout: time.max(known), learned_at: now },
            );
        }
    }

    /// The minimum suspicion timeout learned for a member; zero if there is none.
    pub(super) fn timeout_min(&self, now: Moment, name: &str) -> Duration {
        let learned = self
            .learned_timeouts_by_name
            .get(name)
            .filter(|learned| now.since(learned.learned_at) < LEARNED_TIMEOUT_TTL);
        learned.map_or(Duration::ZERO, |learned| learned.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::member;

    #[test]
    fn a_slow_refutation_sets_a_triple_timeout_for_a_while() {
        let (mut times, max) = (RefutationTimes::default(), Duration::from_secs(15));
        let at = |seconds: u64| Moment(seconds * 1_000_000);
        let suspect = Member { state: State::Suspect, ..member("x", 1) };
        let dead = Member { state: State::Dead, ..member("x", 1) };
        assert_eq!(times.timeout_min(at(0), "x"), Duration::ZERO);
        times.record_member_state(at(1), &suspect, max);
        times.record_member_state(at(3), &dead, max);
        times.record_member_state(at(5), &member("x", 1), max);
        assert_eq!(times.timeout_min(at(6), "x"), Duration::from_secs(12));
        // A quicker refutation does not lower the timeout; a slower one raises it up to the limit.
        times.record_member_state(at(10), &suspect, max);
        times.record_member_state(at(11), &member("x", 1), max);
        assert_eq!(times.timeout_min(at(12), "x"), Duration::from_secs(12));
        times.record_member_state(at(20), &suspect, max);
        times.record_member_state(at(30), &member("x", 1), max);
        assert_eq!(times.timeout_min(at(31), "x"), max);
        assert_eq!(times.timeout_min(at(31 + 600), "x"), Duration::ZERO, "it is forgotten");
    }

    /// Otherwise a member that keeps pausing would be declared dead again every ten minutes.
    #[test]
    fn pauses_renew_a_learned_timeout_but_lost_datagrams_do_not() {
        let max = Duration::from_secs(15);
        let at = |seconds: u64| Moment(seconds * 1_000_000);
        let suspect = Member { state: State::Suspect, ..member("x", 1) };
        for (took, kept) in [(3, true), (2, false)] {
            let mut times = RefutationTimes::default();
            times.record_member_state(at(0), &suspect, max);
            times.record_member_state(at(3), &member("x", 1), max);
            times.record_member_state(at(500), &suspect, max);
            times.record_member_state(at(500 + took), &member("x", 1), max);
            let later = times.timeout_min(at(700), "x");
            assert_eq!(later, Duration::from_secs(if kept { 9 } else { 0 }), "{took} s");
        }
    }

    #[test]
    fn no_timeout_is_learned_from_a_partition_or_a_restart() {
        let (mut times, max) = (RefutationTimes::default(), Duration::from_secs(15));
        let dead = Member { state: State::Dead, ..member("x", 1) };
        times.record_member_state(Moment(0), &dead, max);
        times.record_member_state(Moment(60_000_000), &member("x", 1), max);
        assert_eq!(times.timeout_min(Moment(60_000_000), "x"), Duration::ZERO);
        times.record_member_state(Moment(70_000_000), &dead, max);
        times.record_member_state(Moment(72_000_000), &member("x", 2), max);
        assert_eq!(times.timeout_min(Moment(72_000_000), "x"), Duration::ZERO);
    }
}
