//! `loadgen compare`: runs the same load on several targets. Interleaving the runs makes noise on
//! the machine affect all targets alike.

use std::io::Write;

use piccolo_program::text::escaped;
use serde::Serialize;

use crate::bench::report::{Report, miss_percentage};
use crate::bench::{self, plan::Plan};
use crate::cli::CompareFlags;
use crate::error::LoadgenError;
use crate::html::Subject;
use crate::units::micros;

/// Runs everything and prints medians with their spread, and ratios to the first target.
///
/// # Errors
///
/// As [`bench::run`]. A name in `--pid` that matches no target is a usage error.
pub(crate) fn run(flags: &CompareFlags, out: &mut dyn Write) -> Result<(), LoadgenError> {
    let plans = plan_per_target(flags)?;
    flags.report.check_writable()?;
    let mut runs: Vec<Vec<Report>> = plans.iter().map(|_| Vec::new()).collect();
    for at in target_order_of_runs(plans.len(), flags.repeat as usize, flags.interleave) {
        // All targets get the same requests in a round.
        let plan =
            Plan { seed: plans[0].seed, ..plans[at].clone() }.for_round(runs[at].len() as u64);
        runs[at].push(bench::run(&plan)?);
    }
    let names = flags.targets().map(|(name, _)| name);
    let comparison = Comparison::of(names.zip(runs).collect(), flags.interleave);
    let printed = flags.format.print(&comparison, Comparison::print, out);
    let outcome = comparison.targets.iter().zip(&plans).try_for_each(|(row, plan)| {
        row.runs.iter().try_for_each(|run| run.check_run_succeeded(plan))
    });
    flags.report.write(Subject::Comparison(&comparison), outcome).and(printed)
}

/// One plan per target, with its server's process ids. Fails if `--pid` names no target.
fn plan_per_target(flags: &CompareFlags) -> Result<Vec<Plan>, LoadgenError> {
    let named = |name: &String| flags.targets().any(|(target, _)| target == *name);
    if let Some((name, _)) = flags.pids.iter().find(|(name, _)| !named(name)) {
        return Err(LoadgenError::Usage(format!("--pid names {name:?}, but no --target does")));
    }
    let plan = |(name, target): (String, _)| {
        let pids = flags.pids.iter().find(|(of, _)| *of == name);
        let mut plan = flags.load.plan(
            std::slice::from_ref(target),
            pids.map(|(_, pids)| pids.clone()).unwrap_or_default(),
        )?;
        plan.series.target_name = Some(name);
        Ok(plan)
    };
    flags.load.clients.tls.check_used(flags.targets().map(|(_, target)| target))?;
    flags.targets().map(plan).collect()
}

/// The index of the target of each run, in order.
fn target_order_of_runs(targets: usize, repeat: usize, interleave: bool) -> Vec<usize> {
    let target_of = |at| if interleave { at % targets } else { at / repeat };
    (0..targets * repeat).map(target_of).collect()
}

/// All runs and their summary.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    /// Whether the targets alternated after each run.
    pub(crate) interleaved: bool,
    pub(crate) targets: Vec<TargetResults>,
}

/// One target's part of a comparison: the report of each run, and the figures summarized over them.
#[derive(Debug, Serialize)]
pub(crate) struct TargetResults {
    pub(crate) name: String,
    /// Throughput, latency percentiles and CPU per operation, each summarized over the runs.
    figures: Vec<Metric>,
    pub(crate) runs: Vec<Report>,
}

/// One figure over all runs of a target.
#[derive(Debug, Serialize)]
struct Metric {
    name: String,
    /// The figure's median, minimum and maximum over the runs.
    value: MedianAndRange,
    /// Relative to the first target's run of the same round.
    ratio: MedianAndRange,
}

/// Median, minimum and maximum.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct MedianAndRange {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl MedianAndRange {
    /// The median, minimum and maximum of `values`.
    /// All three are NaN if `values` is empty.
    pub(crate) fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        let last = values.len().saturating_sub(1);
        let median = f64::midpoint(at(last / 2), at(last.div_ceil(2)));
        Self { median, least: at(0), most: at(last) }
    }
}

