//! The report of a benchmark run, as a table or as JSON.

mod text;

use hdrhistogram::Histogram;
use piccolo_resp::client::ServerError;
use serde::Serialize;

use super::plan::{Plan, RunLength};
use super::replay::ReplaySummary;
use super::tally::Tally;
use super::threads::Measurements;
use crate::clock::SECOND;
use crate::error::LoadgenError;
use crate::events::Event;
use crate::keys::KeyDistribution;
use crate::series::{TimeSeries, spectrum};
use crate::thresholds::Checked;
use crate::units::micros;
use crate::workload::Messaging;

/// What one run measured. Times are microseconds unless the name says otherwise.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) target: String,
    /// The mix of operations, as in `--ratio`.
    pub(crate) ratio: String,
    /// `closed`: a client sends after each answer. `open`: requests are sent on a fixed schedule.
    pub(crate) model: &'static str,
    /// The scheduled requests per second of an open loop.
    pub(crate) rate: Option<u64>,
    /// The number of clients (`-c`); in a cluster, each has a connection to every node.
    pub(crate) connections: usize,
    /// Maximum requests in flight per client.
    pub(crate) pipeline: u32,
    pub(crate) threads: usize,
    /// The size of the key space that requests were drawn from.
    pub(crate) keys: u64,
    /// The key distribution, as in `--dist`.
    pub(crate) dist: String,
    /// The size of written values in bytes, or its range, as in `--value-size`.
    pub(crate) value_size: String,
    pub(crate) seed: u64,
    /// Length of the measurement window.
    pub(crate) seconds: f64,
    /// Requests that succeeded.
    pub(crate) operations: u64,
    pub(crate) operations_per_second: f64,
    /// Successful requests that found no key.
    pub(crate) misses: u64,
    /// MOVED redirects received.
    pub(crate) moved: u64,
    pub(crate) errors: ErrorCounts,
    pub(crate) by_operation: Vec<OperationLatencies>,
    /// Of all operations that succeeded; `None` if there was none.
    pub(crate) latency_us: Option<LatencyPercentiles>,
    /// What happened to the cluster during the run.
    pub(crate) events: Vec<Event>,
    pub(crate) thresholds: Vec<Checked>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replay: Option<ReplaySummary>,
    pub(crate) own_cpu_us_per_operation: f64,
    pub(crate) server_cpu_us_per_operation: Option<f64>,
    /// Signs that loadgen itself was the bottleneck: its CPU use, and how late it sent.
    pub(crate) generator: GeneratorSaturation,
    /// Whether the figures are a valid measurement of the target. If not, `reasons` says why.
    pub(crate) valid: bool,
    /// Why the figures are not valid; empty if they are.
    pub(crate) reasons: Vec<String>,
    /// The reason that makes a run `INVALID`: loadgen's own lag may have changed the result.
    #[serde(skip)]
    pub(crate) lag_warning: Option<String>,
    /// The other reason: requests have failed, or the rate was missed.
    #[serde(skip)]
    pub(crate) shortfall: Option<String>,
    /// Whether that shortfall is the failed requests.
    #[serde(skip)]
    pub(crate) has_unaccepted_errors: bool,
    #[serde(skip)]
    pub(crate) series: TimeSeries,
}

/// Requests that failed.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct ErrorCounts {
    /// All failed requests: refused, unknown, lost, unanswered, unsent and undelivered.
    pub(crate) total: u64,
    /// Error replies.
    pub(crate) refused: u64,
    /// The target reported that the write's outcome is unknown.
    pub(crate) unknown: u64,
    /// The connection closed before the answer.
    pub(crate) lost: u64,
    /// Still unanswered 10 s after both the last answer and the end of the window. Their age at
    /// that time is included in the latencies.
    pub(crate) unanswered: u64,
    /// Scheduled in an open loop, but every pipeline was full until well after the end; or the rest
    /// of a `--requests` run that got no answer for 10 s.
    pub(crate) unsent: u64,
    /// Deliveries of acknowledged messages that did not happen.
    pub(crate) undelivered: u64,
    /// How many times a connection broke or a reconnect failed; not a number of requests.
    pub(crate) disconnects: u64,
    /// At the end, no connection was open or answers had stopped.
    pub(crate) target_gone: bool,
    /// The first error message.
    pub(crate) first: Option<String>,
}

