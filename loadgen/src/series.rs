//! Throughput, errors and latency over time.
//!
//! Each worker thread has a [`Recorder`], which sends what it has counted to the [`Collector`] once
//! per tick. The collector merges the threads' ticks into a [`TimeSeries`], and passes them to a
//! [`SeriesWriter`].

mod collector;
mod file;
mod history;
mod output;
mod screen;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::bench::report::LatencyPercentiles;
use crate::clock::{MILLISECOND, SECOND};
use crate::events::Event;

pub(crate) use collector::{Collector, Recorder};
pub(crate) use file::SeriesPath;
pub(crate) use output::{SeriesOutput, SeriesWriter};

/// The shortest interval: a failover of a second spans several.
const TICK_NANOS: u64 = 100 * MILLISECOND;
/// Longer latencies count as this one.
const LATENCY_MICROS_MAX: u64 = 60_000_000;

/// A run over time. A reply belongs to the interval in which it arrived.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct TimeSeries {
    /// Consecutive intervals without gaps, at most 1024. They are 100 ms long, doubled as often as
    /// the run's length requires. Their latencies have two significant digits.
    pub(crate) points: Vec<Point>,
    /// The latency of all successful requests; `None` if there was none.
    pub(crate) latency_us: Option<LatencyPercentiles>,
    /// The [`spectrum`] of all successful requests.
    pub(crate) spectrum: Vec<(f64, u64)>,
    /// What happened to the cluster meanwhile.
    #[serde(skip)]
    pub(crate) events: Vec<Event>,
}

/// The summary of one interval.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Point {
    /// From the start of the measurement to the start of the interval.
    pub(crate) start_seconds: f64,
    /// The interval's length.
    pub(crate) seconds: f64,
    /// Requests that succeeded.
    pub(crate) operations: u64,
    pub(crate) operations_per_second: f64,
    pub(crate) errors: u64,
    /// The hits among all lookups of `--workload cache`, including the failed ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hit_percent: Option<f64>,
    /// `None` if no request succeeded.
    pub(crate) latency_us: Option<LatencyPercentiles>,
}

/// An empty histogram with three significant digits from 1 us to 60 s.
pub(crate) fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MICROS_MAX, 3).expect("the bounds are valid")
}

/// Latency by percentile: pairs of a quantile below 1 and microseconds, with ten steps for each
/// nine, as far as the number of samples supports.
pub(crate) fn spectrum(histogram: &Histogram<u64>) -> Vec<(f64, u64)> {
    let tails = (0..=90).map(|step| 10_f64.powf(-f64::from(step) / 10.0));
    let supported = tails.take_while(|tail| tail * histogram.len() as f64 >= 1.0);
    supported.map(|tail| (1.0 - tail, histogram.value_at_quantile(1.0 - tail))).collect()
}

/// The replies of one interval. Times count from the start of the measurement.
#[derive(Clone, Debug)]
pub(crate) struct Interval {
    pub(crate) start_nanos: u64,
    pub(crate) end_nanos: u64,
    pub(crate) errors: u64,
    lookups: u64,
    hits: u64,
    /// In microseconds. It grows with the highest value.
    pub(crate) latency: Histogram<u64>,
}

impl Interval {
    /// An interval of no length, with a histogram of `digits` significant digits.
    pub(crate) fn starting_at(start_nanos: u64, digits: u8) -> Self {
        let latency = Histogram::new(digits).expect("the digits are at most 5");
        Self { start_nanos, end_nanos: start_nanos, errors: 0, lookups: 0, hits: 0, latency }
    }

    fn nanos(&self) -> u64 {
        self.end_nanos - self.start_nanos
    }

    /// Adds the same interval of another thread, or the next interval.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.end_nanos = self.end_nanos.max(other.end_nanos);
        self.errors += other.errors;
        self.lookups += other.lookups;
        self.hits += other.hits;
        self.latency.add(&other.latency).expect("the histogram resizes itself");
    }

    pub(crate) fn to_point(&self) -> Point {
        let seconds = self.nanos().max(1) as f64 / SECOND as f64;
        Point {
            start_seconds: self.start_nanos as f64 / SECOND as f64,
            seconds,
            operations: self.latency.len(),
            operations_per_second: self.latency.len() as f64 / seconds,
            errors: self.errors,
            hit_percent: (self.lookups > 0).then(|| 100.0 * self.hits as f64 / self.lookups as f64),
            latency_us: (!self.latency.is_empty()).then(|| LatencyPercentiles::of(&self.latency)),
        }
    }
}
