//! The model of one key as a single-writer register: which values a read may return.
//!
//! Each key has one writer, which writes 1, 2, 3 and so on, one at a time. So the last acknowledged
//! number is a lower bound (the floor) for every read that is sent afterwards, and the last
//! attempted number is an upper bound for every read. A write with an unknown outcome may be
//! executed at any time, or never, so its number is valid wherever it first appears. Once a read
//! has seen it, it counts as executed, and writes that begin afterwards replace it. A refused write
//! must never appear. With `--strict-unknown`, a write that got `UNKNOWN` precedes all later
//! requests, so it counts as refused once a later read has missed it.

use super::findings::Anomaly;

/// The combined knowledge of one key's writer and readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyRegisterModel {
    /// The newest write number known to be executed: acknowledged, or seen by a read.
    newest_executed: u64,
    /// The number of the latest write begun, whatever its outcome; 0 before the first.
    last_attempted_write: u64,
    /// Writes with an unknown outcome, in order.
    unknown_outcome_writes: Vec<UnknownOutcomeWrite>,
    /// Writes that got a strict `UNKNOWN`, until a read shows whether they were executed.
    strict_unknown_writes: Vec<u64>,
    /// The refused numbers, as inclusive ranges.
    refused_write_ranges: Vec<(u64, u64)>,
    is_write_in_flight: bool,
}

/// A write with an unknown outcome.
#[derive(Clone, Copy, Debug)]
struct UnknownOutcomeWrite {
    write_number: u64,
    /// The last attempted write at the time when a read first saw this write, executed after later
    /// ones. This write's value stays valid until a write that began after that time is executed.
    last_attempted_when_first_read: Option<u64>,
}

/// The lower bounds on a read's result, taken when the read was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadLowerBounds {
    /// The key's newest write number known to be executed. A read of an older one is a lost write.
    pub(crate) newest_executed: u64,
    /// The key's newest write number that this reader had seen. A read of an older one is stale.
    pub(crate) newest_seen_by_reader: u64,
    /// The key's newest write that had got a strict `UNKNOWN`, or 0. The read cannot precede it.
    pub(crate) last_strict_unknown: u64,
}

impl KeyRegisterModel {
    /// Begins the next write and returns its number. `None` while a write is in flight, or if too
    /// many are unknown or refused.
    pub(crate) fn begin_write(&mut self) -> Option<u64> {
        if self.is_write_in_flight
            || self.unknown_outcome_writes.len()
                + self.strict_unknown_writes.len()
                + self.refused_write_ranges.len()
                >= UNACKNOWLEDGED_RECORDS_MAX
        {
            return None;
        }
        self.is_write_in_flight = true;
        self.last_attempted_write += 1;
        Some(self.last_attempted_write)
    }

    /// Records that the write in flight was acknowledged.
    pub(crate) fn mark_acknowledged(&mut self) {
        self.is_write_in_flight = false;
        self.newest_executed = self.newest_executed.max(self.last_attempted_write);
    }

    /// Ends the write in flight and records its outcome as unknown, unless a read has seen it.
    pub(crate) fn mark_unknown(&mut self) {
        self.is_write_in_flight = false;
        // If a read has already seen the write, it is known to be executed.
        if self.newest_executed < self.last_attempted_write {
            self.unknown_outcome_writes.push(UnknownOutcomeWrite {
                write_number: self.last_attempted_write,
                last_attempted_when_first_read: None,
            });
        }
    }

    /// Records that the write in flight was executed, or never will be.
    pub(crate) fn mark_strict_unknown(&mut self) {
        self.is_write_in_flight = false;
        self.strict_unknown_writes.push(self.last_attempted_write);
    }

    /// The [`ReadLowerBounds::last_strict_unknown`] of a read that is sent now.
    pub(crate) fn last_strict_unknown(&self) -> u64 {
        self.strict_unknown_writes.last().copied().unwrap_or(0)
    }

