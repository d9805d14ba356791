//! Pub/Sub. Nodes offer it only in RESP, so it uses separate connections.
//!
//! * [`Subscription`]: blocks until there is a [`Notice`]. From
//!   [`Client::subscribe`](crate::Client::subscribe).
//! * [`Incoming`]: decodes a subscriber's input, for programs with their own event loop.

mod connection;
mod publisher;
mod subscription;
mod topic;

pub use piccolo_resp::client::Incoming;
pub(crate) use publisher::Publisher;
pub use subscription::{Message, Notice, Subscription};
pub use topic::Topic;

use crate::error::Error;

/// The maximum length of a channel name (source: the nodes).
pub const NAME_BYTES_MAX: usize = 16 << 10;

/// The maximum length of a pattern (source: the nodes).
pub const PATTERN_BYTES_MAX: usize = 1 << 10;

/// The maximum length of a message (source: the nodes).
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

fn check_length(what: &'static str, bytes: &[u8], max: usize) -> Result<(), Error> {
    if bytes.len() > max { Err(Error::TooLong { what, bytes: bytes.len(), max }) } else { Ok(()) }
}
