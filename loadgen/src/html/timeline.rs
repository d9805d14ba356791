//! Throughput and latency over time, with gaps, errors and the events of the cluster marked.

use super::axis::Axis;
use super::lines::{Line, LineChart, Mark, values};
use super::{latency, page};
use crate::events::Event;
use crate::series::Point;
use crate::units::{count, micros, quantity, seconds};

/// In a gap, throughput is below this fraction of the usual. It need not be zero, because the
/// slots of other nodes are served during a failover.
const GAP_THROUGHPUT_FRACTION: f64 = 0.1;
/// Just under three of the shortest intervals: a busy scheduler alone causes shorter gaps.
const GAP_SECONDS_MIN: f64 = 0.29;
/// A gap would usually have this many replies, so the pauses of a low `--rate` are no gaps.
const GAP_REPLIES_MIN: f64 = 10.0;
/// The labels of consecutive events take turns in so many rows, so that they do not overlap.
const EVENT_LABEL_ROWS: usize = 4;
/// Maximum rows in the table of gaps and errors. The charts show all.
const EVENTS_MAX: usize = 30;

/// The name and the intervals of one series.
pub(super) type Timeline<'a> = (&'a str, &'a [Point]);

/// The charts, and the table of gaps and errors. Of several timelines, only p99 is drawn.
pub(super) fn render(timelines: &[Timeline<'_>], events: &[Event]) -> String {
    let length = timelines.iter().map(|(_, points)| span(points).1).fold(0.0, f64::max);
    let middle = |point: &Point| point.start_seconds + point.seconds / 2.0;
    let (mut rates, mut latencies, mut hits) = (Vec::new(), Vec::new(), Vec::new());
    for &(name, points) in timelines {
        let rate = points.iter().map(|point| (middle(point), Some(point.operations_per_second)));
        rates.push(Line { name: name.to_owned(), points: rate.collect() });
        let percents = points.iter().map(|point| (middle(point), point.hit_percent));
        hits.push(Line { name: name.to_owned(), points: percents.collect() });
        let all: Vec<_> = points.iter().map(|at| (middle(at), at.latency_us.as_ref())).collect();
        match latency::percentile_lines(&all) {
            lines if timelines.len() == 1 => latencies.extend(lines),
            [_, p99, _] => latencies.push(Line { name: format!("{name}: p99"), ..p99 }),
        }
    }
    let throughput = LineChart {
        title: "Throughput over time",
        caption: "Successful operations per second",
        x: Axis::up_to(length, seconds),
        y: Axis::linear(values(&rates), quantity),
        lines: rates,
        marks: marks(timelines, events),
    };
    let mut charts = throughput.render();
    let latency = LineChart {
        title: "Latency over time",
        caption: "By the time of the reply; log scale",
        y: Axis::logarithmic(values(&latencies), micros),
        lines: latencies,
        ..throughput
    };
    charts += &latency.render();
    if values(&hits).next().is_some() {
        let (title, caption) = ("Hit ratio over time", "Percent of all lookups");
        let y = Axis::up_to(100.0, quantity);
        charts += &LineChart { title, caption, y, lines: hits, ..latency }.render();
    }
    charts + &event_table(timelines)
}

/// The length of the longest gap, in words.
pub(super) fn longest_gap(points: &[Point]) -> String {
    gaps(points).map(duration).reduce(f64::max).map_or("none".to_owned(), seconds)
}

/// Each run of intervals in which throughput nearly stopped.
fn gaps(points: &[Point]) -> impl Iterator<Item = &[Point]> {
    let mut rates: Vec<_> = points.iter().map(|point| point.operations_per_second).collect();
    rates.sort_by(f64::total_cmp);
    // The median is zero if the target was down for most of the run.
    let mean = rates.iter().sum::<f64>() / rates.len().max(1) as f64;
    let usual = rates.get(rates.len() / 2).map_or(0.0, |median| median.max(mean));
    let seconds_min = GAP_SECONDS_MIN.max(GAP_REPLIES_MIN / usual);
    points
        .split(move |point| point.operations_per_second >= GAP_THROUGHPUT_FRACTION * usual)
        .filter(move |gap| duration(gap) >= seconds_min)
}

/// Only the longest gap has a label, because labels of neighbors would overlap. An event's
/// label takes its place.
fn marks(timelines: &[Timeline<'_>], events: &[Event]) -> Vec<Mark> {
    let mut all_gaps: Vec<_> = timelines.iter().flat_map(|(_, points)| gaps(points)).collect();
    all_gaps.sort_by(|one, other| duration(other).total_cmp(&duration(one)));
    let gaps = all_gaps.into_iter().enumerate().map(|(rank, gap)| {
        let (from, to) = span(gap);
        let label = if rank == 0 && events.is_empty() {
            format!("{} gap", seconds(to - from))
        } else {
            String::new()
        };
        Mark::Gap { from, to, label }
    });
    let failed = timelines.iter().flat_map(|(_, points)| *points).filter(|point| point.errors > 0);
    let errors = failed.map(|point| Mark::Errors {
        at: point.start_seconds + point.seconds / 2.0,
        label: format!("{} failed", count(point.errors)),
    });
    let events = events.iter().enumerate().map(|(number, event)| Mark::Event {
        from: event.start_seconds,
        to: event.start_seconds + event.seconds,
        label: event.name(),
        row: number % EVENT_LABEL_ROWS,
    });
    gaps.chain(errors).chain(events).collect()
}

fn event_table(timelines: &[Timeline<'_>]) -> String {
    let mut events = Vec::new();
    for (name, points) in timelines {
        let prefix = if timelines.len() > 1 { format!("{name}: ") } else { String::new() };
        let errors = points.split(|point| point.errors == 0).filter(|part| !part.is_empty());
        events.extend(errors.map(|part| (format!("{prefix}errors"), part)));
        events.extend(gaps(points).map(|gap| (format!("{prefix}gap"), gap)));
    }
    events.sort_by(|(_, one), (_, other)| span(one).0.total_cmp(&span(other).0));
    let omitted = events.len().saturating_sub(EVENTS_MAX);
    let rows = events.into_iter().take(EVENTS_MAX).map(|(event, points)| {
        let sum = |of: fn(&Point) -> u64| count(points.iter().map(of).sum());
        let (start, length) = (seconds(span(points).0), seconds(duration(points)));
        vec![event, start, length, sum(|point| point.operations), sum(|point| point.errors)]
    });
    let rows = rows.chain((omitted > 0).then(|| vec![format!("and {omitted} more")]));
    page::table("Gaps and errors", &["event", "start", "length", "succeeded", "failed"], rows)
}

/// The start and the end of consecutive intervals, in seconds.
fn span(points: &[Point]) -> (f64, f64) {
    let start = points.first().map_or(0.0, |point| point.start_seconds);
    (start, start + duration(points))
}

fn duration(points: &[Point]) -> f64 {
    points.iter().map(|point| point.seconds).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn longest_gap_in(replies_per_tick: &[u64]) -> String {
        let point = |(tick, &operations): (usize, &u64)| Point {
            start_seconds: tick as f64 / 10.0,
            seconds: 0.1,
            operations,
            operations_per_second: operations as f64 * 10.0,
            errors: 0,
            hit_percent: None,
            latency_us: None,
        };
        longest_gap(&replies_per_tick.iter().enumerate().map(point).collect::<Vec<_>>())
    }

    #[test]
    fn a_gap_may_have_a_few_replies_or_be_most_of_the_run() {
        assert_eq!(longest_gap_in(&[99, 99, 3, 0, 2, 99, 99]), "0.3 s");
        assert_eq!(longest_gap_in(&[99, 0, 0, 0, 0, 0]), "0.5 s");
    }

    #[test]
    fn a_short_stall_or_a_low_rate_is_no_gap() {
        for replies in [&[99, 99, 0, 0, 99][..], &[1, 0, 0, 0, 0, 1, 0, 0, 0, 0], &[]] {
            assert_eq!(longest_gap_in(replies), "none");
        }
    }
}