    /// Records that the write in flight was refused. Returns whether a read saw it anyway.
    pub(crate) fn mark_refused(&mut self) -> bool {
        self.is_write_in_flight = false;
        let number = self.last_attempted_write;
        match self.refused_write_ranges.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => self.refused_write_ranges.push((number, number)),
        }
        self.newest_executed >= number
    }

    /// The newest write number known to be executed: acknowledged, or seen by a read.
    pub(crate) fn newest_executed(&self) -> u64 {
        self.newest_executed
    }

    /// Checks a read that returned `number` (0 for a missing key) against its `bounds`. Also learns
    /// from it: a valid number above the newest executed one becomes the floor for later reads, and
    /// the first sighting of an unknown write is recorded.
    ///
    /// A read is lost if it is older than the last acknowledged write, stale if it is older than
    /// what its reader has seen, and corrupt if its write was refused or never attempted.
    pub(super) fn check_read(&mut self, bounds: ReadLowerBounds, number: u64) -> Option<Anomaly> {
        let refused = |(first, last): &(u64, u64)| (*first..=*last).contains(&number);
        if number > self.last_attempted_write || self.refused_write_ranges.iter().any(refused) {
            return Some(Anomaly::Corrupt);
        }
        let unknown = self
            .unknown_outcome_writes
            .binary_search_by_key(&number, |unknown| unknown.write_number);
        let mut excused = false;
        if let Ok(index) = unknown {
            // Once a write that began after the first sighting is executed, this value is invalid.
            let seen = self.unknown_outcome_writes[index]
                .last_attempted_when_first_read
                .get_or_insert(self.last_attempted_write);
            excused = bounds.newest_executed <= *seen;
        }
        if number > self.newest_executed {
            // Later reads must not return anything older, whatever answer the writer got.
            self.newest_executed = number;
            if let Ok(index) = unknown {
                self.unknown_outcome_writes.remove(index);
            }
        }
        // A write without a reply may have been late, and have overwritten the missing ones.
        if unknown.is_err() && number == self.newest_executed {
            let ended = |write: &mut u64| *write <= bounds.last_strict_unknown;
            let missed = self.strict_unknown_writes.extract_if(.., ended).filter(|it| *it > number);
            self.refused_write_ranges.extend(missed.map(|write| (write, write)));
        }
        if excused {
            None
        } else if number < bounds.newest_executed {
            Some(Anomaly::Lost)
        } else if number < bounds.newest_seen_by_reader {
            Some(Anomaly::Stale)
        } else {
            None
        }
    }
}

