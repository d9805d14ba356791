//! The report of `loadgen verify`.

use super::environment::Environment;
use super::{latency, page, timeline};
use crate::units::count;
use crate::verify::findings::Findings;
use crate::verify::verdict::Verdict;

pub(super) fn page(verdict: &Verdict, environment: &Environment) -> String {
    let Verdict { total, series, targets, .. } = verdict;
    let banner = match verdict.check_passed() {
        Ok(()) => page::banner(true, "Passed", &["No reply violated a checked model.".to_owned()]),
        Err(error) if total.has_violations() => page::banner(false, "Failed", &[error.to_string()]),
        Err(error) => page::banner(false, "Inconclusive", &[error.to_string()]),
    };
    let blocks = [
        banner,
        page::list("First violations", &total.faults),
        page::tiles(&[
            ("Acknowledged writes", count(total.acknowledged)),
            ("Checked reads", count(total.reads)),
            ("Failed requests", count(series.points.iter().map(|point| point.errors).sum())),
            ("Longest gap", timeline::longest_gap(&series.points)),
        ]),
        timeline::render(&[("all requests", &series.points)], &[]),
        model_table(verdict),
        latency::by_percentile([("all requests", &series.spectrum[..])]),
        page::list("Notes and first errors", &total.notes),
    ];
    page::document("Consistency test", &targets.join("; "), &blocks, environment)
}

fn model_table(verdict: &Verdict) -> String {
    let columns = |findings: &Findings| {
        let requests = [
            ("acknowledged", findings.acknowledged),
            ("refused", findings.refused),
            ("unknown", findings.unknown),
            ("reads", findings.reads),
            ("misses", findings.misses),
            ("unchecked", findings.unchecked),
        ];
        findings.anomaly_counts().into_iter().chain(requests)
    };
    let names = columns(&verdict.total).map(|(name, _)| name);
    let rows = verdict.models.iter().map(|(model, findings)| {
        let counts = columns(findings).map(|(_, value)| count(value));
        [model.name().to_owned()].into_iter().chain(counts).collect()
    });
    page::table("Models", &["model"].into_iter().chain(names).collect::<Vec<_>>(), rows)
}
