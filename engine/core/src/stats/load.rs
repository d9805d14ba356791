//! A node's load over the last second (throughput, latency, connections), from its shards'
//! counters.

use std::array::from_fn;
use std::time::Duration;

use piccolo_gossip::Load;
use piccolo_schema::time::Moment;

use super::counters::SharedCounters;
use super::durations::{BOUNDS_MICROSECONDS, HISTOGRAM_BUCKET_COUNT, merged_counts};

/// Each new value is gossiped to all nodes, and operators need no faster updates.
const MEASUREMENT_WINDOW: Duration = Duration::from_secs(1);

/// The counters at the start of the current window, and the load of the previous window.
#[derive(Debug, Default)]
pub struct LoadMeter {
    window_start: Moment,
    commands_at_window_start: u64,
    histogram_at_window_start: [u64; HISTOGRAM_BUCKET_COUNT],
    /// The commands per second, latency and connections of the last complete window.
    load: Load,
}

impl LoadMeter {
    /// The load of the last complete window. Once the current window is a second old, this ends it
    /// and starts the next.
    pub fn measure(&mut self, now: Moment, shards: &[SharedCounters]) -> Load {
        let window = now.since(self.window_start);
        if window < MEASUREMENT_WINDOW {
            return self.load;
        }
        let commands: u64 = shards.iter().map(|shard| shard.commands.get()).sum();
        let histogram = merged_counts(shards.iter().flat_map(|shard| &shard.durations));
        let window_counts =
            from_fn(|at| histogram[at].saturating_sub(self.histogram_at_window_start[at]));
        let rate =
            commands.saturating_sub(self.commands_at_window_start) as f64 / window.as_secs_f64();
        let load = Load {
            commands_per_second: rate.round() as u32,
            p50_micros: quantile_micros(&window_counts, 0.5),
            p99_micros: quantile_micros(&window_counts, 0.99),
            connections: shards.iter().map(|shard| shard.connections.get() as u32).sum(),
        };
        *self = Self {
            window_start: now,
            commands_at_window_start: commands,
            histogram_at_window_start: histogram,
            load,
        };
        load
    }
}

/// The latency at a quantile of a histogram, interpolated within its bucket.
/// Estimated as `histogram_quantile` of Prometheus does, so that both agree; 0 without commands.
pub(crate) fn quantile_micros(counts: &[u64; HISTOGRAM_BUCKET_COUNT], quantile: f64) -> u32 {
    let mut rank = counts.iter().sum::<u64>() as f64 * quantile;
    let mut lower = 0.0;
    for (&count, upper) in counts.iter().zip(BOUNDS_MICROSECONDS) {
        let (count, upper) = (count as f64, upper as f64);
        if rank <= count {
            return (lower + (upper - lower) * rank / count.max(1.0)).round() as u32;
        }
        (rank, lower) = (rank - count, upper);
    }
    lower as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::durations::Durations;

    #[test]
    fn the_load_is_that_of_the_last_window_alone() {
        let (mut meter, shards) =
            (LoadMeter::default(), [SharedCounters::default(), SharedCounters::default()]);
        let mut durations = Durations::default();
        durations.add(70, 98);
        durations.add(9_000_000, 2);
        for shard in &shards {
            shard.commands.set(100);
            shard.durations[0].publish(&durations);
        }
        let busy = meter.measure(Moment(2_000_000), &shards);
        let Load { commands_per_second, p50_micros, p99_micros, .. } = busy;
        assert_eq!((commands_per_second, p50_micros, p99_micros), (100, 76, 5_000_000));
        assert_eq!(meter.measure(Moment(2_500_000), &shards), busy);
        assert_eq!(meter.measure(Moment(3_000_000), &shards), Load::default());
    }
}
