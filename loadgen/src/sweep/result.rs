//! The result of a sweep: its steps, the knee, and what limited the rate.

use std::io::{self, Write};

use serde::Serialize;

use crate::bench::report::{GeneratorSaturation, LatencyPercentiles, Report, miss_percentage};
use crate::error::LoadgenError;
use crate::units::micros;

/// The fraction of a step's rate that must be answered.
const SUSTAINED_FRACTION_MIN: f64 = 0.95;
/// Without `--p99-max`, p99 may grow to this multiple of the lowest p99 so far.
const P99_GROWTH_MAX: u64 = 10;
/// Without `--p99-max`, this p99 is always accepted: a busy scheduler alone can cause it.
const P99_US_ACCEPTED: u64 = 10_000;

/// All steps of a sweep.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Sweep {
    pub(crate) target: String,
    /// The highest rate that was sustained.
    pub(crate) knee: Option<u64>,
    /// Why the next higher rate was not sustained; `None` if all were.
    pub(crate) limit: Option<Limit>,
    /// The knee and the limit as one line.
    pub(crate) conclusion: String,
    /// By rising rate.
    pub(crate) steps: Vec<Step>,
    #[serde(skip)]
    is_aborted: bool,
}

/// The run at one rate.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Step {
    /// The offered requests per second.
    pub(crate) rate: u64,
    /// Of all operations together; `None` if none succeeded.
    pub(crate) latency_us: Option<LatencyPercentiles>,
    /// The p99 that the step had to meet.
    pub(crate) p99_us_max: Option<u64>,
    /// `None` if the rate was sustained.
    pub(crate) limit: Option<Limit>,
    pub(crate) run: Report,
}

/// Why a rate was not sustained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Limit {
    Throughput,
    Latency,
    Errors,
    /// loadgen itself was too slow, so the step says nothing about the target.
    Generator,
}

impl Limit {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Throughput => "the target fell behind",
            Self::Latency => "p99 was too high",
            Self::Errors => "requests failed",
            Self::Generator => "loadgen was the limit",
        }
    }

    /// The limit of a step without errors. `excessive_p99_us` is its p99, if that is too high.
    fn of(
        answered_fraction: f64,
        excessive_p99_us: Option<u64>,
        generator: &GeneratorSaturation,
    ) -> Option<Self> {
        let is_behind = answered_fraction < SUSTAINED_FRACTION_MIN;
        match excessive_p99_us {
            None if !is_behind => None,
            _ if generator.is_never_idle() => Some(Self::Generator),
            Some(p99) if generator.lag_p99_us > p99 / 2 => Some(Self::Generator),
            _ if is_behind => Some(Self::Throughput),
            _ => Some(Self::Latency),
        }
    }
}

impl Step {
    pub(crate) fn new(rate: u64, run: Report, p99_us_max: Option<u64>) -> Self {
        let latency_us = run.series.latency_us.clone();
        let p99 = latency_us.as_ref().map(|latency| latency.p99);
        let excessive_p99 = p99.filter(|p99| p99_us_max.is_some_and(|most| *p99 > most));
        let limit = if run.errors.has_failed_requests() {
            Some(Limit::Errors)
        } else {
            Limit::of(run.operations_per_second / rate as f64, excessive_p99, &run.generator)
        };
        Self { rate, latency_us, p99_us_max, limit, run }
    }

    /// Prints the step's row of the table.
    pub(super) fn print(&self, with_headings: bool, out: &mut dyn Write) -> io::Result<()> {
        if with_headings {
            let headings = ["offered/s", "answered/s", "p50", "p99", "p99.9", "max"];
            writeln!(out, "{}", headings.map(|heading| format!("{heading:>11}")).concat())?;
        }
        let latencies = self.latency_us.as_ref().map(|us| [us.p50, us.p99, us.p99_9, us.max]);
        let cells =
            latencies.map(|all| all.map(|us| format!("{:>11}", micros(us as f64))).concat());
        let (rate, answered) = (self.rate, self.run.operations_per_second);
        let verdict = self.limit.map_or("sustained", Limit::describe);
        writeln!(out, "{rate:11}{answered:11.0}{:44}  {verdict}", cells.unwrap_or_default())
    }

