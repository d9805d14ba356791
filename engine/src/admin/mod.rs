//! The admin listener: health checks, the admin API and the page, over HTTP.
//!
//! It runs in its own thread and never touches a shard: it answers from the [`View`] that the
//! reactor publishes, and hands what it is asked to do to the reactor through [`Requests`].
//!
//! * [`status`]: what is shown, also what `piccolo members` and its like read back.
//! * [`requests`]: what is asked of the reactor.
//! * [`Access`]: who is answered.
//! * [`routes`]: which path answers what; no I/O.
//! * [`health`]: how the cluster is as a whole.
//! * [`verdict`]: whether that is OK, and what to do if not.
//! * [`recovery`]: what is lost if the dead are given up.
//! * [`metrics`]: what Prometheus scrapes.
//! * [`reply`]: JSON answers and problems.

mod access;
mod discovery;
mod events;
pub mod health;
mod host;
mod idle;
mod limits;
mod listener;
pub mod metrics;
mod page;
mod query;
pub mod recovery;
pub mod reply;
pub mod requests;
pub mod routes;
pub mod status;
mod token;
pub mod verdict;
mod view;

pub use access::Access;
pub use limits::Limits;
pub use listener::{AdminHandle, Door, start, start_with};
pub use metrics::Metrics;
pub use requests::{AdminRequest, Requests};
pub use status::Status;
pub use token::Token;
pub use view::View;

#[cfg(test)]
mod tests;
