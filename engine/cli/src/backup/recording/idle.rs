//! Stores a period without changes as one empty file, which a longer one replaces now and then.

use super::segment::Segment;

/// The most by which the stored end of an idle period is behind.
const REPLACE_MILLIS_MAX: u64 = 4000;
/// The same in a store that refuses deletions.
const ADD_MILLIS_MAX: u64 = 900_000;
/// A short period is stored again once it has grown by this fraction.
const GROWTH_DIVISOR: u64 = 10;

#[derive(Default)]
pub(super) struct IdlePeriod {
    current: Option<Segment>,
    stored: Option<Segment>,
    /// Whether the last deletion has failed.
    pub(super) leaves_files: bool,
}

/// A file to store, and then one to delete.
pub(super) struct Replacement {
    pub(super) new: Segment,
    pub(super) old: Option<Segment>,
}

impl IdlePeriod {
    pub(super) fn extend(&mut self, idle: Segment) -> Option<Replacement> {
        self.current.get_or_insert(idle).extend(idle);
        let millis_max = if self.leaves_files { ADD_MILLIS_MAX } else { REPLACE_MILLIS_MAX };
        let divisor = if self.leaves_files { 1 } else { GROWTH_DIVISOR };
        let due_at = |it: Segment| it.to.0 + millis_max.min((it.to.0 - it.from.0) / divisor);
        if self.stored.is_some_and(|it| idle.to.0 < due_at(it)) { None } else { self.store() }
    }

    /// Ends the period, because changes follow or the recording ends.
    pub(super) fn end(&mut self) -> Option<Replacement> {
        let last = self.store();
        (self.current, self.stored) = (None, None);
        last
    }

    fn store(&mut self) -> Option<Replacement> {
        let new = self.current.filter(|it| Some(*it) != self.stored)?;
        Some(Replacement { new, old: self.stored.replace(new) })
    }
}

#[cfg(test)]
mod tests {
    use super::super::segment::Coverage;
    use super::*;

    const PERIOD_SECONDS: u64 = 6 * 3600;
    const RECORDINGS: u64 = 28 * 4;

    /// The number of files after 28 idle days with the default period, and the greatest lag.
    fn record(leaves_files: bool) -> (u64, u64) {
        let (mut files, mut lag_max) = (Vec::<Segment>::new(), 0);
        for start in (0..RECORDINGS).map(|it| it * PERIOD_SECONDS) {
            let mut period = IdlePeriod { leaves_files, ..IdlePeriod::default() };
            for second in start..=start + PERIOD_SECONDS {
                let idle = Segment::of_seconds(second, second + 1, Coverage::Idle);
                let is_over = second == start + PERIOD_SECONDS;
                if let Some(it) = if is_over { period.end() } else { period.extend(idle) } {
                    files.pop_if(|last| !leaves_files && it.old == Some(*last));
                    files.push(it.new);
                }
                lag_max = lag_max.max(idle.to.0 - files.last().unwrap().to.0);
            }
            let whole = Segment::of_seconds(start, start + PERIOD_SECONDS, Coverage::Idle);
            assert_eq!(files.last(), Some(&whole));
        }
        (RECORDINGS + files.len() as u64, lag_max)
    }

    #[test]
    fn four_idle_weeks_take_one_file_for_each_backup() {
        assert_eq!(record(false), (2 * RECORDINGS, 3000));
    }

    #[test]
    fn four_idle_weeks_take_few_files_in_a_store_that_refuses_deletions() {
        let (files, _) = record(true);
        assert!(files <= 5000, "{files}");
    }
}
