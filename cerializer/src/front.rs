//! The HTTP server: accepts connections and handles their requests.
//!
//! * [`listener`]: accepts connections, and drains them at shutdown.
//! * [`activity`]: inactivity timeouts.
//! * [`service`]: dispatches requests to their handlers.
//! * `access`, `admission`: which requests are allowed, and how many may run at once.
//! * `read`, `write`, `listing`, `batch`, `import`, `export`, `commands`, `watch`, `channels`: the
//!   handlers.
//! * `event_stream`: the responses of `watch` and `channels`.
//! * `errors`: the problem that a client gets for each error of a node.
//! * [`metrics`]: Prometheus metrics.

mod access;
pub mod activity;
mod admission;
mod batch;
mod body;
mod channels;
mod commands;
mod descriptors;
mod download;
mod errors;
mod event_stream;
mod export;
mod import;
pub mod listener;
mod listing;
pub mod metrics;
mod read;
mod representation;
pub mod service;
mod sub_batch;
mod tracked_socket;
mod watch;
mod write;
