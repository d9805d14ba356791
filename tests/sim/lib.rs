//! A deterministic simulator that runs a whole cluster in one thread, under virtual time.
//!
//! It drives the real gossip, ring, node and shard code. One seed determines sizes, delays, packet
//! loss, where TCP data is split, and every injected fault, so a failure can be replayed exactly.
#![forbid(unsafe_code)]

pub mod administration;
pub mod autoscaler;
pub mod cache;
pub mod capacity;
pub mod checkers;
pub mod client;
mod clocks;
pub mod cluster;
pub mod conditions;
pub mod drive;
mod durability;
pub mod faults;
pub mod history;
mod leftovers;
pub mod linearizable;
pub mod local_reads;
pub mod membership;
pub mod messaging;
pub mod model;
pub mod network;
mod operator;
pub mod pairs;
pub mod paths;
pub mod replicas;
pub mod reply;
pub mod scenario;
pub mod seeds;
pub mod sequential;
pub mod shared_keys;
pub mod slots;
pub mod status_check;
pub mod table;
pub mod timeline;
mod trace;
pub mod traffic;
pub mod transactions;
mod turns;
mod user_files;
pub mod world;

use std::ops::Range;

/// By default, `cargo test` runs this fraction (1/N) of a test's seeds.
const QUICK_DIVISOR: u64 = 8;

/// Runs `case` for the first eighth of the seeds, or for all with `PICCOLO_WIDE=1`, which
/// `tests/run` sets. CI sets `PICCOLO_SEED_ROTATION` instead, which picks one of the seeds.
/// `PICCOLO_SEED=7` runs only that seed, and `PICCOLO_SEEDS=1000` runs that many from the start of
/// the range.
///
/// Returns whether the whole range ran. Only then may a test assert that some seed hit a rare
/// event.
pub fn for_seeds(name: &str, range: Range<u64>, mut case: impl FnMut(u64)) -> bool {
    let full_range = range.clone();
    let number = |variable| -> Option<u64> { std::env::var(variable).ok()?.parse().ok() };
    let picked =
        number("PICCOLO_SEED_ROTATION").map(|it| range.start + it % (range.end - range.start));
    let range = match (number("PICCOLO_SEED").or(picked), number("PICCOLO_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(count)) => range.start..range.start + count,
        (None, None) if number("PICCOLO_WIDE") == Some(1) => range,
        (None, None) => {
            range.start..range.start + (range.end - range.start).div_ceil(QUICK_DIVISOR)
        }
    };
    for seed in range.clone() {
        let mut replay = ReplayHint { name, seed, passed: false };
        case(seed);
        replay.passed = true;
    }
    range.start <= full_range.start && range.end >= full_range.end
}

/// Prints the command that replays a seed if that seed panics.
struct ReplayHint<'a> {
    name: &'a str,
    seed: u64,
    passed: bool,
}

impl Drop for ReplayHint<'_> {
    #[expect(clippy::print_stderr, reason = "this is what a person looks for after a failure")]
    fn drop(&mut self) {
        let Self { name, seed, passed } = self;
        if !*passed {
            // With another number of slots, the same seed gives another cluster.
            let feature = if cfg!(feature = "few-slots") { "few-slots" } else { "slow-suites" };
            let command = format!("cargo test --features {feature} -- --include-ignored {name}");
            eprintln!("replay: PICCOLO_SEED={seed} {command}");
        }
    }
}
