//! Talks to one server, whether it is a source or a target.

pub(crate) mod address;
pub(crate) mod bulk;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod content;
pub(crate) mod info;
pub(crate) mod metadata;
pub(crate) mod pages;
pub(crate) mod socket;
