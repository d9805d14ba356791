//! The native client of Piccolo: Cap'n Proto, pipelined, and routing each key to its leader.
//!
//! * [`Client`]: a blocking client, for programs and tools.
//! * `asynchronous::Client`: a client that tokio tasks share (feature `tokio`).
//! * [`command`]: any Redis command, through either client.
//! * [`Security`]: the ACL user, and TLS (feature `tls`).
//! * [`Conversation`]: the sans-IO state of one connection to a node, for programs with their own
//!   event loop.
//! * [`Ring`]: which node leads which slot.
//! * [`watch`]: changes of keys as they are committed.
//! * [`pubsub`]: messages that clients publish to channels.
//! * [`kv`]: the protocol's messages, as Rust values.
#![forbid(unsafe_code)]

/// Compiles the examples of the README as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(feature = "tokio")]
pub mod asynchronous;
mod attempts;
mod call;
mod client;
pub mod command;
mod conversation;
mod error;
mod greeting;
mod guard;
mod link;
pub mod pubsub;
mod ring;
mod routing;
mod security;
mod settings;
#[cfg(feature = "tls")]
pub mod tls;
mod transport;
pub mod watch;

pub use call::{Call, Entry, Outcome, Page, SetHow};
pub use client::Client;
pub use conversation::{
    Broken, Conversation, Event, Host, UNANSWERED_BYTES_MAX, UNANSWERED_MAX, Unasked,
};
pub use error::Error;
pub use greeting::Greeting;
#[doc(hidden)]
pub use guard::ClusterGuard;
pub use piccolo_schema::database::Database;
pub use piccolo_schema::kv;
pub use ring::Ring;
pub use security::Security;
pub use settings::Options;
