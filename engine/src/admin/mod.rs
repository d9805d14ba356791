//! The admin listener: health checks and the admin API, over HTTP on this machine.
//!
//! It runs in its own thread and never touches a shard: it answers from the [`View`] that the
//! reactor publishes, and hands what it is asked to do to the reactor through [`Requests`].
//!
//! * [`status`]: what is shown, also what `piccolo members` and its like read back.
//! * [`requests`]: what is asked of the reactor.
//! * [`routes`]: which path answers what; no I/O.
//! * [`health`]: how the cluster is as a whole.
//! * [`verdict`]: whether that is OK, and what to do if not.
//! * [`recovery`]: what is lost if the dead are given up.
//! * [`metrics`]: what Prometheus scrapes.
//! * [`reply`]: JSON answers and problems.

mod discovery;
mod events;
pub mod health;
mod host;
mod idle;
mod limits;
mod listener;
pub mod metrics;
mod query;
pub mod recovery;
pub mod reply;
pub mod requests;
pub mod routes;
pub mod status;
pub mod verdict;
mod view;

pub use limits::Limits;
pub use listener::{AdminHandle, start, start_with};
pub use metrics::Metrics;
pub use requests::{AdminRequest, Requests};
pub use status::Status;
pub use view::View;

#[cfg(test)]
mod tests;
