//! Randomized fault injection: clusters serve shared keys under faults that one seed determines.

mod fault;
pub mod report;
pub(crate) mod simulation;

pub use fault::Fault;
pub use simulation::{Outcome, run_seed};
