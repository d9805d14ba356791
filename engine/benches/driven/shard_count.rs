//! A sans-IO shard from bytes in to bytes out, for counting instructions.
//!
//! `shard_count [disk|user|groups] TURNS [get|set|mget PIPELINE]...`: fills a shard with keys,
//! then runs that many turns of each pipeline in order. With `pair`, a node of two shards runs that
//! many commands, one at a time.
//!
//! The hash seed and all input are fixed, so that the count is reproducible. Callgrind counts
//! only inside [`take_turns`], and `tests/bench/instructions.py` compares the count with its limit.

#[path = "mod.rs"]
mod driven;
mod pair;

use driven::{BenchShard, write_command};
use pair::BenchPair;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::LocatorRequest;
use piccolo_store::allocator::Allocator;
use piccolo_wal::SyncPolicy;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// The number of keys: so many that a turn's keys are rarely in callgrind's simulated cache.
const KEYS: u64 = 50_000;
const KEYS_PER_MGET: u64 = 10;

fn main() {
    const USAGE: &str =
        "usage: shard_count [disk|user|groups|pair] TURNS [get|set|mget PIPELINE]...";
    let mut args = std::env::args().skip(1).peekable();
    let disk = args.next_if_eq("disk").map(|_| SyncPolicy::EverySecond);
    let has_user = args.next_if_eq("user").is_some();
    let has_groups = args.next_if_eq("groups").is_some();
    let mut pair = args.next_if_eq("pair").map(|_| BenchPair::new());
    let args: Vec<String> = args.collect();
    let (turns, cases) = args.split_first().expect(USAGE);
    let turns: u64 = turns.parse().expect(USAGE);
    let locator = has_groups.then(|| LocatorRequest::default().with_defaults());
    let mut node = BenchShard::new(disk, locator.unwrap_or_default());
    if has_user {
        node.turn(b"PING\r\nACL SETUSER u on nopass +@all ~key:*\r\nAUTH u any\r\n");
    }
    for input in inputs("SET", 100, KEYS / 100) {
        node.turn(&input);
    }
    // Startup work takes one turn per slot, and must not be charged to the commands.
    Slot::all().for_each(|_| node.turn(b"PING\r\n"));
    if let Some(pair) = &mut pair {
        Slot::all().for_each(|_| pair.call(b"PING\r\n"));
        for command in inputs("SET", 1, KEYS) {
            pair.call(&command);
        }
    }
    for case in cases.chunks(2) {
        let [op, pipeline] = case else { panic!("{USAGE}") };
        let inputs = inputs(&op.to_uppercase(), pipeline.parse().expect(USAGE), turns);
        take_turns(&mut node, pair.as_mut(), &inputs);
    }
}

/// The measured code. Never inlined, since callgrind finds it by name.
#[inline(never)]
fn take_turns(node: &mut BenchShard, pair: Option<&mut BenchPair>, inputs: &[Vec<u8>]) {
    match pair {
        Some(pair) => inputs.iter().for_each(|input| pair.call(input)),
        None => inputs.iter().for_each(|input| node.turn(input)),
    }
}

/// The input of each of `turns` turns: `pipeline` commands, each on other keys.
fn inputs(op: &str, pipeline: u64, turns: u64) -> Vec<Vec<u8>> {
    let turn = |turn: u64| {
        let mut input = Vec::new();
        for at in 0..pipeline {
            // A stride that visits every key before it comes back to one.
            let key = |number: u64| format!("key:{:012}", number * 7919 % KEYS);
            let number = turn * pipeline + at;
            if op == "MGET" {
                input.extend(format!("*{}\r\n$4\r\nMGET\r\n", KEYS_PER_MGET + 1).bytes());
                for key in (0..KEYS_PER_MGET).map(|it| key(number * KEYS_PER_MGET + it)) {
                    input.extend(format!("${}\r\n{key}\r\n", key.len()).bytes());
                }
            } else {
                write_command(&mut input, op, &key(number));
            }
        }
        input
    };
    (0..turns).map(turn).collect()
}
