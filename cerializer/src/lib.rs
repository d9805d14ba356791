//! cerializer: REST and JSON in front of Piccolo's native Cap'n Proto.
//!
//! * [`config`]: what it is told when it starts.
//! * [`clock`]: time, coarse and exact.
//! * [`http`]: what HTTP means here; no I/O.
//! * [`resp`]: the protocol of Redis; no I/O.
//! * [`upstream`]: the nodes.
//! * [`front`]: the HTTP side.
//!
//! `docs/guide/rest.md` is the guide for users, `cerializer/README.md` the map for people who
//! change it.
#![forbid(unsafe_code)]

pub mod clock;
pub mod config;
pub mod front;
pub mod http;
pub mod key;
pub mod resp;
pub mod upstream;
