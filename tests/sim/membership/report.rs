//! The result table that `sim membership` prints. Nodes "agree" when their member lists are equal.
//! Counts are sums over all seeds, and so are node-hours: nodes times simulated hours. "Suspicions
//! raised" includes the refuted ones.

use std::time::Duration;

use super::scenarios::{self, Quiet, Setting};
use crate::seeds;
use crate::table::{Row, row};

/// What to measure.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The parameters of the cluster and the network.
    pub setting: Setting,
    /// The number of seeds per scenario, starting at `first_seed`.
    pub seeds: u64,
    /// The first seed.
    pub first_seed: u64,
    /// The warm-up of the quiet scenario, from when all nodes have joined.
    pub warm_up: Duration,
    /// How long the quiet scenario measures.
    pub quiet: Duration,
    /// How long the partition lasts.
    pub partition: Duration,
    /// The scenarios to run.
    pub scenarios: Vec<Scenario>,
}

/// One thing to measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Scenario {
    /// A node crashes.
    Crash,
    /// Nothing happens, but for pauses and loss.
    Quiet,
    /// All join at once through one.
    Join,
    /// A node restarts at another address.
    Moved,
    /// Two halves do not hear each other for a time.
    Partition,
}

impl Scenario {
    /// All, in the order of the table.
    pub const ALL: [Self; 5] = [Self::Crash, Self::Quiet, Self::Join, Self::Moved, Self::Partition];

    /// Runs the scenario for every seed of the plan and returns its results.
    fn rows(self, plan: &Plan) -> Vec<Row> {
        match self {
            Self::Crash => crash(plan),
            Self::Quiet => quiet(plan),
            Self::Join => {
                let joins = run_seeds(plan, |seed| scenarios::join(seed, &plan.setting));
                vec![row("all join through one, until all agree", times(joins.into_iter()))]
            }
            Self::Moved => moved(plan),
            Self::Partition => {
                let run_partition =
                    |seed| scenarios::partition(seed, &plan.setting, plan.partition);
                let heals = run_seeds(plan, run_partition);
                vec![row("halves healed, until all agree", times(heals.into_iter()))]
            }
        }
    }
}

/// Runs every scenario of the plan and returns the results.
pub fn rows(plan: &Plan) -> Vec<Row> {
    plan.scenarios.iter().flat_map(|scenario| scenario.rows(plan)).collect()
}

fn crash(plan: &Plan) -> Vec<Row> {
    let crashes = run_seeds(plan, |seed| scenarios::crash(seed, &plan.setting));
    let others: usize = crashes.iter().map(|crash| crash.false_deaths).sum();
    vec![
        row("crash, until one node detects it", times(crashes.iter().map(|c| c.first))),
        row("crash, until all nodes detect it", times(crashes.iter().map(|c| c.all))),
        row("false deaths during the crash", others.to_string()),
    ]
}

fn quiet(plan: &Plan) -> Vec<Row> {
    let setting = &plan.setting;
    let quiet = run_seeds(plan, |seed| scenarios::quiet(seed, setting, plan.warm_up, plan.quiet));
    let seconds = plan.quiet.as_secs_f64() * plan.seeds as f64 * setting.nodes as f64;
    let hours = seconds / 3600.0;
    let sum = |field: fn(&Quiet) -> u64| quiet.iter().map(field).sum::<u64>();
    let mut rows = vec![row(
        "false deaths of healthy nodes",
        per_hour(sum(|quiet| quiet.deaths_of_healthy as u64), hours),
    )];
    if setting.slow > 0.0 {
        let deaths = sum(|quiet| quiet.deaths_of_slow as u64);
        rows.push(row("false deaths of pausing nodes", per_hour(deaths, hours)));
    }
    let per_second = |count: u64| count as f64 / seconds;
    rows.extend([
        row("suspicions raised", per_hour(sum(|quiet| quiet.suspicions), hours)),
        row("bytes sent per node and second", format!("{:.0}", per_second(sum(|q| q.bytes)))),
        row(
            "datagrams sent per node and second",
            format!("{:.2}", per_second(sum(|q| q.datagrams))),
        ),
    ]);
    rows
}

fn moved(plan: &Plan) -> Vec<Row> {
    let moves = run_seeds(plan, |seed| scenarios::moved(seed, &plan.setting));
    let others: usize = moves.iter().map(|moved| moved.1).sum();
    vec![
        row("restart at another address, until all know", times(moves.iter().map(|moved| moved.0))),
        row("false deaths during the restart", others.to_string()),
    ]
}

/// Runs a scenario for every seed, and returns the results in seed order.
fn run_seeds<T: Send>(plan: &Plan, scenario: impl Fn(u64) -> T + Sync) -> Vec<T> {
    seeds::run_seeds(plan.first_seed..plan.first_seed + plan.seeds, seeds::cores(), scenario)
}

fn per_hour(count: u64, hours: f64) -> String {
    format!("{count} in {hours:.1} node-hours ({:.4} per node-hour)", count as f64 / hours)
}

/// Median, 99th percentile and maximum.
fn times(times: impl Iterator<Item = Duration>) -> String {
    let mut times: Vec<f64> = times.map(|time| time.as_secs_f64()).collect();
    times.sort_unstable_by(f64::total_cmp);
    let at = |share: f64| {
        let rank = (share * times.len() as f64).ceil() as usize;
        times.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    };
    format!("p50 {:.2} s, p99 {:.2} s, max {:.2} s", at(0.5), at(0.99), at(1.0))
}
