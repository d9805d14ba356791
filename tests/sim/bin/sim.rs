//! Runs the simulator from the command line and prints a table of results.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program of the command line")]

use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand, ValueEnum};
use piccolo_core::simulation::Path;
use piccolo_gossip::Config;
use piccolo_schema::database::Database;
use piccolo_sim::local_reads::ReadCounts;
use piccolo_sim::membership::report::{self, Plan, Scenario};
use piccolo_sim::membership::scenarios::Setting;
use piccolo_sim::messaging::{self, Findings};
use piccolo_sim::pairs::{self, Case, Condition};
use piccolo_sim::paths::PathCounts;
use piccolo_sim::seeds::{cores, run_seeds};
use piccolo_sim::table::{Row, row};
use piccolo_sim::transactions::{self, Kind};
use piccolo_sim::{administration, autoscaler, cache, capacity, slots};

/// The allocator of the real node. A simulated cluster allocates constantly.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A run that includes this many first seeds fails unless it reaches all paths of its scenario.
const PATH_SEEDS_MIN: u64 = 16;
/// It adds seeds up to this number before it fails.
const PATH_SEEDS_MAX: u64 = 96;

/// Plays the simulator and prints a table of what came out.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    what: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Real gossip cores on a virtual network: how fast, how often wrong, how costly.
    Membership(Membership),
    /// Whole clusters that serve while nodes and links fail: every answer is checked. Built with
    /// `--features few-slots` a seed takes a tenth of the time.
    Slots(Slots),
    /// The same clusters and faults with waiters, subscribers and caches. With `--seeds 1` a
    /// violation also prints the log.
    Messaging(Slots),
    /// The same clusters and faults with transactions, which must be atomic and strictly
    /// serializable. With `--seeds 1` a violation also prints the log.
    Transactions(Transactions),
    /// Nearly full clusters with zones, whose nodes crash, join and leave: no node may be
    /// overfilled, no zone may get a majority, and no write may be lost.
    Capacity(Slots),
    /// Every pair of faults and operations: slots with a healthy majority must serve, histories
    /// must be correct, and the status must agree with what clients get.
    Pairs(Pairs),
    /// Clusters with `--cache` under overlapping faults: no read may be stale, and only faulty
    /// nodes may lose keys. With `--seeds 1` a violation also prints the log.
    Cache(Cache),
    /// An administrator deletes, restricts, kills or pauses busy clients during faults: after the
    /// reply, none of their commands may read or write.
    Administration(Slots),
    /// An autoscaler replaces the machines of stores and caches, and old ones return, during
    /// faults. Nobody removes a member. With `--seeds 1` a violation also prints the log.
    Autoscaler(Slots),
}

#[derive(clap::Args)]
#[command(mut_arg("seeds", |it| it.default_value_if("pairs", "true", all_cache_pairs())))]
struct Cache {
    #[command(flatten)]
    seeds: Slots,
    /// Each seed runs one pair of faults and operations. Without `--seeds`, all pairs run.
    #[arg(long)]
    pairs: bool,
}

#[derive(clap::Args)]
struct Reads {
    /// In every seed, let followers serve reads, and add clients that would notice a stale one.
    /// Fails unless a follower has served a read.
    #[arg(long = "local-reads")]
    are_local: bool,
    #[arg(skip)]
    totals: Mutex<ReadCounts>,
}

impl Reads {
    /// The flag in a replay line.
    fn flag(&self) -> &'static str {
        if self.are_local { " --local-reads" } else { "" }
    }

    fn add(&self, counts: ReadCounts) {
        *self.totals.lock().unwrap_or_else(PoisonError::into_inner) += counts;
    }

    /// Adds the totals to the rows and the failures of a run.
    fn report(&self, (mut rows, mut failures): (Vec<Row>, usize)) -> (Vec<Row>, usize) {
        if self.are_local {
            let totals = *self.totals.lock().unwrap_or_else(PoisonError::into_inner);
            rows.extend(totals.rows());
            if totals.at_followers == 0 {
                eprintln!("no follower has served a read");
                failures += 1;
            }
        }
        (rows, failures)
    }
}

