//! Hashes, lists, sets and sorted sets at real nodes, each compared whole with a model.

mod memory;
pub(crate) mod models;
mod namesakes;
mod troubles;
