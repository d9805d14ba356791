//! Tests that run real processes: `piccolo` as a user starts it, and real clients.
//!
//! `cargo test --test system` runs the tests that need no root and no other tool, on the debug
//! build. Every other test is `#[ignore = "needs ..."]`. `tests/run` runs both kinds with optimized
//! programs, which it names in `PICCOLO_BIN`, `PICCOLO_LOADGEN`, `PICCOLO_CERIALIZER` and
//! `PICCOLO_RUST_CLIENTS`. To run one by hand: `cargo test --test system -- --ignored NAME`.
//!
//! No test asserts how long something takes. The simulator does that, under virtual time.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod acceptance;
mod autoscaler;
mod backup;
mod bad_input;
mod call;
mod chaos;
mod clients;
mod clients_under_change;
mod cluster_conflicts;
mod collections;
mod crash;
mod default_directory;
mod dev;
mod disk;
mod evict;
mod export;
mod first_hour;
mod functions;
mod gathering;
mod guide;
mod guide_in_rust;
#[path = "../harness/rust/mod.rs"]
mod harness;
mod help;
mod histories;
mod hot_keys;
mod idle;
mod import;
mod keys;
mod kubernetes;
mod leave_by_name;
mod listeners;
mod loadgen;
mod locator;
mod logging;
mod long_values;
mod membership;
mod memory_limits;
mod messaging;
mod migrate;
mod native;
mod native_async;
mod native_commands;
mod native_pubsub;
mod native_security;
mod open_files;
mod outage;
mod page;
mod prometheus;
mod protocols;
mod read_only;
mod real_input;
mod recovery;
mod redis_server;
mod released_data;
mod removal;
mod rest;
mod restart;
mod retirement;
mod scripts;
mod scrub;
mod security;
mod server_commands;
mod shard_counts;
mod standalone;
mod status;
mod teams;
mod three_machines;
mod tls;
mod top;
mod traffic;
mod upgrade;
mod users;
