//! Cases that run real processes: `piccolo` as a user starts it, spoken to by real clients.
//!
//! `tests/run` builds the programs, names them in `PICCOLO_BIN`, `PICCOLO_LOADGEN` and
//! `PICCOLO_CERIALIZER`, and runs these cases, some of them at once. By hand:
//! `cargo test -p piccolo-tests --test system -- --test-threads=1`.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod bad_input;
mod clients;
mod clients_under_change;
mod collections;
mod crash;
mod dev;
mod disk;
mod doors;
mod evict;
mod first_hour;
mod foreign;
mod full;
mod gathering;
mod guide;
mod guide_in_rust;
mod harness;
mod histories;
mod idle;
mod import;
mod keys;
mod loadgen;
mod long_values;
mod membership;
mod native;
mod open_files;
mod outage;
mod page;
mod prometheus;
mod real_input;
mod recovery;
mod removal;
mod rest;
mod restart;
mod scripts;
mod three_machines;
mod traffic;
mod upgrade;
mod weather;
