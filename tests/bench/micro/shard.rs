//! Benchmarks a whole shard from bytes in to bytes out, without sockets. It has a million 16-byte
//! keys with 100-byte values, and each turn handles one pipeline. Criterion's figures are per
//! command. A client also pays for the kernel, which `tests/bench/redis.py` includes.

#[path = "../../../engine/benches/driven/mod.rs"]
mod driven;

use criterion::{Criterion, Throughput};
use driven::{BenchShard, write_command};
use mimalloc::MiMalloc;
use piccolo_schema::locator::Locator;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: u64 = 1_000_000;

/// Large enough that the next key is in no CPU cache. The stride visits every key before repeating.
const STRIDE: u64 = 7_919_317;

/// The number of turns whose input is generated in advance.
const TURNS: u64 = 20_000;

/// What a client sends in each turn.
fn inputs(op: &str, pipeline: u64, turns: u64) -> Vec<Vec<u8>> {
    let turn = |turn: u64| {
        let mut input = Vec::new();
        for at in turn * pipeline..(turn + 1) * pipeline {
            write_command(&mut input, op, &format!("key:{:012}", at * STRIDE % KEYS));
        }
        input
    };
    (0..turns).map(turn).collect()
}

fn main() {
    let mut node = BenchShard::new(None, Locator::default());
    for input in inputs("SET", 100, KEYS / 100) {
        node.turn(&input);
    }
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("shard");
    for (op, pipeline) in [("GET", 1), ("SET", 1), ("GET", 16), ("SET", 16), ("GET", 64)] {
        let inputs = inputs(op, pipeline, TURNS);
        let mut next = inputs.iter().cycle();
        group.throughput(Throughput::Elements(pipeline));
        group.bench_function(format!("{op}, pipeline {pipeline}"), |b| {
            b.iter(|| next.next().map(|input| node.turn(input)));
        });
    }
    group.finish();
    criterion.final_summary();
}
