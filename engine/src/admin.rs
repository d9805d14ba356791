//! The admin HTTP server: health checks, metrics, the admin API and the web page.
//!
//! It runs in its own thread and never touches a shard: it replies from the [`View`] that the
//! reactor publishes, and passes changes to the reactor through [`Requests`]. The JSON types are in
//! [`piccolo_admin_api`].
//!
//! * [`requests`]: the queue of requests to the reactor.
//! * [`Access`]: access control.
//! * [`routes`]: the request router; no I/O.
//! * [`recovery`]: removal of the dead members after a quorum loss.
//! * [`metrics`]: the Prometheus metrics.
//! * [`reply`]: JSON and problem+json replies.

mod access;
mod audit;
mod discovery;
mod events;
pub(crate) mod forecast;
mod identity;
mod leave;
mod leave_relay;
mod listener;
mod login;
mod metrics;
mod page;
mod recovery;
mod reply;
mod requests;
mod routes;
mod settings;
mod timeouts;
mod tls;
mod view;

pub(crate) use access::Access;
pub(crate) use listener::{AdminHandle, AdminSocket, start};
pub(crate) use metrics::Metrics;
pub(crate) use piccolo_admin_api::{Status, Token};
pub(crate) use requests::{Request, Requests};
pub(crate) use timeouts::Limits;
pub(crate) use view::Diagnostics;
pub(crate) use view::View;

#[cfg(test)]
mod tests;
