//! Collections on real nodes, each compared in full with a model of its expected contents.

mod field_expiry;
mod memory;
pub(crate) mod models;
mod same_name;
mod streams;
mod troubles;
