//! Collections at real nodes, each compared whole with what it has to hold.

mod memory;
pub(crate) mod models;
mod namesakes;
mod streams;
mod troubles;