impl Comparison {
    /// Summarizes each named target's runs, with ratios to the first target's.
    fn of(runs: Vec<(String, Vec<Report>)>, interleaved: bool) -> Self {
        let first: Vec<Vec<(String, f64)>> =
            runs.first().map(|(_, runs)| runs.iter().map(figures).collect()).unwrap_or_default();
        let row = |(name, runs): (String, Vec<Report>)| {
            let mine: Vec<_> = runs.iter().map(figures).collect();
            TargetResults { name, figures: summarize_metrics(&mine, &first), runs }
        };
        Self { interleaved, targets: runs.into_iter().map(row).collect() }
    }

    fn print(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let order_text =
            if self.interleaved { "interleaved" } else { "one target after the other" };
        let count = self.targets.first().map_or(0, |row| row.runs.len());
        let runs = if count == 1 { "run" } else { "runs" };
        let of = "of the runs and of their ratios; minimum and maximum in brackets";
        let seed = self.targets.first().and_then(|row| row.runs.first()).map_or(0, |run| run.seed);
        writeln!(out, "{count} {runs}, {order_text}, seed {seed}: medians {of}")?;
        for line in join_columns_into_lines(&self.columns()) {
            writeln!(out, "{}", escaped(line.trim_end()))?;
        }
        for line in self.miss_notes().chain(self.warnings()) {
            writeln!(out, "{}", escaped(&line))?;
        }
        Ok(())
    }

    /// The table of all figures. Each column starts with its heading; the first has the names.
    pub(crate) fn columns(&self) -> Vec<Vec<String>> {
        // The processes of a server may be known for some targets only.
        let fullest = self.targets.iter().map(|row| &row.figures).max_by_key(|all| all.len());
        let names: Vec<&str> = fullest.into_iter().flatten().map(|of| of.name.as_str()).collect();
        let shown =
            |name: &&str| name.replace(" us/op", " per op").trim_end_matches(" us").to_owned();
        let shown: Vec<_> = names.iter().map(shown).collect();
        let shown: Vec<_> = shown.iter().map(String::as_str).collect();
        let labels = [&[""], &shown[..], &["errors", "INVALID runs"]].concat();
        let mut columns = vec![labels.into_iter().map(str::to_owned).collect()];
        for (at, row) in self.targets.iter().enumerate() {
            columns.push(row.format_results_column(&names));
            if at > 0 {
                let head = format!("{}/{}", row.name, self.targets[0].name);
                columns
                    .push(row.format_metric_column(head, &names, |figure| (figure.ratio, false)));
            }
        }
        columns
    }

    /// A line for each target with misses, which make a target that was not loaded look faster.
    pub(crate) fn miss_notes(&self) -> impl Iterator<Item = String> {
        self.targets.iter().filter_map(|TargetResults { name, runs, .. }| {
            Some(format!("misses at {name}: {} of the operations", miss_percentage(runs)?))
        })
    }

    /// A line for each target with a run that fell short, and for each with an invalid run.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warnings = |TargetResults { name, runs, .. }: &TargetResults| {
            let shortfall = runs.iter().find_map(|run| run.shortfall.as_ref());
            let lag = runs.iter().find_map(|run| run.lag_warning.as_ref());
            [
                shortfall.map(|why| format!("failed at {name}: {why}")),
                lag.map(|why| format!("INVALID at {name}: {why}")),
            ]
        };
        self.targets.iter().flat_map(warnings).flatten().collect()
    }
}

impl TargetResults {
    /// The target's column of the table: its name, its figures, its errors and its invalid runs.
    fn format_results_column(&self, names: &[&str]) -> Vec<String> {
        let errors: u64 = self.runs.iter().map(|run| run.errors.total).sum();
        let invalid = self.runs.iter().filter(|run| run.lag_warning.is_some()).count();
        let mut column = self.format_metric_column(self.name.clone(), names, |figure| {
            (figure.value, figure.name.ends_with(" us") || figure.name.ends_with(" us/op"))
        });
        column.extend([errors.to_string(), invalid.to_string()]);
        column
    }

