//! Backpressure on clients.

pub(crate) mod budget;
pub(super) mod input_limiter;
pub(crate) mod pause;
pub(super) mod slow_clients;