/// Maximum unknown writes plus refused ranges of one key. Beyond it, the key is only read.
const UNACKNOWLEDGED_RECORDS_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A key with writes 1 to `count` acknowledged.
    fn written(count: u64) -> KeyRegisterModel {
        let mut register = KeyRegisterModel::default();
        for number in 1..=count {
            assert_eq!(register.begin_write(), Some(number));
            register.mark_acknowledged();
        }
        register
    }

    fn bounds(newest_executed: u64, newest_seen_by_reader: u64) -> ReadLowerBounds {
        ReadLowerBounds { newest_executed, newest_seen_by_reader, last_strict_unknown: 0 }
    }

    #[test]
    fn a_read_older_than_the_last_acknowledged_write_is_lost() {
        let mut register = written(5);
        assert_eq!(register.check_read(bounds(5, 0), 5), None);
        assert_eq!(register.check_read(bounds(5, 0), 4), Some(Anomaly::Lost));
        assert_eq!(register.check_read(bounds(5, 5), 0), Some(Anomaly::Lost));
        // The read was sent when only 3 was acknowledged, and may have been executed back then.
        assert_eq!(register.check_read(bounds(3, 3), 4), None);
    }

    #[test]
    fn a_reader_that_goes_back_is_stale() {
        let mut register = written(3);
        assert_eq!(register.begin_write(), Some(4));
        assert_eq!(register.check_read(bounds(3, 3), 4), None);
        assert_eq!(register.check_read(bounds(3, 4), 3), Some(Anomaly::Stale));
    }

    #[test]
    fn a_number_that_nobody_has_written_is_corrupt() {
        let mut register = written(3);
        assert_eq!(register.check_read(bounds(3, 3), 4), Some(Anomaly::Corrupt));
    }

    #[test]
    fn an_unknown_write_may_appear_late_or_never() {
        let mut register = written(3);
        assert_eq!(register.begin_write(), Some(4));
        register.mark_unknown();
        assert_eq!(register.check_read(bounds(3, 3), 3), None);
        assert_eq!(register.begin_write(), Some(5));
        register.mark_acknowledged();
        assert_eq!(register.check_read(bounds(5, 5), 4), None, "executed late");
        assert_eq!(register.check_read(bounds(5, 5), 4), None, "and still there");
        assert_eq!(register.check_read(bounds(5, 5), 3), Some(Anomaly::Lost));
    }

    #[test]
    fn an_unknown_write_that_was_seen_late_is_replaced_by_the_next_write() {
        let mut register = written(3);
        assert_eq!(register.begin_write(), Some(4));
        register.mark_unknown();
        assert_eq!(register.begin_write(), Some(5));
        register.mark_acknowledged();
        // Write 6 began before 4 was seen, so it may have been executed before 4.
        assert_eq!(register.begin_write(), Some(6));
        assert_eq!(register.check_read(bounds(5, 5), 4), None);
        register.mark_acknowledged();
        assert_eq!(register.check_read(bounds(6, 5), 4), None);
        assert_eq!(register.begin_write(), Some(7));
        register.mark_acknowledged();
        assert_eq!(register.check_read(bounds(6, 5), 4), None, "sent before that");
        assert_eq!(register.check_read(bounds(7, 5), 4), Some(Anomaly::Lost));
    }

    #[test]
    fn a_refused_write_that_appears_is_corrupt_whenever_it_does() {
        let mut register = written(3);
        for number in [4, 5] {
            assert_eq!(register.begin_write(), Some(number));
            assert!(!register.mark_refused());
        }
        assert_eq!(register.begin_write(), Some(6));
        register.mark_acknowledged();
        for number in [4, 5] {
            assert_eq!(register.check_read(bounds(3, 3), number), Some(Anomaly::Corrupt));
        }
        assert_eq!(register.check_read(bounds(3, 3), 6), None);
    }

    #[test]
    fn an_unknown_write_that_was_seen_in_time_is_a_floor_like_any_other() {
        let mut register = written(3);
        assert_eq!(register.begin_write(), Some(4));
        register.mark_unknown();
        assert_eq!(register.check_read(bounds(3, 3), 4), None);
        assert_eq!(register.newest_executed(), 4);
        assert_eq!(register.check_read(bounds(4, 4), 3), Some(Anomaly::Lost));
        assert_eq!(register.begin_write(), Some(5));
        register.mark_acknowledged();
        assert_eq!(register.check_read(bounds(5, 4), 4), Some(Anomaly::Lost));
    }

    #[test]
    fn a_write_that_was_seen_before_its_connection_ended_is_not_unknown() {
        let mut register = written(1);
        assert_eq!(register.begin_write(), Some(2));
        assert_eq!(register.check_read(bounds(1, 1), 2), None);
        register.mark_unknown();
        assert_eq!(register.check_read(bounds(2, 2), 1), Some(Anomaly::Lost));
    }

    #[test]
    fn one_write_at_a_time_and_a_bound_on_the_unknown() {
        let mut register = KeyRegisterModel::default();
        assert_eq!((register.begin_write(), register.begin_write()), (Some(1), None));
        register.mark_unknown();
        while register.begin_write().is_some() {
            register.mark_unknown();
        }
        assert_eq!(register.unknown_outcome_writes.len(), UNACKNOWLEDGED_RECORDS_MAX);
    }

    /// One step in the history of a correct store.
    #[derive(Clone, Copy, Debug)]
    enum Step {
        Write,
        /// The answer is lost; the write is executed now, later, or never.
        LoseNow,
        LoseLater,
        LoseNever,
        /// The answer is a strict `UNKNOWN`, and the write was executed or not.
        Unknown(bool),
        /// The oldest delayed write is executed.
        Arrive,
        Read,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            Just(Step::Write),
            Just(Step::LoseNow),
            Just(Step::LoseLater),
            Just(Step::LoseNever),
            any::<bool>().prop_map(Step::Unknown),
            Just(Step::Arrive),
            Just(Step::Read),
            Just(Step::Read),
        ];
        prop::collection::vec(step, 0..200)
    }

    /// Plays a history. Returns each read's verdict, and the final register and stored number.
    fn play(steps: &[Step]) -> (Vec<Option<Anomaly>>, KeyRegisterModel, u64) {
        let (mut register, mut store, mut late) = (KeyRegisterModel::default(), 0, Vec::new());
        let (mut newest_seen_by_reader, mut verdicts) = (0, Vec::new());
        for step in steps {
            match step {
                Step::Arrive if !late.is_empty() => store = late.remove(0),
                Step::Arrive => {}
                Step::Read => {
                    let bounds = ReadLowerBounds {
                        newest_executed: register.newest_executed(),
                        newest_seen_by_reader,
                        last_strict_unknown: register.last_strict_unknown(),
                    };
                    verdicts.push(register.check_read(bounds, store));
                    newest_seen_by_reader = newest_seen_by_reader.max(store);
                }
                write => {
                    let Some(number) = register.begin_write() else { continue };
                    match write {
                        Step::Write | Step::LoseNow | Step::Unknown(true) => store = number,
                        Step::LoseLater => late.push(number),
                        _ => {}
                    }
                    match write {
                        Step::Write => register.mark_acknowledged(),
                        Step::Unknown(_) => register.mark_strict_unknown(),
                        _ => register.mark_unknown(),
                    }
                }
            }
        }
        (verdicts, register, store)
    }

    proptest! {
        #[test]
        fn a_correct_store_has_no_violations(steps in steps()) {
            let (verdicts, ..) = play(&steps);
            let is_consistent = verdicts.iter().all(Option::is_none);
            prop_assert!(is_consistent, "{verdicts:?}");
        }

        #[test]
        fn a_planted_loss_is_found_after_any_history(steps in steps()) {
            let (_, mut register, _) = play(&steps);
            let Some(number) = register.begin_write() else { return Ok(()) };
            register.mark_acknowledged();
            let bounds = bounds(number, 0);
            let excused = |old| {
                let mut writes = register.unknown_outcome_writes.iter();
                writes.any(|one| {
                    one.write_number == old && one.last_attempted_when_first_read.is_none()
                })
            };
            let missed = |old| register.refused_write_ranges.contains(&(old, old));
            let old = (0..number).rev().find(|old| !excused(*old) && !missed(*old));
            prop_assert_eq!(register.check_read(bounds, old.unwrap()), Some(Anomaly::Lost));
            prop_assert_eq!(register.check_read(bounds, number + 1), Some(Anomaly::Corrupt));
        }
    }
}
