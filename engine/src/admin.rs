//! The admin HTTP server: health checks, metrics, the admin API and the web page.
//!
//! It runs in its own thread and never touches a shard: it replies from the [`View`] that the
//! reactor publishes, and passes changes to the reactor through [`Requests`].
//!
//! * [`status`]: the JSON types of a node's status, which the CLI also parses.
//! * [`requests`]: the queue of requests to the reactor.
//! * [`Access`]: access control.
//! * [`routes`]: the request router; no I/O.
//! * [`health`]: the aggregated health of the cluster.
//! * [`verdict`]: OK, DEGRADED or DOWN, with advice.
//! * [`recovery`]: what is lost if the dead members are removed after a quorum loss.
//! * [`metrics`]: the Prometheus metrics.
//! * [`reply`]: JSON and problem+json replies.

mod access;
mod discovery;
mod events;
pub mod health;
mod listener;
pub mod metrics;
mod page;
pub mod recovery;
pub mod reply;
pub mod requests;
pub mod routes;
pub mod status;
mod timeouts;
mod token;
pub mod verdict;
mod view;

pub use crate::deprecated::admin::*;
pub use access::Access;
pub use listener::{AdminHandle, AdminSocket, start, start_with};
pub use metrics::Metrics;
pub use requests::{AdminRequest, Requests};
pub use status::Status;
pub use timeouts::Limits;
pub use token::Token;
pub use view::View;

#[cfg(test)]
mod tests;
