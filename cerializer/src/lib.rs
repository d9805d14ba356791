//! cerializer: REST and JSON in front of Piccolo's native Cap'n Proto.
//!
//! * [`config`]: the startup configuration.
//! * [`clock`]: coarse and precise clocks.
//! * [`http`]: the HTTP semantics of the REST API; no I/O.
//! * [`resp`]: the Redis protocol; no I/O.
//! * [`upstream`]: connections to the nodes, routing and failover.
//! * [`front`]: the HTTP server.
//!
//! `docs/applications/rest.md` is the user guide; `cerializer/README.md` is the overview for
//! developers.
#![forbid(unsafe_code)]

pub mod clock;
pub mod config;
mod credentials;
pub mod front;
pub mod http;
pub mod key;
pub mod resp;
pub mod upstream;
