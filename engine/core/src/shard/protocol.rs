//! The requests between shards.

pub(crate) mod direct;
pub(crate) mod slot_request;
pub(crate) mod step;

pub(crate) use slot_request::{SlotRequest, encode_command};
