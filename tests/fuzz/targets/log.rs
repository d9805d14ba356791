//! `tests/cases/hostile/log.rs`, fuzzed.
#![no_main]

#[path = "../../cases/hostile/log.rs"]
mod log;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    log::hear(bytes);
});
