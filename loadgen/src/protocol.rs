//! The common interface of the protocols: encode requests to bytes, and decode bytes to answers.

mod http;
mod native;
mod resp;

use std::sync::Arc;

use piccolo_client::ClusterGuard;
use piccolo_schema::identity::Identity;

use crate::tls::TlsSettings;

pub(crate) use http::Http;
pub(crate) use native::{NativeProtocol, new_conversation};
pub(crate) use resp::{
    NestedResp, Resp, bulk_items, encode_command, handshake, handshake_error, write_bulk_string,
    write_length_line,
};

/// A request on one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) action: Action<'a>,
}

/// What to do with the key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action<'a> {
    Get,
    Set {
        value: &'a [u8],
        /// The TTL in seconds; 0 for none.
        ttl_seconds: u32,
    },
    Increment,
    Delete,
}

/// The result of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer<'a> {
    /// Success without a value to check: the reply to a set, an increment or a delete.
    Done,
    /// There is no such key.
    Absent,
    Value(&'a [u8]),
    /// Another node leads the slot: `SLOT HOST:PORT`.
    Moved(&'a [u8]),
    /// The target reports that the write's outcome is unknown.
    Unknown(&'a [u8]),
    /// An error reply, with its text.
    Refused(&'a [u8]),
    /// The connection closed before the answer.
    Lost,
}

impl Answer<'_> {
    pub(crate) fn is_success(self) -> bool {
        matches!(self, Self::Done | Self::Absent | Self::Value(_))
    }
}

/// A protocol error that makes a connection unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    /// The bytes do not follow the protocol.
    #[error("wrong protocol or unexpected reply from the target: {0}")]
    Malformed(String),
    /// The target rejected the handshake.
    #[error("the target rejected the handshake: {0}")]
    HandshakeRejected(String),
    /// The node is shutting down; another node can serve.
    #[error("the target accepts no more connections: it is shutting down")]
    ShuttingDown,
    /// The node is at its connection limit; another node may not be.
    #[error("the target accepts no more connections: {0}")]
    TooManyConnections(String),
    /// The node cannot check a login now, as when it reaches no majority.
    #[error("the target is unavailable: {0}")]
    Unavailable(String),
}

impl ProtocolError {
    /// Whether reconnecting cannot help.
    pub(crate) fn is_permanent(&self) -> bool {
        !matches!(self, Self::ShuttingDown | Self::TooManyConnections(_) | Self::Unavailable(_))
    }

    /// An error that quotes the start of the received bytes.
    pub(crate) fn malformed_with_excerpt(what: &str, bytes: &[u8]) -> Self {
        let shown = &bytes[..bytes.len().min(QUOTED_REPLY_BYTES_MAX)];
        Self::Malformed(format!("{what}: \"{}\"", shown.escape_ascii()))
    }
}

/// Maximum bytes of a malformed reply that an error quotes.
const QUOTED_REPLY_BYTES_MAX: usize = 60;

/// Maximum length of one reply: the longest value plus framing.
pub(crate) const REPLY_BYTES_MAX: usize = crate::values::VALUE_BYTES_MAX + (64 << 10);

/// The settings for a connection's handshake.
#[derive(Clone, Debug, Default)]
pub(crate) struct HandshakeSettings {
    pub(crate) tls: Option<Arc<TlsSettings>>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: u32,
    /// The target's `host:port`, for the `Host` header of HTTP.
    pub(crate) authority: String,
    /// With a guard, a connection sends no request before its cluster has been checked.
    pub(crate) guard: Option<ClusterGuard>,
}

/// The client side of a protocol on one connection. The caller owns the I/O buffers.
pub(crate) trait Protocol {
    fn new(setup: &HandshakeSettings) -> Self;

    /// Writes the handshake, which precedes the first request.
    fn write_handshake(&mut self, _out: &mut Vec<u8>) {}

    /// Writes what the replies to the handshake have made necessary.
    fn continue_handshake(&mut self, _out: &mut Vec<u8>) {}

    /// What the target has said about its cluster, once the handshake of a guarded link has ended.
    fn identity(&self) -> Option<Identity> {
        Some(Identity::Unknown)
    }

    /// Appends one request to `out`, or buffers it until [`Self::flush_requests`].
    fn encode(&mut self, request: &Request<'_>, out: &mut Vec<u8>);

    /// Appends the buffered requests to `out`, which is about to be sent.
    fn flush_requests(&mut self, _out: &mut Vec<u8>) {}

    /// Drops the protocol's buffered state after the connection has closed, ready for a reconnect.
    fn reset(&mut self) {}

    /// Decodes the complete replies at the start of `input`, in order. Returns the bytes consumed.
    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError>;
}