/// Latencies of one kind of operation.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OperationLatencies {
    pub(crate) operation: String,
    /// The number of requests of this kind that succeeded.
    pub(crate) count: u64,
    pub(crate) errors: u64,
    /// From the scheduled send in open loop, else from the send.
    pub(crate) latency_us: LatencyPercentiles,
    /// From the send, in open loop.
    pub(crate) service_us: Option<LatencyPercentiles>,
    /// The [`spectrum`] of the latency.
    #[serde(skip)]
    pub(crate) spectrum: Vec<(f64, u64)>,
}

/// Percentiles with three significant digits, from 1 us to 60 s.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LatencyPercentiles {
    pub(crate) mean: f64,
    pub(crate) p50: u64,
    pub(crate) p90: u64,
    pub(crate) p99: u64,
    pub(crate) p99_9: u64,
    pub(crate) p99_99: u64,
    pub(crate) max: u64,
}

/// Shows whether the load generator itself was the bottleneck.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct GeneratorSaturation {
    pub(crate) busiest_thread_cpu_percent: f64,
    /// Also counts the time that the thread waited for a core.
    pub(crate) busiest_thread_runnable_percent: f64,
    /// How late requests were sent although a connection was free, in an open loop.
    pub(crate) lag_p99_us: u64,
    pub(crate) lag_max_us: u64,
    /// Requests that waited because every pipeline was full, in an open loop.
    pub(crate) crowded: u64,
}

impl GeneratorSaturation {
    /// Whether a thread hardly ever waited for the target.
    pub(crate) fn is_never_idle(&self) -> bool {
        self.busiest_thread_runnable_percent > GENERATOR_CPU_PERCENT_MAX
    }
}

impl ErrorCounts {
    /// Whether a request failed after it was sent.
    pub(crate) fn has_failed_requests(&self) -> bool {
        self.total > self.unsent
    }

    /// One line with the error total and the first error, and a hint if a password is missing.
    pub(crate) fn summary(&self) -> String {
        let first = self.first.as_deref().unwrap_or("no reply received");
        let hint = if ServerError::NoAuth.is_quoted_in(first) {
            " (give the password with -a)"
        } else {
            ""
        };
        let unsent = match self.unsent {
            0 => String::new(),
            unsent => format!("; {unsent} of them were never sent"),
        };
        let errors = if self.total == 1 { "error:" } else { "errors, the first:" };
        format!("{} {errors} {}{hint}{unsent}", self.total, first.trim_end())
    }
}

impl LatencyPercentiles {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| histogram.value_at_quantile(quantile);
        Self {
            mean: histogram.mean(),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            max: histogram.max(),
        }
    }
}

impl Report {
    pub(super) fn new(plan: &Plan, measured: &Measurements) -> Self {
        let tally = &measured.tally;
        let operations = tally.successful_requests();
        let seconds = measured_seconds(plan, tally);
        let micros_per_operation = |nanos: u64| nanos as f64 / 1000.0 / operations.max(1) as f64;
        let generator = GeneratorSaturation {
            busiest_thread_cpu_percent: tally.thread_load.cpu_percent,
            busiest_thread_runnable_percent: tally.thread_load.runnable_percent,
            lag_p99_us: tally.send_lag.value_at_quantile(0.99),
            lag_max_us: tally.send_lag.max(),
            crowded: tally.sends_delayed_by_full_pipelines,
        };
        let latency_us = measured.series.latency_us.clone();
        let lag_warning = latency_us
            .as_ref()
            .and_then(|us| describe_lag(&tally.send_lag, us, tally.thread_load.cpu_percent));
        let mut report = Self {
            target: plan.target_names(),
            ratio: plan.workload.to_ratio_string(),
            model: if plan.is_open_loop() { "open" } else { "closed" },
            rate: plan.requests_per_second,
            connections: plan.client_count,
            pipeline: plan.pipeline_depth,
            threads: plan.thread_count,
            keys: plan.key_count,
            dist: plan.key_distribution.to_string(),
            value_size: plan.value_size.to_string(),
            seed: plan.seed,
            seconds,
            operations,
            operations_per_second: operations as f64 / seconds,
            misses: tally.misses,
            moved: tally.moved_redirects,
            errors: error_counts(plan, tally),
            by_operation: latencies_by_operation(plan, tally),
            own_cpu_us_per_operation: micros_per_operation(measured.own_cpu_nanos),
            server_cpu_us_per_operation: (!plan.server_pids.is_empty())
                .then(|| micros_per_operation(measured.server_cpu_nanos)),
            generator,
            valid: false,
            reasons: Vec::new(),
            lag_warning,
            shortfall: None,
            has_unaccepted_errors: false,
            latency_us,
            events: measured.series.events.clone(),
            thresholds: Vec::new(),
            replay: None,
            series: measured.series.clone(),
        };
        report.thresholds = plan.thresholds.check(&report);
        report.has_unaccepted_errors =
            report.errors.has_failed_requests() && !plan.thresholds.judges_errors();
        report.shortfall = report.describe_load_shortfall(plan.thresholds.judges_errors());
        report.reasons = report.shortfall.iter().chain(&report.lag_warning).cloned().collect();
        report.valid = report.reasons.is_empty();
        report
    }

