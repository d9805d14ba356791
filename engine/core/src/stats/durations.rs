//! Histograms of command latency, updated by a shard and published to all threads.

use std::array::from_fn;

use super::gauge::Gauge;

/// Inclusive upper bounds of the buckets, in microseconds. One unbounded bucket follows. Commands
/// take microseconds, and 5 s is the longest wait for a reply.
pub const BOUNDS_MICROSECONDS: [u64; 16] = [
    10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000,
    1_000_000, 5_000_000,
];

/// The number of buckets, including the unbounded one.
pub(crate) const HISTOGRAM_BUCKET_COUNT: usize = BOUNDS_MICROSECONDS.len() + 1;

/// Where a command was executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Path {
    /// By the shard that owns the connection.
    Local,
    /// By another shard of the node.
    Sibling,
    /// By another node.
    Forwarded,
    /// By several slots or shards (scatter-gather), whose replies were merged.
    Gathered,
}

impl Path {
    /// All paths.
    pub const ALL: [Self; 4] = [Self::Local, Self::Sibling, Self::Forwarded, Self::Gathered];

    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Sibling => "sibling",
            Self::Forwarded => "forwarded",
            Self::Gathered => "gathered",
        }
    }
}

/// A latency histogram for one path.
#[derive(Clone, Copy, Debug, Default)]
pub struct Durations {
    bucket_counts: [u64; HISTOGRAM_BUCKET_COUNT],
    sum_micros: u64,
}

impl Durations {
    /// Adds `commands` commands that took `took` microseconds each.
    #[inline]
    pub fn add(&mut self, took: u64, commands: u64) {
        // A linear search, since nearly all durations are short.
        let bucket = BOUNDS_MICROSECONDS.iter().position(|bound| took <= *bound);
        self.bucket_counts[bucket.unwrap_or(HISTOGRAM_BUCKET_COUNT - 1)] += commands;
        self.sum_micros += took * commands;
    }

    pub(crate) fn count(&self) -> u64 {
        self.bucket_counts.iter().sum()
    }

    pub(crate) fn sum_micros(&self) -> u64 {
        self.sum_micros
    }
}

/// A latency histogram as published to other threads.
#[derive(Debug, Default)]
pub struct SharedDurations {
    /// The number of durations in each bucket, not cumulative.
    counts: [Gauge; HISTOGRAM_BUCKET_COUNT],
    /// The sum of all recorded durations.
    microseconds: Gauge,
}

impl SharedDurations {
    /// The count of each bucket, not cumulative, with the unbounded bucket last.
    pub fn counts(&self) -> [u64; HISTOGRAM_BUCKET_COUNT] {
        from_fn(|bucket| self.counts[bucket].get())
    }

    /// The sum of all durations.
    pub fn microseconds(&self) -> u64 {
        self.microseconds.get()
    }

    /// Copies a shard's histogram for other threads.
    pub fn publish(&self, durations: &Durations) {
        for (gauge, count) in self.counts.iter().zip(durations.bucket_counts) {
            gauge.set(count);
        }
        self.microseconds.set(durations.sum_micros);
    }
}

/// The count of each bucket, summed over several histograms.
pub(crate) fn merged_counts<'a>(
    histograms: impl Iterator<Item = &'a SharedDurations>,
) -> [u64; HISTOGRAM_BUCKET_COUNT] {
    histograms
        .map(SharedDurations::counts)
        .fold([0; HISTOGRAM_BUCKET_COUNT], |sums, counts| from_fn(|at| sums[at] + counts[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_first_bucket_that_includes_it() {
        let mut durations = Durations::default();
        for (microseconds, commands) in [(0, 1), (10, 1), (11, 5), (5_000_000, 1), (5_000_001, 2)] {
            durations.add(microseconds, commands);
        }
        let shared = SharedDurations::default();
        shared.publish(&durations);
        let counts = shared.counts();
        assert_eq!((counts[0], counts[1], counts[15], counts[16]), (2, 5, 1, 2));
        assert_eq!(counts.iter().sum::<u64>(), 10);
        assert_eq!(shared.microseconds(), 10 + 55 + 5_000_000 + 10_000_002);
    }
}