    /// Why the rate was not sustained, and what to do.
    fn explain(&self) -> Option<String> {
        let detail = match self.limit? {
            Limit::Throughput => {
                let in_flight = self.run.connections * self.run.pipeline as usize;
                format!(" with {in_flight} requests in flight (-c times -P)")
            }
            Limit::Latency => format!(": above {} (--p99-max)", micros(self.p99_us_max? as f64)),
            Limit::Errors => format!(": {}", self.run.errors.summary()),
            Limit::Generator => ", not the target: give -t more threads and free cores".to_owned(),
        };
        Some(format!("at {}/s {}{detail}", self.rate, self.limit?.describe()))
    }
}

impl Sweep {
    pub(crate) fn new(target: String) -> Self {
        Self { target, ..Self::default() }
    }

    pub(crate) fn add(&mut self, step: Step) {
        self.knee = self.knee.max(step.limit.is_none().then_some(step.rate));
        self.steps.insert(self.steps.partition_point(|other| other.rate < step.rate), step);
        self.limit = self.first_failure().and_then(|step| step.limit);
        self.conclusion = match (self.knee, self.first_failure().and_then(Step::explain)) {
            (_, None) => "no knee: every rate was sustained; raise --rates".to_owned(),
            (None, Some(why)) => format!("no rate was sustained: {why}"),
            (Some(knee), Some(why)) if !self.has_knee() => {
                format!("the knee is at {knee} requests/s or higher: {why}")
            }
            (Some(knee), Some(why)) => format!("the knee is at {knee} requests/s: {why}"),
        };
        if let Some(share) = miss_percentage(self.steps.iter().map(|step| &step.run)) {
            self.conclusion = format!("{}; {share} of the operations were misses", self.conclusion);
        }
    }

    /// Ends the sweep because the run at `rate` had no result.
    pub(super) fn abort(&mut self, rate: u64, why: &str) {
        self.is_aborted = true;
        self.limit = Some(Limit::Errors);
        self.conclusion = format!("the sweep ended early at {rate}/s: {why}");
    }

    /// Whether the sweep reached the capacity of the target.
    pub(crate) fn has_knee(&self) -> bool {
        matches!(self.limit, Some(Limit::Throughput | Limit::Latency))
    }

    /// The lowest step that was not sustained.
    pub(super) fn first_failure(&self) -> Option<&Step> {
        self.steps.iter().find(|step| step.limit.is_some())
    }

    /// The limit on p99 without `--p99-max`; the first step has none.
    pub(super) fn default_p99_us_max(&self) -> Option<u64> {
        let lowest = self.steps.iter().filter_map(|step| Some(step.latency_us.as_ref()?.p99)).min();
        Some((lowest? * P99_GROWTH_MAX).max(P99_US_ACCEPTED))
    }

    /// Decides the exit code.
    pub(crate) fn check_succeeded(&self) -> Result<(), LoadgenError> {
        if self.is_aborted || self.steps.iter().any(|step| step.run.errors.target_gone) {
            return Err(LoadgenError::Runtime(self.conclusion.clone()));
        }
        if self.knee.is_none() || matches!(self.limit, Some(Limit::Errors | Limit::Generator)) {
            return Err(LoadgenError::Invalid(self.conclusion.clone()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_is_blamed_only_if_loadgen_had_time_to_spare() {
        for (answered, p99, runnable_percent, lag_p99_us, limit) in [
            (1.0, None, 99.0, 5000, None),
            (0.9, None, 50.0, 10, Some(Limit::Throughput)),
            (0.9, None, 95.0, 10, Some(Limit::Generator)),
            (1.0, Some(20_000), 50.0, 2000, Some(Limit::Latency)),
            (1.0, Some(20_000), 50.0, 15_000, Some(Limit::Generator)),
        ] {
            let generator = GeneratorSaturation {
                busiest_thread_runnable_percent: runnable_percent,
                lag_p99_us,
                ..GeneratorSaturation::default()
            };
            assert_eq!(Limit::of(answered, p99, &generator), limit, "{answered} {generator:?}");
        }
    }
}
