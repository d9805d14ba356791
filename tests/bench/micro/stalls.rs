//! Measures the longest turns of a shard while it is filled, in thread CPU time. Every client of
//! the shard would see these as latency spikes.
//!
//! `stalls [KEYS] [TAG]` writes `KEYS` keys (10 million by default), spread over all slots, or into
//! one slot if there is a `TAG`. Other processes do not count, but kernel work for the thread does,
//! such as page faults. So each run needs its own process: otherwise an earlier run's memory would
//! be released during the next.

#![expect(clippy::print_stdout, reason = "a program of the command line")]

#[path = "../../../engine/benches/driven/mod.rs"]
mod driven;

use driven::{BenchShard, write_command};
use piccolo_schema::locator::Locator;
use piccolo_store::allocator::Allocator;
use rustix::time::{ClockId, clock_gettime};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// The number of commands per turn.
const PIPELINE: u64 = 16;

fn main() {
    let mut args = std::env::args().skip(1);
    let keys = args.next().map_or(10_000_000, |keys| keys.parse().expect("a number of keys"));
    let tag = args.next().map(|tag| format!("{{{tag}}}")).unwrap_or_default();
    let turns = fill(keys, &tag);
    let longest = turns.iter().max().copied().unwrap_or_default();
    let over = turns.iter().filter(|nanos| **nanos > 1_000_000).count();
    let mean = turns.iter().sum::<u64>() as f64 / turns.len().max(1) as f64;
    println!(
        "{keys} keys, {PIPELINE} in a turn: the longest turn took {} us of the processor, {over} \
         took over 1000, the mean is {:.1}",
        longest / 1000,
        mean / 1000.0
    );
}

/// CPU nanoseconds of each turn.
fn fill(keys: u64, tag: &str) -> Vec<u64> {
    let (mut node, mut input) = (BenchShard::new(None, Locator::default()), Vec::new());
    let turn = |turn: u64| {
        input.clear();
        for key in turn * PIPELINE..(turn + 1) * PIPELINE {
            write_command(&mut input, "SET", &format!("{tag}key:{key:012}"));
        }
        let start = cpu_nanos();
        node.turn(&input);
        cpu_nanos() - start
    };
    (0..keys / PIPELINE).map(turn).collect()
}

/// The CPU time that this thread has used.
fn cpu_nanos() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}
