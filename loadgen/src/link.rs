//! One nonblocking connection: its socket, its output buffer, and its requests in flight.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use piccolo_client::ClusterGuard;
use piccolo_client::kv::Reason;
use piccolo_schema::identity::{Identity, Mismatch};

use crate::clock::SECOND;
use crate::protocol::{Answer, HandshakeSettings, Protocol, ProtocolError, REPLY_BYTES_MAX};
use crate::spread::STALL_NANOS_MAX;
use crate::tls::TlsSession;

/// A connection that can reconnect. `F` is the context of a request, returned with its answer.
#[derive(Debug)]
pub(crate) struct Link<P, F> {
    pub(crate) address: SocketAddr,
    /// This connection's encoder and decoder, with their state.
    protocol: P,
    stream: Option<TcpStream>,
    tls: Option<TlsSession>,
    /// Whether TCP is connected.
    is_connected: bool,
    /// The encoded requests. It is cleared once all of it is sent.
    out: Vec<u8>,
    /// Bytes of `out` that are sent.
    out_sent_bytes: usize,
    /// Present until the target's cluster has been checked.
    pending_check: Option<PendingCheck>,
    /// The start of an incomplete reply.
    partial_reply: Vec<u8>,
    /// The context of each request without an answer, sent or still queued, oldest first.
    in_flight: VecDeque<F>,
    /// Makes the context of a reply without a request, if the link accepts those.
    push_context: Option<fn() -> F>,
}

#[derive(Debug)]
struct PendingCheck {
    guard: ClusterGuard,
    /// The length of the handshake at the start of the output. The requests behind it wait.
    handshake_bytes: usize,
}

