//! Latency percentiles as lines, as a chart and as table cells.

use super::axis::Axis;
use super::lines::{Line, LineChart, values};
use crate::bench::report::LatencyPercentiles;
use crate::units::micros;

/// The headings of [`cells`].
pub(super) const HEADINGS: [&str; 5] = ["p50", "p90", "p99", "p99.9", "max"];

pub(super) fn cells(latency: Option<&LatencyPercentiles>) -> [String; 5] {
    let values = latency.map(|us| [us.p50, us.p90, us.p99, us.p99_9, us.max]);
    std::array::from_fn(|at| values.map_or("-".to_owned(), |us| micros(us[at] as f64)))
}

/// The lines of p50, p99 and p99.9 through `points`.
pub(super) fn percentile_lines(points: &[(f64, Option<&LatencyPercentiles>)]) -> [Line; 3] {
    let line = |name: &str, of: fn(&LatencyPercentiles) -> u64| Line {
        name: name.to_owned(),
        points: points.iter().map(|(x, latency)| (*x, latency.map(|us| of(us) as f64))).collect(),
    };
    [line("p50", |us| us.p50), line("p99", |us| us.p99), line("p99.9", |us| us.p99_9)]
}

/// A chart of named spectra, whose x axis counts the nines of the percentile.
pub(super) fn by_percentile<'a>(
    spectra: impl IntoIterator<Item = (&'a str, &'a [(f64, u64)])>,
) -> String {
    let point = |(quantile, us): &(f64, u64)| (-(1.0 - quantile).log10(), Some(*us as f64));
    let lines: Vec<_> = spectra
        .into_iter()
        .map(|(name, all)| Line { name: name.to_owned(), points: all.iter().map(point).collect() })
        .collect();
    let nines = lines.iter().flat_map(|line| &line.points).map(|(x, _)| *x).fold(2.0, f64::max);
    let chart = LineChart {
        title: "Latency by percentile",
        caption: "The latency that this share of requests stayed within; log scales",
        x: Axis::with_step(nines, (nines / 4.5).ceil(), percentile_label),
        y: Axis::logarithmic(values(&lines), micros),
        lines,
        marks: Vec::new(),
    };
    chart.render()
}

fn percentile_label(nines: f64) -> String {
    let decimals = (nines as usize).saturating_sub(2);
    format!("{:.decimals$}%", 100.0 - 10_f64.powf(2.0 - nines))
}
