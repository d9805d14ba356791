//! The HTTP server: accepts connections and handles their requests.
//!
//! * [`listener`]: accepts connections, and drains them at shutdown.
//! * `connection`, `http2`: serve one connection, in clear text or over TLS.
//! * [`activity`]: inactivity timeouts.
//! * [`service`]: dispatches requests to their handlers.
//! * `access`, `admission`: which requests are allowed, and how many may run at once.
//! * `users`: the sessions in which requests run as ACL users.
//! * `read`, `write`, `listing`, `batch`, `import`, `export`, `commands`, `watch`, `channels`,
//!   `collections`, `documents`: the handlers.
//! * `event_stream`: the responses of `watch` and `channels`.
//! * `audit`: failed logins and refusals in the audit log.
//! * `errors`: the problem that a client gets for each error of a node.
//! * [`metrics`]: Prometheus metrics.

mod access;
pub(crate) mod activity;
mod admission;
mod audit;
mod batch;
mod body;
mod channels;
mod collections;
mod commands;
mod connection;
mod descriptors;
mod documents;
mod download;
mod errors;
mod event_stream;
mod export;
mod http2;
mod import;
pub(crate) mod listener;
mod listing;
pub(crate) mod metrics;
mod read;
mod representation;
pub(crate) mod service;
mod sub_batch;
mod tracked_socket;
mod users;
mod watch;
mod write;
