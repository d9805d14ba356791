//! The sources: an RDB `file`, and a running `server` with the other masters of its cluster.

pub(crate) mod documents;
mod field_expiry;
pub(crate) mod file;
mod filters;
pub(crate) mod libraries;
mod recent_keys;
pub(crate) mod scan;
pub(crate) mod server;
pub(crate) mod slots;
pub(crate) mod stream;
pub(crate) mod stream_replies;
