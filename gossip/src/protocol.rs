//! The wire protocol: messages, their encoding, authentication and encryption.

pub(crate) mod auth;
pub(crate) mod cipher;
pub(crate) mod clock;
pub(crate) mod credentials;
pub(crate) mod envelope;
pub(crate) mod home;
pub(crate) mod hot_slots;
pub(crate) mod keyring;
pub(crate) mod leave;
pub(crate) mod message;
pub(crate) mod reject;
pub(crate) mod report;
pub(crate) mod versions;
pub(crate) mod wire;
pub(crate) mod worker;
