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
pub mod metrics;
mod page;
pub mod recovery;
pub mod reply;
pub mod requests;
pub mod routes;
mod settings;
mod timeouts;
mod tls;
mod view;

pub use access::Access;
pub(crate) use listener::start_with_tls;
pub use listener::{AdminHandle, AdminSocket, start, start_with};
pub use metrics::Metrics;
pub use piccolo_admin_api::{Status, Token};
pub use requests::{Request, Requests};
pub use timeouts::Limits;
pub(crate) use view::Diagnostics;
pub use view::View;

#[cfg(test)]
mod tests;
