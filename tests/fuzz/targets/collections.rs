//! `tests/cases/hostile/collections.rs`, fuzzed.
#![no_main]

#[path = "../../cases/hostile/collections.rs"]
mod collections;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    collections::hear(bytes);
});
