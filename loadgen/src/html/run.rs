//! The report of `loadgen run`.

use piccolo_text::plural::count_phrase;

use super::environment::Environment;
use super::text::{count, micros, quantity};
use super::{latency, page, timeline};
use crate::bench::report::{Report, miss_percentage};

pub(super) fn page(run: &Report, environment: &Environment) -> String {
    let [p50, _, p99, ..] = latency::cells(run.series.latency_us.as_ref());
    let mut figures = vec![
        ("Operations per second", quantity(run.operations_per_second)),
        ("p50 latency", p50),
        ("p99 latency", p99),
        ("Failed requests", count(run.errors.total)),
        ("Longest gap", timeline::longest_gap(&run.series.points)),
    ];
    figures.extend(miss_percentage([run]).map(|share| ("Misses", share)));
    figures.extend(run.server_cpu_us_per_operation.map(|us| ("Server CPU/op", micros(us))));
    let operations = run.by_operation.iter();
    let rows = operations.clone().map(|one| {
        let cells = latency::cells((one.count > 0).then_some(&one.latency_us));
        [&[one.operation.clone(), count(one.count)], &cells[..]].concat()
    });
    let head = [&["operation", "succeeded"], &latency::HEADINGS[..]].concat();
    let blocks = [
        if run.valid { String::new() } else { page::banner(false, "Invalid run", &run.reasons) },
        page::tiles(&figures),
        timeline::render(&[("all operations", &run.series.points)]),
        latency::by_percentile(operations.map(|one| (&one.operation[..], &one.spectrum[..]))),
        page::table("Operations", &head, rows),
    ];
    let title = format!("Benchmark of {}", run.target);
    page::document(&title, &describe_load(run), &blocks, environment)
}

/// The workload and its rate, in one line.
pub(super) fn describe_load(run: &Report) -> String {
    let open = |rate| format!("open loop at {}/s", count(rate));
    format!("{}; {}", describe_workload(run), run.rate.map_or("closed loop".to_owned(), open))
}

pub(super) fn describe_workload(run: &Report) -> String {
    let Report { ratio: mix, dist, value_size, pipeline, .. } = run;
    let keys = count(run.keys);
    let clients = count_phrase(run.connections, "connection", "connections");
    format!("{mix}; {keys} keys, {dist}; {value_size}-byte values; {clients}; pipeline {pipeline}")
}
