//! The report and the image of `loadgen compare`.

use piccolo_text::plural::count_phrase;

use super::bars::{self, Bar, BarChart};
use super::environment::Environment;
use super::run::describe_load;
use super::{latency, page, timeline};
use crate::bench::report::Report;
use crate::compare::{Comparison, MedianAndRange, TargetResults};
use crate::units::{micros, quantity};

pub(super) fn page(comparison: &Comparison, environment: &Environment) -> String {
    let shown = comparison.targets.iter().map(|one| (&one.name[..], &run_to_show(one).series));
    let timelines: Vec<_> = shown.clone().map(|(name, run)| (name, &run.points[..])).collect();
    let columns = comparison.columns();
    let head: Vec<_> = columns.iter().map(|column| column[0].as_str()).collect();
    let rows = (1..columns[0].len())
        .map(|at| columns.iter().map(|cells| cells.get(at).cloned().unwrap_or_default()).collect());
    let warnings = comparison.warnings();
    let blocks = [
        if warnings.is_empty() {
            String::new()
        } else {
            page::banner(false, "Failed or invalid runs", &warnings)
        },
        page::row(bar_charts(comparison).iter().map(BarChart::render)),
        format!(
            "<p class=\"soft\">{} The charts below show each target's run with the median \
             throughput, or with the most errors if any had errors.</p>",
            describe_bars(comparison)
        ),
        timeline::render(&timelines, &[]),
        latency::by_percentile(shown.map(|(name, run)| (name, &run.spectrum[..]))),
        page::table(
            "Median [minimum..maximum] of the runs, and of their ratios by round",
            &head,
            rows,
        ),
    ];
    let load = describe_load(&comparison.targets[0].runs[0]);
    let load = std::iter::once(load).chain(comparison.miss_notes()).collect::<Vec<_>>().join("; ");
    page::document(&title(comparison), &load, &blocks, environment)
}

pub(super) fn image(comparison: &Comparison, environment: &Environment) -> String {
    let load = describe_load(&comparison.targets[0].runs[0]);
    let mut notes = comparison.warnings();
    notes.extend(comparison.miss_notes());
    notes.extend([load, describe_bars(comparison), environment.machine.clone()]);
    bars::image(&title(comparison), &bar_charts(comparison), &notes)
}

fn title(comparison: &Comparison) -> String {
    comparison.targets.iter().map(|target| &target.name[..]).collect::<Vec<_>>().join(" vs. ")
}

fn describe_bars(comparison: &Comparison) -> String {
    let plural = if comparison.interleaved { "interleaved runs" } else { "runs" };
    let runs = count_phrase(comparison.targets[0].runs.len(), "run", plural);
    format!(
        "Bars: median of {runs}. Whiskers: range. In parentheses: median ratio to the first \
         bar by round."
    )
}

/// The run with the most errors, so that no failure is hidden, or else the median one.
fn run_to_show(target: &TargetResults) -> &Report {
    let mut runs: Vec<_> = target.runs.iter().collect();
    runs.sort_by(|one, other| one.operations_per_second.total_cmp(&other.operations_per_second));
    let failed = target.runs.iter().filter(|run| run.errors.total > 0);
    failed.max_by_key(|run| run.errors.total).unwrap_or(runs[runs.len() / 2])
}

/// A chart for each headline figure that any target has.
fn bar_charts(comparison: &Comparison) -> Vec<BarChart> {
    let chart = |title, caption, label, of| {
        let targets = 0..comparison.targets.len();
        BarChart {
            title,
            caption,
            bars: targets.map(|at| bar(comparison, at, of, label)).collect(),
        }
    };
    let mut charts = vec![
        chart("Throughput", "Operations per second; higher is better", quantity, |run| {
            Some(run.operations_per_second)
        }),
        chart("Server CPU", "Per operation; lower is better", micros, |run| {
            run.server_cpu_us_per_operation
        }),
        chart("p50 latency", "Lower is better", micros, |run| {
            Some(run.series.latency_us.as_ref()?.p50 as f64)
        }),
        chart("p99 latency", "Lower is better", micros, |run| {
            Some(run.series.latency_us.as_ref()?.p99 as f64)
        }),
    ];
    charts.retain(|chart| chart.bars.iter().any(|bar| bar.value.is_some()));
    charts
}

/// The bar of the target with this `index`, for the figure that `of` selects.
fn bar(
    comparison: &Comparison,
    index: usize,
    of: fn(&Report) -> Option<f64>,
    label: fn(f64) -> String,
) -> Bar {
    let (target, first) = (&comparison.targets[index], &comparison.targets[0]);
    let value = MedianAndRange::of(target.runs.iter().filter_map(of).collect());
    // As in the table: noise that affects a whole round does not change its ratio.
    let rounds = target.runs.iter().zip(&first.runs);
    let ratios = rounds.filter_map(|(run, first)| Some(of(run)? / of(first)?));
    let ratio = MedianAndRange::of(ratios.collect()).median;
    let label = match (value.median.is_finite(), index > 0 && ratio.is_finite()) {
        (false, _) => "not measured".to_owned(),
        (true, false) => label(value.median),
        (true, true) => format!("{} ({ratio:.2}x)", label(value.median)),
    };
    Bar { name: target.name.clone(), value: value.median.is_finite().then_some(value), label }
}
