//! A sans-IO shard from bytes in to bytes out, for counting instructions.
//!
//! `shard_count [disk|user] TURNS [get|set PIPELINE]...`: fills a shard with keys, then runs that
//! many turns of each pipeline in order. Everything is fixed, including the hash seed, so that
//! callgrind's count is reproducible. It counts only inside [`take_turns`], and
//! `tests/bench/instructions.py` compares the count with its limit.

#[path = "mod.rs"]
mod driven;

use driven::{BenchShard, write_command};
use piccolo_schema::ids::Slot;
use piccolo_store::allocator::Allocator;
use piccolo_wal::SyncPolicy;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// The number of keys: so many that a turn's keys are rarely in callgrind's simulated cache.
const KEYS: u64 = 50_000;

fn main() {
    const USAGE: &str = "usage: shard_count [disk|user] TURNS [get|set PIPELINE]...";
    let mut args = std::env::args().skip(1).peekable();
    let disk = args.next_if_eq("disk").map(|_| SyncPolicy::EverySecond);
    let has_user = args.next_if_eq("user").is_some();
    let args: Vec<String> = args.collect();
    let (turns, cases) = args.split_first().expect(USAGE);
    let turns: u64 = turns.parse().expect(USAGE);
    let mut node = BenchShard::new(disk);
    if has_user {
        node.turn(b"PING\r\nACL SETUSER u on nopass +@all ~key:*\r\nAUTH u any\r\n");
    }
    for input in inputs("SET", 100, KEYS / 100) {
        node.turn(&input);
    }
    // Startup work takes one turn per slot, and must not be charged to the commands.
    Slot::all().for_each(|_| node.turn(b"PING\r\n"));
    for case in cases.chunks(2) {
        let [op, pipeline] = case else { panic!("{USAGE}") };
        let inputs = inputs(&op.to_uppercase(), pipeline.parse().expect(USAGE), turns);
        take_turns(&mut node, &inputs);
    }
}

/// The measured code. Never inlined, since callgrind finds it by name.
#[inline(never)]
fn take_turns(node: &mut BenchShard, inputs: &[Vec<u8>]) {
    for input in inputs {
        node.turn(input);
    }
}

/// The input of each of `turns` turns: `pipeline` commands, each on another key.
fn inputs(op: &str, pipeline: u64, turns: u64) -> Vec<Vec<u8>> {
    let turn = |turn: u64| {
        let mut input = Vec::new();
        for at in 0..pipeline {
            // A stride that visits every key before it comes back to one.
            let key = (turn * pipeline + at) * 7919 % KEYS;
            write_command(&mut input, op, &format!("key:{key:012}"));
        }
        input
    };
    (0..turns).map(turn).collect()
}
