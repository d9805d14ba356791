//! `tests/cases/hostile/rdb.rs`, fuzzed.
#![no_main]

#[path = "../../cases/hostile/rdb.rs"]
mod rdb;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rdb::hear(bytes));
