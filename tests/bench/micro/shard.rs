//! A whole shard from bytes in to bytes out, without sockets: a million keys of 16 bytes with
//! values of 100, and turns of one pipeline each. Criterion's figures are per command. What a
//! client sees is this and the system's part, which `tests/bench/redis.py` measures beside it.

#[path = "../../../engine/benches/driven/mod.rs"]
mod driven;

use criterion::{Criterion, Throughput};
use driven::{Driven, write_command};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: u64 = 1_000_000;

/// So far apart that the next key is in no cache; it visits all before one comes again.
const STRIDE: u64 = 7_919_317;

/// Turns whose input is made in advance.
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
    let mut node = Driven::new(None);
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