/// Why a connection closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{0}")]
    Socket(#[from] io::Error),
    /// A query has failed although the target runs.
    #[error("{0}")]
    Query(io::Error),
    #[error("TLS: {}", piccolo_tls::explain(.0))]
    Tls(#[from] piccolo_tls::rustls::Error),
    #[error("closed by the target")]
    Closed,
    #[error("no reply within {} s", STALL_NANOS_MAX / SECOND)]
    Stalled,
    #[error("{0}")]
    Protocol(#[from] ProtocolError),
    #[error("a reply is longer than {REPLY_BYTES_MAX} bytes, or has no request")]
    UnexpectedReply,
    #[error("the server {0}")]
    Foreign(#[from] Mismatch),
}

impl<P: Protocol, F> Link<P, F> {
    /// Not connected yet.
    pub(crate) fn new(address: SocketAddr, protocol: P) -> Self {
        Self {
            address,
            protocol,
            stream: None,
            tls: None,
            is_connected: false,
            out: Vec::new(),
            out_sent_bytes: 0,
            pending_check: None,
            partial_reply: Vec::new(),
            in_flight: VecDeque::new(),
            push_context: None,
        }
    }

    /// Starts connecting, and queues the handshake ahead of any requests. They are all sent once
    /// the connection is established and any guard has admitted it.
    pub(crate) fn connect(
        &mut self,
        registry: &Registry,
        token: Token,
        setup: &HandshakeSettings,
    ) -> io::Result<()> {
        self.tls =
            setup.tls.as_deref().map(|tls| TlsSession::new(tls, self.address)).transpose()?;
        let mut stream = TcpStream::connect(self.address)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        self.stream = Some(stream);
        let queued = std::mem::take(&mut self.out);
        self.protocol.write_handshake(&mut self.out);
        let handshake_bytes = self.out.len();
        self.pending_check =
            setup.guard.clone().map(|guard| PendingCheck { guard, handshake_bytes });
        self.out.extend_from_slice(&queued);
        Ok(())
    }

    /// Whether the connection is established; false while it is still connecting.
    pub(crate) fn is_open(&self) -> bool {
        self.is_connected
            && self.pending_check.is_none()
            && !self.tls.as_ref().is_some_and(TlsSession::is_handshaking)
    }

    /// Whether it is connected or connecting.
    pub(crate) fn is_open_or_connecting(&self) -> bool {
        self.stream.is_some()
    }

    /// The contexts of the requests that await an answer, the oldest first.
    pub(crate) fn in_flight(&self) -> &VecDeque<F> {
        &self.in_flight
    }

    /// Queues the one request that `encode` writes.
    #[inline]
    pub(crate) fn enqueue_with(&mut self, context: F, encode: impl FnOnce(&mut P, &mut Vec<u8>)) {
        encode(&mut self.protocol, &mut self.out);
        self.in_flight.push_back(context);
    }

    /// Whether all output is sent. If so, a buffer that a large request has left is freed.
    pub(crate) fn release_sent_output(&mut self) -> bool {
        if self.out.is_empty() {
            self.out.shrink_to(READ_SPACE_BYTES_MIN);
        }
        self.out.is_empty()
    }

    /// Accepts replies without a request, as a subscriber gets them.
    pub(crate) fn accept_pushes(&mut self, context: fn() -> F) {
        self.push_context = Some(context);
    }

    /// Writes as much as the socket accepts; the rest follows when it is writable again. Does
    /// nothing until the connection is established.
    pub(crate) fn flush(&mut self) -> Result<(), LinkError> {
        if !self.is_connected {
            return Ok(());
        }
        let end = if let Some(PendingCheck { handshake_bytes, .. }) = &mut self.pending_check {
            let requests = self.out.split_off(*handshake_bytes);
            self.protocol.continue_handshake(&mut self.out);
            *handshake_bytes = self.out.len();
            self.out.extend_from_slice(&requests);
            *handshake_bytes
        } else {
            self.protocol.flush_requests(&mut self.out);
            self.out.len()
        };
        let Some(stream) = &mut self.stream else { return Ok(()) };
        if let Some(tls) = &mut self.tls {
            match tls.send(&self.out[..end], &mut self.out_sent_bytes, stream) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error.into()),
                _ if self.out_sent_bytes < end => return Ok(()),
                _ => {}
            }
        }
        while self.out_sent_bytes < end {
            match stream.write(&self.out[self.out_sent_bytes..end]) {
                Ok(bytes) => self.out_sent_bytes += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        if self.pending_check.is_none() {
            self.out.clear();
            self.out_sent_bytes = 0;
        }
        Ok(())
    }

    /// Handles a writable event, which may complete the connect.
    pub(crate) fn on_writable(&mut self) -> Result<(), LinkError> {
        if !self.is_connected
            && let Some(stream) = &self.stream
        {
            if let Some(error) = stream.take_error()? {
                return Err(error.into());
            }
            match stream.peer_addr() {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(()),
                Err(error) => return Err(error.into()),
            }
            stream.set_nodelay(true)?;
            self.is_connected = true;
        }
        self.flush()
    }

    /// Reads until the socket is drained, usually with one system call, and passes each answer to
    /// `sink`. All links of a thread share `scratch`, so that it stays in the CPU cache.
    pub(crate) fn read<S: FnMut(F, Answer<'_>)>(
        &mut self,
        scratch: &mut Vec<u8>,
        sink: &mut S,
    ) -> Result<(), LinkError> {
        loop {
            let held = if self.tls.is_some() { 0 } else { self.partial_reply.len() };
            if scratch.len() < held + READ_SPACE_BYTES_MIN {
                scratch.resize((held * 2).max(READ_BUFFER_BYTES_MIN), 0);
            }
            let Some(stream) = &mut self.stream else { return Ok(()) };
            let bytes = match stream.read(&mut scratch[held..]) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            if let Some(tls) = &mut self.tls {
                let mut plain = std::mem::take(&mut self.partial_reply);
                tls.decrypt(&scratch[..bytes], &mut plain)?;
                let consumed = self.decode_replies(&plain, sink)?;
                plain.drain(..consumed);
                self.partial_reply = plain;
            } else {
                scratch[..held].copy_from_slice(&self.partial_reply);
                self.partial_reply.clear();
                let consumed = self.decode_replies(&scratch[..held + bytes], sink)?;
                self.partial_reply.extend_from_slice(&scratch[consumed..held + bytes]);
            }
            // A short read has drained the socket (source: epoll(7)).
            if held + bytes < scratch.len() {
                return Ok(());
            }
        }
    }

    /// Passes each complete reply in `input` to `sink`, with the oldest request in flight, and
    /// returns their length. Fails on a reply that has no request or is too long.
    fn decode_replies<S: FnMut(F, Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, LinkError> {
        let Self { protocol, in_flight, push_context, .. } = self;
        let mut excess = false;
        let consumed = protocol.decode(input, &mut |answer| match in_flight
            .pop_front()
            .or_else(|| push_context.map(|context| context()))
        {
            Some(context) => sink(context, answer),
            None => excess = true,
        })?;
        if excess || input.len() - consumed > REPLY_BYTES_MAX {
            return Err(LinkError::UnexpectedReply);
        }
        if let Some(PendingCheck { guard, .. }) = &self.pending_check
            && let Some(identity) = self.protocol.identity()
        {
            admit(guard, self.address, &identity)?;
            self.pending_check = None;
        }
        Ok(consumed)
    }

    /// Closes the socket and discards all buffered bytes. Each request in flight gets
    /// [`Answer::Lost`].
    pub(crate) fn close<S: FnMut(F, Answer<'_>)>(&mut self, registry: &Registry, sink: &mut S) {
        if let Some(mut stream) = self.stream.take() {
            // Closing also removes it from epoll, so an error here does not matter.
            drop(registry.deregister(&mut stream));
        }
        self.is_connected = false;
        self.protocol.reset();
        self.out.clear();
        self.out_sent_bytes = 0;
        self.partial_reply.clear();
        while let Some(context) = self.in_flight.pop_front() {
            sink(context, Answer::Lost);
        }
    }
}

impl LinkError {
    /// Whether reconnecting cannot help.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Protocol(fault) => fault.is_permanent(),
            Self::UnexpectedReply | Self::Tls(_) => true,
            Self::Socket(_) | Self::Query(_) | Self::Closed | Self::Stalled | Self::Foreign(_) => {
                false
            }
        }
    }

    /// Tells `guard` what this error shows about the server at `address`.
    pub(crate) fn report_to(&self, guard: &ClusterGuard, address: SocketAddr) {
        let refusal = match self {
            Self::Foreign(_) => return,
            Self::Socket(_) | Self::Query(_) | Self::Closed | Self::Stalled => None,
            _ if self.is_permanent() => Some(Reason::Unauthorised),
            _ => Some(Reason::Busy),
        };
        guard.record_failure(&address.to_string(), refusal);
    }
}

/// Checks a new connection before its first request. A node without a cluster is refused, since the
/// connection would stay open while it joins any.
pub(crate) fn admit(
    guard: &ClusterGuard,
    address: SocketAddr,
    identity: &Identity,
) -> Result<(), Mismatch> {
    let cluster = guard.admit(&address.to_string(), identity)?;
    let is_starting = matches!(identity, Identity::Node { .. }) && !cluster.is_some();
    if is_starting { Err(Mismatch::NoCluster) } else { Ok(()) }
}

/// Minimum free buffer space for a read.
const READ_SPACE_BYTES_MIN: usize = 32 << 10;
/// The initial size of the read buffer that a thread's links share: enough for the replies to many
/// pipelined requests.
const READ_BUFFER_BYTES_MIN: usize = 128 << 10;
