//! The table that `sim messaging` and `sim transactions` print.

use std::ops::Range;

use super::Findings;
use crate::seeds::run_seeds;
use crate::table::{Row, row};

/// Runs every seed, `jobs` at a time, and passes its findings to `on_seed`. Returns the totals and
/// the number of seeds with a violation.
pub fn rows(
    seeds: Range<u64>,
    jobs: usize,
    run_seed: impl Fn(u64) -> Findings + Sync,
    on_seed: impl Fn(u64, &Findings) + Sync,
) -> (Vec<Row>, usize) {
    let all = run_seeds(seeds, jobs, |seed| {
        let findings = run_seed(seed);
        on_seed(seed, &findings);
        findings
    });
    let mut totals = Findings::default();
    for (event, count) in all.iter().flat_map(|findings| &findings.counts) {
        totals.count(event, *count);
    }
    let failed = all.iter().filter(|findings| !findings.violations.is_empty()).count();
    let mut rows = vec![row("seeds", all.len().to_string())];
    rows.extend(totals.counts.iter().map(|(event, count)| row(event, count.to_string())));
    rows.push(row("seeds with a violation", failed.to_string()));
    (rows, failed)
}