    /// Why the run fell short, if it did: an open loop missed its rate, or requests failed
    /// that no threshold judges.
    fn describe_load_shortfall(&self, has_error_threshold: bool) -> Option<String> {
        let ErrorCounts { total, unsent, .. } = self.errors;
        let reached = self.operations_per_second;
        // A stall delays some sends; a rate that is too high delays most.
        let is_saturated = self.generator.crowded > self.operations / 2;
        match self.rate {
            // An outage also leaves requests unsent, and a lower rate would not help.
            _ if self.errors.has_failed_requests() && !has_error_threshold => {
                Some(self.errors.summary())
            }
            Some(rate)
                if unsent > 0 && !has_error_threshold
                    || is_saturated && reached < ACHIEVED_RATE_FRACTION_MIN * rate as f64 =>
            {
                Some(format!(
                    "{reached:.0} of {rate} requests a second were answered, {unsent} were never \
                     sent: lower --rate, or raise -c or -P"
                ))
            }
            _ => (total > 0 && !has_error_threshold).then(|| self.errors.summary()),
        }
    }

    /// Decides the exit code. `Runtime` if nothing succeeded, the target is gone, or a sequential
    /// or `--requests` run is incomplete; `Threshold` if one is missed; `Invalid` for other errors
    /// or a missed rate.
    pub(crate) fn check_run_succeeded(&self, plan: &Plan) -> Result<(), LoadgenError> {
        plan.series.check_written()?;
        if let Some(error) = self.replay.as_ref().and_then(|replay| replay.stop_reason.clone()) {
            return Err(LoadgenError::Runtime(error));
        }
        let errors = &self.errors;
        let has_gaps = plan.key_distribution == KeyDistribution::Sequence && errors.total > 0;
        let is_cut_short = matches!(plan.run_length, RunLength::Requests(_)) && errors.unsent > 0;
        if self.operations == 0 || has_gaps || is_cut_short || errors.target_gone {
            return Err(LoadgenError::Runtime(errors.summary()));
        }
        if let Some(missed) = self.thresholds.iter().find(|threshold| !threshold.passed) {
            return Err(LoadgenError::Threshold(format!("{} (--{})", missed.detail, missed.flag)));
        }
        self.shortfall.clone().map(LoadgenError::Invalid).map_or(Ok(()), Err)
    }

    /// The report as JSON, without the fields that describe generated requests.
    pub(crate) fn to_replay_json(&self) -> serde_json::Value {
        let mut json = serde_json::json!(self);
        for name in ["ratio", "rate", "pipeline", "keys", "dist", "value_size", "seed"] {
            json.as_object_mut().and_then(|fields| fields.remove(name));
        }
        json
    }
}

/// The share of the operations of `runs` that found no key, as in `90.0 %`; `None` without misses.
pub(crate) fn miss_percentage<'a>(runs: impl IntoIterator<Item = &'a Report>) -> Option<String> {
    let add = |(misses, all), run: &Report| (misses + run.misses, all + run.operations);
    let (misses, all) = runs.into_iter().fold((0, 0), add);
    (misses > 0).then(|| format!("{:.1} %", 100.0 * misses as f64 / all as f64))
}

/// The length of the measurement: until the last answer, and at least as planned. A `--requests`
/// run whose answers stopped lasts until it timed out.
fn measured_seconds(plan: &Plan, tally: &Tally) -> f64 {
    let until_last = tally.last_answer_at.saturating_sub(tally.window.start);
    let nanos = match plan.run_length {
        RunLength::Time(nanos) => nanos.max(until_last),
        RunLength::Requests(_) => {
            until_last.max(tally.timed_out_at.saturating_sub(tally.window.start))
        }
    };
    nanos.max(1) as f64 / SECOND as f64
}

