//! The report of `loadgen sweep`.

use super::axis::Axis;
use super::environment::Environment;
use super::lines::{Line, LineChart, Mark, values};
use super::run::describe_workload;
use super::{latency, page, timeline};
use crate::sweep::result::{Limit, Step, Sweep};
use crate::units::{count, micros, quantity};

pub(super) fn page(sweep: &Sweep, environment: &Environment) -> String {
    let heading = match (sweep.knee, sweep.limit) {
        (None, _) => "No rate was sustained".to_owned(),
        (Some(rate), _) if sweep.has_knee() => format!("Knee at {} requests/s", count(rate)),
        (Some(rate), _) => format!("At least {} requests/s", count(rate)),
    };
    // The last step that was sustained, and the first that was not.
    let shown = sweep.steps.iter().filter(|step| Some(step.rate) >= sweep.knee).take(2);
    let shown: Vec<_> =
        shown.map(|step| (format!("at {}/s", count(step.rate)), &step.run.series)).collect();
    let timelines: Vec<_> = shown.iter().map(|(name, run)| (&name[..], &run.points[..])).collect();
    let head = [&["offered/s", "answered/s"], &latency::HEADINGS[..], &["result"]].concat();
    let conclusion = std::slice::from_ref(&sweep.conclusion);
    let blocks = [
        page::banner(sweep.check_succeeded().is_ok(), &heading, conclusion),
        page::row(charts_by_rate(sweep)),
        page::table("Steps", &head, sweep.steps.iter().map(table_row)),
        latency::by_percentile(shown.iter().map(|(name, run)| (&name[..], &run.spectrum[..]))),
        timeline::render(&timelines, &[]),
    ];
    let load = sweep.steps.first().map(|step| describe_workload(&step.run)).unwrap_or_default();
    page::document(&format!("Rate sweep of {}", sweep.target), &load, &blocks, environment)
}

fn charts_by_rate(sweep: &Sweep) -> [String; 2] {
    let steps = || sweep.steps.iter().map(|step| (step.rate as f64, step));
    let name = if sweep.has_knee() { "knee" } else { "sustained" };
    let knee = sweep.knee.map(|rate| rate as f64);
    let knee = knee.map(|at| Mark::Rule { at, label: format!("{name}: {}/s", quantity(at)) });
    let failed = steps().filter(|(_, step)| step.limit == Some(Limit::Errors));
    let errors = failed.map(|(at, step)| Mark::Errors { at, label: step.run.errors.summary() });
    let points: Vec<_> = steps().map(|(rate, step)| (rate, step.latency_us.as_ref())).collect();
    let lines = Vec::from(latency::percentile_lines(&points));
    let latency = LineChart {
        title: "Latency by rate",
        caption: "Over the offered requests per second; log scale",
        x: Axis::up_to(points.last().map_or(0.0, |(rate, _)| *rate), quantity),
        y: Axis::logarithmic(values(&lines), micros),
        lines,
        marks: errors.chain(knee).collect(),
    };
    let first = latency.render();
    let line = |name: &str, of: fn(&Step) -> f64| Line {
        name: name.to_owned(),
        points: steps().map(|(rate, step)| (rate, Some(of(step)))).collect(),
    };
    let lines = vec![
        line("answered", |step| step.run.operations_per_second),
        line("offered", |step| step.rate as f64),
    ];
    let throughput = LineChart {
        title: "Throughput by rate",
        caption: "Over the offered requests per second",
        y: Axis::linear(values(&lines), quantity),
        lines,
        ..latency
    };
    [first, throughput.render()]
}

fn table_row(step: &Step) -> Vec<String> {
    let mut row = vec![count(step.rate), count(step.run.operations_per_second.round() as u64)];
    row.extend(latency::cells(step.latency_us.as_ref()));
    row.push(step.limit.map_or("sustained", Limit::describe).to_owned());
    row
}