#[derive(clap::Args)]
struct Pairs {
    /// Cases such as crash+dead-link/different/3; all, unless given. A single case also prints its
    /// events, logs, failed commands and verdicts.
    cases: Vec<Case>,
    /// Only cases with one of these conditions.
    #[arg(long, value_delimiter = ',', value_name = "CONDITION,..")]
    with: Vec<Condition>,
    /// Only cases whose other condition is one of these.
    #[arg(long, value_delimiter = ',', value_name = "CONDITION,..", hide_possible_values = true)]
    and: Vec<Condition>,
    /// Only cases with this many nodes: 3 or 5.
    #[arg(long)]
    nodes: Option<usize>,
    /// Only this many of the selected cases.
    #[arg(long)]
    sample: Option<usize>,
    /// Which sample. Consecutive numbers cover all selected cases.
    #[arg(long, default_value_t = 0, requires = "sample")]
    rotation: u32,
    /// Gives every case another cluster and timing.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Print the selected cases instead of running them.
    #[arg(long)]
    list: bool,
    /// Cases run at a time; as many as there are cores, unless given.
    #[arg(long, value_parser = within(JOBS, "cases at a time", 2))]
    jobs: Option<usize>,
    #[command(flatten)]
    reads: Reads,
}

impl Pairs {
    fn selected(&self) -> Vec<Case> {
        let mut cases = if self.cases.is_empty() { Case::all() } else { self.cases.clone() };
        let has = |list: &[Condition], it| list.is_empty() || list.contains(&it);
        let matches = |one, other| has(&self.with, one) && has(&self.and, other);
        cases.retain(|&Case { conditions: [first, second], nodes, .. }| {
            (matches(first, second) || matches(second, first))
                && self.nodes.is_none_or(|it| it == nodes)
        });
        match self.sample {
            Some(count) => pairs::sample(cases, count, self.rotation),
            None => cases,
        }
    }
}

#[derive(clap::Args)]
struct Transactions {
    #[command(flatten)]
    seeds: Slots,
    /// The database of the keys: 0 to 15 spread them over slots, 16 to 31 have one slot each.
    #[arg(long, default_value = "0", value_parser = database)]
    database: Database,
    /// The kinds of operations.
    #[arg(long, value_delimiter = ',', default_value = "multi,watch,move,script,pipeline,values")]
    kinds: Vec<Kind>,
}

#[derive(clap::Args)]
struct Slots {
    /// Seeds: each draws its cluster, its clients and what goes wrong.
    #[arg(long, default_value_t = 16, value_parser = within(SEEDS, "seeds", 16))]
    seeds: u64,
    /// The first seed; with `--seeds 1` it replays that seed alone.
    #[arg(long, default_value_t = 0, value_parser = within(FIRST_SEED, "a seed", 7))]
    from: u64,
    /// Seeds played at a time; as many as there are cores, unless given.
    #[arg(long, value_parser = within(JOBS, "seeds at a time", 2))]
    jobs: Option<usize>,
    #[command(flatten)]
    reads: Reads,
    #[arg(skip)]
    paths: PathCounts,
}

impl Slots {
    /// Runs the seeds, and further ones while a `required` path has not run. Any change to the core
    /// changes which seeds reach a rare path. Returns the rows, and the number of failures.
    fn run(
        &self,
        required: &[Path],
        run_range: impl Fn(Range<u64>) -> (Vec<Row>, usize),
    ) -> (Vec<Row>, usize) {
        let is_complete = self.from == 0 && self.seeds >= PATH_SEEDS_MIN && !self.reads.are_local;
        let required = if is_complete { required } else { &[] };
        let (mut rows, mut failures) = run_range(self.from..self.from + self.seeds);
        let mut next = self.seeds;
        while failures == 0 && next < PATH_SEEDS_MAX && !self.paths.missed(required).is_empty() {
            failures += run_range(next..next + 1).1;
            next += 1;
        }
        rows.push(row("further seeds to reach all paths", (next - self.seeds).to_string()));
        rows.extend(self.paths.rows());
        let missed = self.paths.missed(required);
        for path in &missed {
            eprintln!("no seed has reached Path::{path:?}: extend the workload");
        }
        self.reads.report((rows, failures + missed.len()))
    }
}

