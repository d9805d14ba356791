//! The requests between shards.

pub(crate) mod direct;
