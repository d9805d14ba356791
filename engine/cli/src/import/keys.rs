//! What passes from a source to a target.

pub(crate) mod expiry;
pub(crate) mod summary;