#[derive(clap::Args)]
struct Membership {
    /// Nodes of the cluster.
    #[arg(long, default_value_t = 100, value_parser = within(NODES, "nodes", 100))]
    nodes: usize,
    /// Seeds of each scenario.
    #[arg(long, default_value_t = 16, value_parser = within(SEEDS, "seeds", 16))]
    seeds: u64,
    /// The first seed; with `--seeds 1` it replays that seed alone.
    #[arg(long, default_value_t = 0, value_parser = within(FIRST_SEED, "a seed", 7))]
    first_seed: u64,
    /// Share of the nodes that pause 0.5 to 5 s at random, in the quiet scenario: 0 to 1.
    #[arg(long, default_value_t = 0.0, value_parser = within(SLOW, "a share of the nodes", 0.1))]
    slow: f64,
    /// Share of datagrams lost: 0, or more, but below 1.
    #[arg(long, default_value_t = 0.0, value_parser = loss)]
    loss: f64,
    /// Simulated minutes of the quiet scenario, for each seed.
    #[arg(long, default_value_t = 10, value_parser = within(MINUTES, "minutes", 10))]
    minutes: u64,
    /// Simulated minutes from when all have come in until the quiet scenario counts: news of a
    /// thousand newcomers takes two to die down.
    #[arg(long, default_value_t = 1, value_parser = within(MINUTES, "minutes", 1))]
    lead: u64,
    /// Also cut the cluster into halves, heal it, and see how long it takes to agree.
    #[arg(long)]
    partition: bool,
    /// Simulated minutes that the halves are apart.
    #[arg(long, default_value_t = 60, value_parser = within(MINUTES, "minutes", 60))]
    partition_minutes: u64,
    /// Switch Lifeguard off.
    #[arg(long)]
    plain: bool,
    /// Play only these scenarios
    #[arg(long, value_delimiter = ',', value_name = "NAME,..")]
    only: Vec<Scenario>,
}

/// At least two, so that one node can observe another. A thousand is the most that was measured.
const NODES: RangeInclusive<usize> = 2..=1000;
const JOBS: RangeInclusive<usize> = 1..=256;
const SEEDS: RangeInclusive<u64> = 1..=1_000_000;
/// Low enough that the last seed still fits in 64 bits.
const FIRST_SEED: RangeInclusive<u64> = 0..=1_000_000_000_000_000_000;
/// Seeds between two progress lines, which is about a minute.
const PROGRESS_INTERVAL: u64 = 100;
const SLOW: RangeInclusive<f64> = 0.0..=1.0;
/// Up to ten weeks.
const MINUTES: RangeInclusive<u64> = 1..=100_000;

/// A parser for numbers in a range. Its error names the range and an example.
fn within<T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static>(
    range: RangeInclusive<T>,
    what: &'static str,
    example: T,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (lowest, highest) = (range.start(), range.end());
        number.ok_or_else(|| format!("give {what} from {lowest} to {highest}, such as {example}"))
    }
}

/// Parses a packet loss rate, which must be below 1.
fn loss(text: &str) -> Result<f64, &'static str> {
    let share = text.parse().ok().filter(|share| (0.0..1.0).contains(share));
    share.ok_or("give a share from 0 to below 1 (at 1 nothing gets through), such as 0.05")
}

/// The default of `--seeds` with `--pairs`.
fn all_cache_pairs() -> &'static str {
    cache::pair_count().to_string().leak()
}

fn database(text: &str) -> Result<Database, &'static str> {
    let database = text.parse::<u8>().ok().and_then(Database::new);
    database.ok_or("give a database from 0 to 31, such as 16")
}

