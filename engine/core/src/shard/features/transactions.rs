//! MULTI, WATCH, and transactions across slots.

pub(crate) mod coordinator;
pub(crate) mod dispatch;
pub(crate) mod exec;
pub(crate) mod leader;
pub(crate) mod local;
pub(crate) mod multi;
pub(crate) mod per_slot;
pub(crate) mod queue;