fn undelivered(plan: &Plan, tally: &Tally) -> u64 {
    let fan_out = plan.workload.messaging().map_or(0, Messaging::fan_out);
    (tally.successful_requests() * fan_out).saturating_sub(tally.delivery_latency.len())
}

fn error_counts(plan: &Plan, tally: &Tally) -> ErrorCounts {
    let undelivered = undelivered(plan, tally);
    let missing = (undelivered > 0).then(|| "an acknowledged message was not delivered".to_owned());
    let unanswered = tally.unanswered_by_op.iter().sum();
    let ErrorCounts { refused, unknown, lost, unsent, .. } = tally.errors;
    ErrorCounts {
        total: refused + unknown + lost + unanswered + undelivered + unsent,
        unanswered,
        undelivered,
        target_gone: tally.open_connections == 0,
        first: tally.errors.first.clone().or(missing),
        ..tally.errors
    }
}

fn latencies_by_operation(plan: &Plan, tally: &Tally) -> Vec<OperationLatencies> {
    let row = |name: &str, latency: &Histogram<u64>, errors| OperationLatencies {
        operation: name.to_owned(),
        count: latency.len(),
        errors,
        latency_us: LatencyPercentiles::of(latency),
        service_us: None,
        spectrum: spectrum(latency),
    };
    let used = plan.workload.operations.iter().enumerate().filter(|(_, (_, weight))| *weight > 0);
    let requests = used.map(|(op, (name, _))| OperationLatencies {
        count: tally.successful_requests_of(op),
        service_us: tally.service_time.get(op).map(LatencyPercentiles::of),
        ..row(name, &tally.latency[op], tally.errors_by_op[op])
    });
    let deliveries = |_| row("end-to-end", &tally.delivery_latency, undelivered(plan, tally));
    requests.chain(plan.workload.messaging().map(deliveries)).collect()
}

/// Why an open loop has partly measured loadgen itself, if so. A latency includes the lag.
fn describe_lag(
    send_lag: &Histogram<u64>,
    latency_us: &LatencyPercentiles,
    cpu_percent: f64,
) -> Option<String> {
    let percentiles = [("p50", 0.5, latency_us.p50), ("p99", 0.99, latency_us.p99)];
    let (name, lag, latency) = percentiles.into_iter().find_map(|(name, quantile, latency)| {
        let lag = send_lag.value_at_quantile(quantile);
        (lag > SEND_LAG_US_MAX && lag > latency / LAG_SHARE_DIVISOR).then_some((name, lag, latency))
    })?;
    let advice = match cpu_percent {
        cpu if cpu > GENERATOR_CPU_PERCENT_MAX => {
            format!(
                "a thread used {cpu:.0} % of a core, so give -t more threads, or lower the rate"
            )
        }
        _ => {
            "its threads had to wait for a core, so run it on a machine with free cores".to_owned()
        }
    };
    let [lag, latency] = [lag, latency].map(|us| micros(us as f64));
    Some(format!("loadgen sent late, by up to {lag} of the {latency} at {name}: {advice}"))
}

/// The fraction of `--rate` below which the rate counts as missed.
const ACHIEVED_RATE_FRACTION_MIN: f64 = 0.9;
/// loadgen's lag counts if it is above this time, and above this part of the latency.
const SEND_LAG_US_MAX: u64 = 1000;
const LAG_SHARE_DIVISOR: u64 = 10;
/// Above this CPU use, a thread may have been too busy to send on time.
const GENERATOR_CPU_PERCENT_MAX: f64 = 90.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// The warning for a run in which 2 % of the sends have this lag.
    fn warning(lag_us: u64, p99_us: u64, cpu_percent: f64) -> Option<String> {
        let [mut lag, mut latency] = [(); 2].map(|()| crate::series::latency_histogram());
        for (histogram, slowest) in [(&mut lag, lag_us), (&mut latency, p99_us)] {
            histogram.record_n(50, 98).unwrap();
            histogram.record_n(slowest, 2).unwrap();
        }
        describe_lag(&lag, &LatencyPercentiles::of(&latency), cpu_percent)
    }

    #[test]
    fn only_a_lag_that_could_change_the_result_makes_it_invalid() {
        assert_eq!(warning(1000, 1100, 99.0), None);
        assert_eq!(warning(20_000, 1_700_000, 9.0), None);
        assert!(warning(2000, 4000, 9.0).unwrap().contains("2 ms of the 4 ms at p99: its threads"));
        assert!(warning(2000, 4000, 95.0).unwrap().contains("give -t more threads"));
    }
}