fn main() -> ExitCode {
    #[expect(clippy::disallowed_methods, reason = "how long the program itself took")]
    let began = Instant::now();
    let (rows, failed_seeds) = match Cli::parse().what {
        Command::Membership(options) => (membership(&options), 0),
        Command::Slots(options) => run_slots(&options),
        Command::Messaging(options) => {
            run_checked("messaging", &options, Path::BLOCKING, messaging::run_seed)
        }
        Command::Administration(options) => {
            run_checked("administration", &options, Path::ADMINISTRATION, administration::run_seed)
        }
        Command::Autoscaler(options) => run_autoscaler(&options),
        Command::Capacity(options) => {
            run_checked("capacity", &options, Path::CAPACITY, capacity::run_seed)
        }
        Command::Cache(Cache { seeds, pairs: false }) => {
            run_checked("cache", &seeds, Path::CACHE, |seed, _| cache::run_seed(seed))
        }
        Command::Cache(Cache { seeds, pairs: true }) => {
            run_checked("cache --pairs", &seeds, &[], |seed, _| cache::run_pair(seed))
        }
        Command::Pairs(options) if options.selected().is_empty() => {
            eprintln!("sim: no case matches these options; `sim pairs --list` prints all cases");
            return ExitCode::from(2);
        }
        Command::Pairs(options) if options.list => {
            options.selected().iter().for_each(|case| println!("{case}"));
            return ExitCode::SUCCESS;
        }
        Command::Pairs(options) => run_pairs(&options),
        Command::Transactions(options) => run_transactions(options),
    };
    for row in rows {
        println!("{:<44} {}", row.label, row.value);
    }
    println!("{:<44} {:.1} s", "wall time", began.elapsed().as_secs_f64());
    if failed_seeds == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The first violation ends the program.
fn run_slots(
    options @ &Slots { seeds, jobs, ref reads, ref paths, .. }: &Slots,
) -> (Vec<Row>, usize) {
    print_replay_on_panic(&format!("slots{}", reads.flag()));
    let run_seed = |seed| {
        let outcome = slots::run_seed(seed, reads.are_local);
        reads.add(outcome.reads);
        paths.add_seed();
        outcome
    };
    let jobs = jobs.unwrap_or_else(cores);
    let on_progress = |finished: u64| {
        if finished.is_multiple_of(PROGRESS_INTERVAL) {
            eprintln!("{finished} of {seeds} seeds played, no violation");
        }
    };
    options
        .run(Path::FORWARDING, |range| (slots::report::rows(range, jobs, run_seed, on_progress), 0))
}

/// Prints each violation after the arguments that replay its case.
fn run_pairs(options: &Pairs) -> (Vec<Row>, usize) {
    let (cases, seed, flag) = (options.selected(), options.seed, options.reads.flag());
    let arguments = move |case: Case| format!("pairs {case} --seed {seed}{flag}");
    let (default, by_thread) = (std::panic::take_hook(), cases.clone());
    std::panic::set_hook(Box::new(move |panic| {
        let index = std::thread::current().name().and_then(|name| name.parse::<usize>().ok());
        if let (Some(index), Some(location)) = (index, panic.location()) {
            eprintln!("{}: panicked at {location}", arguments(by_thread[index]));
        }
        // Otherwise the panic becomes a violation.
        if index.is_none() || cfg!(panic = "abort") {
            default(panic);
        }
    }));
    let outcomes = run_seeds(0..cases.len() as u64, options.jobs.unwrap_or_else(cores), |index| {
        let case = cases[index as usize];
        let mut outcome = pairs::run_case(case, seed, options.reads.are_local);
        options.reads.add(outcome.reads);
        let journal = std::mem::take(&mut outcome.journal);
        if cases.len() == 1 {
            println!("{}", journal.join("\n"));
        }
        outcome.violations.iter().for_each(|it| println!("{}: {it}", arguments(case)));
        (case, outcome)
    });
    let failed: Vec<_> = outcomes.iter().filter(|(_, it)| !it.violations.is_empty()).collect();
    if let Some((case, _)) = failed.first() {
        println!(
            "replay: cargo run --profile test --config tests/sim/optimized.toml -p piccolo-sim \
             {FEATURES}--bin sim -- {}",
            arguments(*case)
        );
    }
    options.reads.report((pairs::rows(&outcomes), failed.len()))
}

fn run_transactions(Transactions { seeds, database, kinds }: Transactions) -> (Vec<Row>, usize) {
    let names = kinds.iter().filter_map(Kind::to_possible_value).map(|it| it.get_name().to_owned());
    let names = names.collect::<Vec<_>>().join(",");
    let scenario = format!("transactions --database {database} --kinds {names}");
    let is_default = database.slot().is_none() && kinds == Kind::value_variants();
    let required = if is_default { Path::TRANSACTIONS } else { &[] };
    let options = transactions::Options { database, kinds };
    run_checked(&scenario, &seeds, required, |seed, forces_local_reads| {
        transactions::run_seed(seed, &options, forces_local_reads)
    })
}

/// A run that includes the first seeds also fails unless each required event has happened.
fn run_autoscaler(options: &Slots) -> (Vec<Row>, usize) {
    let (rows, failures) =
        run_checked("autoscaler", options, Path::RETIREMENT, |seed, _| autoscaler::run_seed(seed));
    let is_complete = options.from == 0 && options.seeds >= autoscaler::EVENT_SEEDS_MIN;
    let mut missed = autoscaler::REQUIRED_EVENTS.to_vec();
    missed.retain(|event| is_complete && rows.iter().all(|row| row.label != *event));
    for event in &missed {
        eprintln!("no seed has had {event}: extend the scenario");
    }
    (rows, failures + missed.len())
}

/// Prints the violations of each seed, and continues with the next.
fn run_checked(
    scenario: &str,
    options @ &Slots { seeds, jobs, ref reads, ref paths, .. }: &Slots,
    required: &[Path],
    run_seed: impl Fn(u64, bool) -> Findings + Sync,
) -> (Vec<Row>, usize) {
    let scenario = &format!("{scenario}{}", reads.flag());
    print_replay_on_panic(scenario);
    let run_seed = |seed| run_seed(seed, reads.are_local);
    let jobs = jobs.unwrap_or_else(cores);
    let on_seed = |seed: u64, findings: &Findings| {
        reads.add(findings.reads);
        paths.add_seed();
        if !findings.violations.is_empty() {
            let (log, shown) =
                if seeds == 1 { (&findings.log[..], usize::MAX) } else { (&[][..], 3) };
            let mut lines = log.to_vec();
            lines.extend(findings.violations.iter().take(shown).cloned());
            eprintln!("{}\n{}", lines.join("\n"), replay_line(scenario, seed));
        }
        if (seed + 1).is_multiple_of(PROGRESS_INTERVAL) {
            eprintln!("seed {seed} played");
        }
    };
    options.run(required, |range| messaging::report::rows(range, jobs, run_seed, on_seed))
}

fn membership(options: &Membership) -> Vec<Row> {
    let plan = plan(options);
    println!(
        "{} nodes, {} seeds from {}, loss {}, slow {}, lifeguard {}",
        options.nodes,
        options.seeds,
        options.first_seed,
        options.loss,
        options.slow,
        if options.plain { "off" } else { "on" }
    );
    explain_panics(options.loss);
    report::rows(&plan)
}

/// The replay command needs this feature too: a seed runs differently with another slot count.
const FEATURES: &str = if cfg!(feature = "few-slots") { "--features few-slots " } else { "" };

fn replay_line(scenario: &str, seed: impl Display) -> String {
    format!(
        "replay: cargo run --profile test --config tests/sim/optimized.toml -p piccolo-sim \
         {FEATURES}--bin sim -- {scenario} --seeds 1 --from {seed}"
    )
}

/// Makes a panic print the command that replays it. Each thread is named after its seed.
fn print_replay_on_panic(scenario: &str) {
    let (default, scenario) = (std::panic::take_hook(), scenario.to_owned());
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        let seed = std::thread::current().name().unwrap_or("?").to_owned();
        eprintln!("{}", replay_line(&scenario, seed));
        std::process::exit(1);
    }));
}