    /// A column: `head`, then for each named figure the median and range that `of` selects.
    /// `of` also says whether they are microseconds.
    fn format_metric_column(
        &self,
        head: String,
        names: &[&str],
        of: fn(&Metric) -> (MedianAndRange, bool),
    ) -> Vec<String> {
        let cell = |name: &&str| match self.figures.iter().find(|one| one.name == *name).map(of) {
            Some((MedianAndRange { median, least, most }, true)) if median.is_finite() => {
                format!("{} [{}..{}]", micros(median), micros(least), micros(most))
            }
            Some((MedianAndRange { median, least, most }, false)) if median.is_finite() => {
                let digits = if median < 100.0 { 2 } else { 0 };
                format!("{median:.digits$} [{least:.digits$}..{most:.digits$}]")
            }
            _ => "-".to_owned(),
        };
        std::iter::once(head).chain(names.iter().map(cell)).collect()
    }
}

/// A line for each cell of the first column.
fn join_columns_into_lines(columns: &[Vec<String>]) -> impl Iterator<Item = String> {
    let cell = |column: &[String], at: usize| {
        let width = column.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        format!("{:width$}  ", column.get(at).map_or("", String::as_str))
    };
    (0..columns[0].len()).map(move |at| columns.iter().map(|column| cell(column, at)).collect())
}

/// The named figures of a run that are compared.
fn figures(run: &Report) -> Vec<(String, f64)> {
    let mut figures = vec![("operations/s".to_owned(), run.operations_per_second)];
    for one in &run.by_operation {
        let latency = &one.latency_us;
        let rows = [("p50", latency.p50), ("p99", latency.p99), ("p99.9", latency.p99_9)];
        figures.extend(rows.map(|(name, us)| (format!("{} {name} us", one.operation), us as f64)));
    }
    if let Some(cpu) = run.server_cpu_us_per_operation {
        figures.push(("server cpu us/op".to_owned(), cpu));
    }
    figures.push(("generator cpu us/op".to_owned(), run.own_cpu_us_per_operation));
    figures
}

/// For each figure of a target's runs (`mine`): its median and range, and those of its ratio to the
/// `first` target's run of the same round.
fn summarize_metrics(mine: &[Vec<(String, f64)>], first: &[Vec<(String, f64)>]) -> Vec<Metric> {
    let names = mine.first().into_iter().flatten().map(|(name, _)| name);
    let value = |run: &[(String, f64)], name: &str| {
        run.iter().find(|(figure, _)| figure == name).map(|(_, value)| *value)
    };
    let figure = |name: &String| {
        let pairs = mine
            .iter()
            .zip(first)
            .filter_map(|(mine, first)| Some(value(mine, name)? / value(first, name)?));
        Metric {
            name: name.clone(),
            value: MedianAndRange::of(mine.iter().filter_map(|run| value(run, name)).collect()),
            ratio: MedianAndRange::of(pairs.collect()),
        }
    };
    names.map(figure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_runs_take_turns() {
        assert_eq!(target_order_of_runs(2, 3, true), [0, 1, 0, 1, 0, 1]);
        assert_eq!(target_order_of_runs(2, 3, false), [0, 0, 0, 1, 1, 1]);
    }

    #[test]
    fn spread_is_median_least_and_most() {
        let spread = MedianAndRange::of(vec![5.0, 1.0, 3.0]);
        assert_eq!(spread, MedianAndRange { median: 3.0, least: 1.0, most: 5.0 });
        assert_eq!(
            MedianAndRange::of(vec![4.0, 2.0]),
            MedianAndRange { median: 3.0, least: 2.0, most: 4.0 }
        );
    }

    #[test]
    fn ratios_pair_runs_of_the_same_round() {
        let run = |value| vec![("ops".to_owned(), value)];
        // Both slow down together in the second round, so the ratio stays the same.
        let figures = summarize_metrics(&[run(20.0), run(2.0)], &[run(10.0), run(1.0)]);
        assert_eq!(figures[0].ratio, MedianAndRange { median: 2.0, least: 2.0, most: 2.0 });
    }
}
