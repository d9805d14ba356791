//! `tests/fuzz/checks/json.rs`, fuzzed.
#![no_main]

#[path = "../checks/json.rs"]
mod json;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    json::check(bytes);
});