/// Makes a panic explain itself. A scenario that does not finish panics in its own thread.
fn explain_panics(loss: f64) {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        eprintln!(
            "sim: a scenario did not come to its end (see above): at a loss of {loss} nodes may \
             not find each other in time; below 0.5 that is a fault: report it with this command"
        );
        std::process::exit(1);
    }));
}

/// The requested scenarios, or by default all but the partition, which takes longest.
fn scenarios(options: &Membership) -> Vec<Scenario> {
    if !options.only.is_empty() {
        return options.only.clone();
    }
    let wanted = |scenario: &Scenario| *scenario != Scenario::Partition || options.partition;
    Scenario::ALL.into_iter().filter(wanted).collect()
}

fn plan(options: &Membership) -> Plan {
    let config = Config::default();
    let config = if options.plain { config.without_lifeguard() } else { config };
    let minutes = |minutes: u64| Duration::from_secs(minutes * 60);
    Plan {
        setting: Setting { nodes: options.nodes, loss: options.loss, slow: options.slow, config },
        seeds: options.seeds,
        first_seed: options.first_seed,
        warm_up: minutes(options.lead),
        quiet: minutes(options.minutes),
        partition: minutes(options.partition_minutes),
        scenarios: scenarios(options),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<Membership, clap::Error> {
        let line = format!("sim membership {line}");
        Cli::try_parse_from(line.split(' ')).map(|cli| match cli.what {
            Command::Membership(options) => options,
            _ => panic!("another subcommand"),
        })
    }

    #[test]
    fn numbers_out_of_range_are_refused_with_the_range_and_an_example() {
        for (line, range) in [
            ("--nodes 0", "nodes from 2 to 1000, such as 100"),
            ("--nodes 1", "nodes from 2 to 1000, such as 100"),
            ("--nodes 1001", "nodes from 2 to 1000, such as 100"),
            ("--nodes many", "nodes from 2 to 1000, such as 100"),
            ("--loss 1", "from 0 to below 1 (at 1 nothing gets through), such as 0.05"),
            ("--loss 2", "from 0 to below 1 (at 1 nothing gets through), such as 0.05"),
            ("--loss nan", "from 0 to below 1 (at 1 nothing gets through), such as 0.05"),
            ("--slow 5", "a share of the nodes from 0 to 1, such as 0.1"),
            ("--slow NaN", "a share of the nodes from 0 to 1, such as 0.1"),
            ("--seeds 0", "seeds from 1 to 1000000, such as 16"),
            ("--first-seed 18446744073709551615", "a seed from 0 to 1000000000000000000"),
            ("--minutes 0", "minutes from 1 to 100000, such as 10"),
            ("--partition-minutes 0", "minutes from 1 to 100000, such as 60"),
        ] {
            let error = options(line).err().unwrap_or_else(|| panic!("{line} is taken"));
            let (flag, given) = line.split_once(' ').unwrap();
            let message = error.to_string();
            let first = message.lines().next().unwrap();
            assert!(first.contains(flag) && first.contains(&format!("'{given}'")), "{message}");
            assert!(first.contains(range), "{message}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn the_bounds_of_each_range_are_accepted() {
        for line in ["--nodes 2 --seeds 1 --minutes 1 --slow 0 --loss 0", "--slow 1 --loss 0.999"] {
            assert!(options(line).is_ok(), "{line}");
        }
    }

    /// Two nodes are the fewest that can be measured. Every result must be a finite number.
    #[test]
    fn the_smallest_cluster_gives_finite_results() {
        let options = options("--nodes 2 --seeds 1 --minutes 1 --partition").unwrap();
        for row in report::rows(&Plan { partition: Duration::from_mins(1), ..plan(&options) }) {
            assert!(!row.value.contains("NaN") && !row.value.contains("inf"), "{row:?}");
        }
    }
}
