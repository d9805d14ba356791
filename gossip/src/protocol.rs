//! The wire protocol: messages, their encoding and their authentication.

pub(crate) mod auth;
pub(crate) mod message;
pub(crate) mod reject;
pub(crate) mod report;
pub(crate) mod wire;
