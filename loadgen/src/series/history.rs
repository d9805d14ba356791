//! The intervals of a whole run, in bounded memory.

use super::{Interval, TICK_NANOS, TimeSeries, spectrum};

/// Maximum intervals; each takes up to 20 KiB. Even, because they are merged in pairs.
const INTERVALS_MAX: usize = 1024;

/// Doubles the length of its intervals whenever it is full.
#[derive(Debug)]
pub(super) struct History {
    intervals: Vec<Interval>,
    interval_nanos: u64,
    whole_run: Interval,
}

impl History {
    pub(super) fn new() -> Self {
        let whole_run = Interval::starting_at(0, 3);
        Self { intervals: Vec::new(), interval_nanos: TICK_NANOS, whole_run }
    }

    /// Appends the next tick.
    pub(super) fn push(&mut self, tick: &Interval) {
        self.whole_run.merge(tick);
        if tick.start_nanos / self.interval_nanos == INTERVALS_MAX as u64 {
            self.merge_pairs();
        }
        let index = (tick.start_nanos / self.interval_nanos) as usize;
        if index == self.intervals.len() {
            self.intervals.push(Interval::starting_at(tick.start_nanos, 2));
        }
        self.intervals[index].merge(tick);
    }

    fn merge_pairs(&mut self) {
        let mut intervals = std::mem::take(&mut self.intervals).into_iter();
        while let (Some(mut first), Some(second)) = (intervals.next(), intervals.next()) {
            first.merge(&second);
            self.intervals.push(first);
        }
        self.interval_nanos *= 2;
    }

    pub(super) fn to_series(&self) -> TimeSeries {
        TimeSeries {
            points: self.intervals.iter().map(Interval::to_point).collect(),
            latency_us: self.whole_run.to_point().latency_us,
            spectrum: spectrum(&self.whole_run.latency),
            events: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_gets_longer_intervals_and_loses_no_reply() {
        let mut history = History::new();
        for number in 0..2100 {
            let mut tick = Interval::starting_at(number * TICK_NANOS, 1);
            (tick.end_nanos, tick.errors) = ((number + 1) * TICK_NANOS, 2);
            tick.latency.record(7).unwrap();
            history.push(&tick);
        }
        let points = history.to_series().points;
        assert_eq!(points.len(), 2100 / 4);
        assert!(points.iter().all(|point| (point.operations, point.errors) == (4, 8)));
        assert_eq!((points[500].start_seconds, points[500].seconds), (200.0, 0.4));
    }
}
