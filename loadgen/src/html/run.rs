//! The report of `loadgen run`.

use piccolo_text::plural::count_phrase;

use super::environment::Environment;
use super::{latency, page, timeline};
use crate::bench::replay::ReplaySummary;
use crate::bench::report::{ErrorCounts, Report, miss_percentage};
use crate::events::Event;
use crate::units::{count, micros, quantity};

pub(super) fn page(run: &Report, environment: &Environment) -> String {
    let [p50, _, p99, ..] = latency::cells(run.series.latency_us.as_ref());
    let mut figures = vec![
        ("Operations per second", quantity(run.operations_per_second)),
        ("p50 latency", p50),
        ("p99 latency", p99),
        ("Failed requests", count(run.errors.total)),
        ("Longest gap", timeline::longest_gap(&run.series.points)),
    ];
    figures.extend(miss_percentage([run]).map(|share| ("Misses of all requests", share)));
    figures.extend(run.server_cpu_us_per_operation.map(|us| ("Server CPU/op", micros(us))));
    let operations = run.by_operation.iter();
    let rows = operations.clone().map(|one| {
        let cells = latency::cells((one.count > 0).then_some(&one.latency_us));
        [&[one.operation.clone(), count(one.count)], &cells[..]].concat()
    });
    let head = [&["operation", "succeeded"], &latency::HEADINGS[..]].concat();
    let replay = run.replay.iter().flat_map(ReplaySummary::lines);
    let blocks = [
        banners(run),
        page::tiles(&figures),
        page::list(
            "Replay",
            &replay.map(|(name, text)| format!("{name}: {text}")).collect::<Vec<_>>(),
        ),
        page::table(
            "Cluster events",
            &Event::HEADINGS,
            run.events.iter().map(|it| it.cells().into()),
        ),
        failure_table(&run.errors),
        timeline::render(&[("all operations", &run.series.points)], &run.events),
        latency::by_percentile(operations.map(|one| (&one.operation[..], &one.spectrum[..]))),
        page::table("Operations", &head, rows),
    ];
    let title = match run.target.split_once(' ') {
        Some((first, rest)) => format!("Benchmark of {first} and {} more", rest.split(' ').count()),
        None => format!("Benchmark of {}", run.target),
    };
    page::document(&title, &describe_load(run), &blocks, environment)
}

fn banners(run: &Report) -> String {
    let failure = |heading, why: &Option<String>| {
        why.as_ref().map(|why| page::banner(false, heading, std::slice::from_ref(why)))
    };
    let shortfall = if run.has_unaccepted_errors { "Requests failed" } else { "Rate missed" };
    let thresholds =
        [(false, "Missed thresholds"), (true, "Passed thresholds")].map(|(passed, heading)| {
            let such = run.thresholds.iter().filter(|threshold| threshold.passed == passed);
            let details: Vec<_> = such.map(|threshold| threshold.detail.clone()).collect();
            (!details.is_empty()).then(|| page::banner(passed, heading, &details))
        });
    let failures = [failure(shortfall, &run.shortfall), failure("Invalid run", &run.lag_warning)];
    failures.into_iter().chain(thresholds).flatten().collect()
}

/// Accounts for every failed request. The timeline lacks those that were never sent.
fn failure_table(errors: &ErrorCounts) -> String {
    let causes = [
        ("got an error reply", errors.refused),
        ("outcome unknown", errors.unknown),
        ("connection closed before the reply", errors.lost),
        ("no reply by the end of the run", errors.unanswered),
        ("message not delivered", errors.undelivered),
        ("never sent: every connection was busy or closed (not in the timeline)", errors.unsent),
    ];
    let causes = causes.into_iter().filter(|(_, requests)| *requests > 0);
    let rows = causes.map(|(cause, requests)| vec![cause.to_owned(), count(requests)]);
    page::table("Failed requests", &["cause", "requests"], rows)
}

/// The workload and its rate, in one line.
pub(super) fn describe_load(run: &Report) -> String {
    if let Some(ReplaySummary { file, speed, .. }) = &run.replay {
        return format!("replay of {file} at speed {speed}");
    }
    let open = |rate| format!("open loop at {}/s", count(rate));
    let pace = run.rate.map_or("closed loop".to_owned(), open);
    format!("{}; {pace}; seed {}", describe_workload(run), run.seed)
}

pub(super) fn describe_workload(run: &Report) -> String {
    let Report { ratio: mix, dist, value_size, pipeline, .. } = run;
    let keys = count(run.keys);
    let clients = count_phrase(run.connections, "connection", "connections");
    format!("{mix}; {keys} keys, {dist}; {value_size}-byte values; {clients}; pipeline {pipeline}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_explains_requests_that_were_never_sent() {
        let errors = ErrorCounts { total: 607, lost: 2, unsent: 605, ..ErrorCounts::default() };
        let table = failure_table(&errors);
        assert!(table.contains("reply</td><td>2<") && table.contains("timeline)</td><td>605<"));
        assert!(errors.summary().ends_with("605 of them were never sent"));
        assert_eq!(failure_table(&ErrorCounts::default()), "");
    }
}
