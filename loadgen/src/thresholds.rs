//! The limits that a run must keep, so that a pipeline can fail on a slow or faulty target.

use std::str::FromStr;

use clap::Args;
use serde::Serialize;

use crate::bench::report::{LatencyPercentiles, Report};
use crate::cli::{Nanos, number};
use crate::units::{micros, quantity};

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Thresholds (exit code 5 if one is missed)")]
pub(crate) struct Thresholds {
    /// Highest acceptable median latency of all requests, e.g. 500us
    #[arg(long, value_name = "TIME", value_parser = latency_limit)]
    p50_max: Option<Nanos>,
    /// Highest acceptable p99, e.g. 5ms
    #[arg(long, value_name = "TIME", value_parser = latency_limit)]
    p99_max: Option<Nanos>,
    /// Highest acceptable p99.9
    #[arg(long = "p99.9-max", value_name = "TIME", value_parser = latency_limit)]
    p99_9_max: Option<Nanos>,
    /// Longest acceptable request, e.g. 2s
    #[arg(long, value_name = "TIME", value_parser = latency_limit)]
    latency_max: Option<Nanos>,
    /// Failed requests that are acceptable, e.g. 20 or 0.1%
    #[arg(long, value_name = "N|PERCENT")]
    errors_max: Option<ErrorLimit>,
    /// Lowest acceptable operations per second, e.g. 50k
    #[arg(long, value_name = "N", value_parser = number)]
    throughput_min: Option<u64>,
}

/// A bare number would count as seconds, and a limit meant as 5 ms would never fail.
fn latency_limit(text: &str) -> Result<Nanos, String> {
    if text.ends_with(|last: char| last.is_ascii_digit()) {
        return Err("give a unit, as in 500us, 5ms or 2s".to_owned());
    }
    text.parse()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ErrorLimit {
    Count(u64),
    Percent(f64),
}

impl FromStr for ErrorLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let limit = match text.strip_suffix('%') {
            Some(digits) => {
                let percent = digits.trim().parse().ok();
                percent.filter(|percent| (0.0..=100.0).contains(percent)).map(Self::Percent)
            }
            None => text.parse().ok().or_else(|| number(text).ok()).map(Self::Count),
        };
        limit.ok_or("give a number of requests such as 20, or a share such as 0.1%")
    }
}

/// The outcome of one threshold.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Checked {
    /// Without its dashes.
    pub(crate) flag: &'static str,
    pub(crate) passed: bool,
    /// The figure and its limit, in words.
    pub(crate) detail: String,
}

impl Thresholds {
    /// Whether `--errors-max` alone decides if failed requests fail the run.
    pub(crate) fn judges_errors(&self) -> bool {
        self.errors_max.is_some()
    }

    pub(crate) fn check(&self, run: &Report) -> Vec<Checked> {
        let latency = |flag, name, limit: Option<Nanos>, of: fn(&LatencyPercentiles) -> u64| {
            let limit = limit?.0 / 1000;
            let value = run.latency_us.as_ref().map(of);
            let shown = value.map_or("unknown".to_owned(), |value| micros(value as f64));
            let detail = format!("{name} is {shown}; the limit is {}", micros(limit as f64));
            Some(Checked { flag, passed: value.is_some_and(|value| value <= limit), detail })
        };
        let errors = self.errors_max.map(|limit| {
            let failed = run.errors.total;
            let percent = 100.0 * failed as f64 / (failed + run.operations).max(1) as f64;
            let (passed, limit) = match limit {
                ErrorLimit::Count(most) => (failed <= most, most.to_string()),
                ErrorLimit::Percent(most) => (percent <= most, format!("{most} %")),
            };
            let detail = format!("errors are {failed}, or {percent:.3} %; the limit is {limit}");
            Checked { flag: "errors-max", passed, detail }
        });
        let throughput = self.throughput_min.map(|least| {
            let (rate, least) = (run.operations_per_second, least as f64);
            let detail =
                format!("throughput is {}/s; the minimum is {}/s", quantity(rate), quantity(least));
            Checked { flag: "throughput-min", passed: rate >= least, detail }
        });
        let latencies = [
            latency("p50-max", "p50", self.p50_max, |us| us.p50),
            latency("p99-max", "p99", self.p99_max, |us| us.p99),
            latency("p99.9-max", "p99.9", self.p99_9_max, |us| us.p99_9),
            latency("latency-max", "the longest request", self.latency_max, |us| us.max),
        ];
        latencies.into_iter().chain([errors, throughput]).flatten().collect()
    }
}
