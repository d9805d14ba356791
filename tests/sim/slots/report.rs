//! The table that `sim slots` prints.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Outcome;
use crate::seeds::run_seeds;
use crate::table::{Row, row};

/// Runs every seed, `jobs` at a time, and returns the totals. After each seed, `on_progress` gets
/// the number of finished seeds.
pub fn rows(
    seeds: Range<u64>,
    jobs: usize,
    run_seed: impl Fn(u64) -> Outcome + Sync,
    on_progress: impl Fn(u64) + Sync,
) -> Vec<Row> {
    let count = AtomicU64::new(0);
    let outcomes = run_seeds(seeds, jobs, |seed| {
        let outcome = run_seed(seed);
        on_progress(count.fetch_add(1, Ordering::Relaxed) + 1);
        outcome
    });
    let sum = |count: fn(&Outcome) -> usize| outcomes.iter().map(count).sum::<usize>().to_string();
    let simulated: f64 = outcomes.iter().map(|outcome| outcome.simulated.as_secs_f64()).sum();
    let outage = outcomes.iter().map(|outcome| outcome.outage).max().unwrap_or_default();
    let mut faults = BTreeMap::new();
    for (fault, count) in outcomes.iter().flat_map(|outcome| &outcome.faults) {
        *faults.entry(*fault).or_insert(0) += count;
    }
    let mut rows = vec![
        row("seeds", outcomes.len().to_string()),
        row("simulated time", format!("{:.1} min", simulated / 60.0)),
        row("calls on shared keys", sum(|outcome| outcome.calls)),
        row("of them on collections", sum(|outcome| outcome.calls_on_collections)),
        row("writes checked for a second replica", sum(|outcome| outcome.replicated)),
        row("histories", sum(|outcome| outcome.keys)),
        row("too crowded to judge", sum(|outcome| outcome.undecided)),
        row("calls of unknown fate", sum(|outcome| outcome.unknown)),
        row("calls refused", sum(|outcome| outcome.refused)),
    ];
    rows.extend(faults.iter().map(|(fault, count)| row(&format!("{fault:?}"), count.to_string())));
    rows.extend([
        row("diffs from a backlog", sum(|outcome| outcome.diffs[0])),
        row("diffs by comparison", sum(|outcome| outcome.diffs[1])),
        row("diffs applied and verified", sum(|outcome| outcome.diffs[2])),
        row("power cuts amid a diff", sum(|outcome| outcome.power_cuts_amid_diff)),
        row("clock jumps", sum(|outcome| outcome.clock_jumps)),
        row("links torn", sum(|outcome| outcome.link_resets)),
        row("crash, until every slot is served, at most", format!("{:.2} s", outage.as_secs_f64())),
        // The first violation aborts the program.
        row("violations", "0".to_owned()),
    ]);
    rows
}
