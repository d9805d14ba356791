//! A blocking connection: a `Conversation` over a stream.

use std::io::{self, Read, Write};

use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;

use crate::call::Call;
use crate::conversation::{Broken, Conversation, Event, Unasked};
use crate::error::Error;
use crate::settings::Settings;
use crate::transport::{Stream, is_idle_and_open};

/// Bytes read at once.
pub(crate) const READ_BUFFER_BYTES: usize = 64 << 10;

/// The maximum bytes of requests in flight. A node keeps reading this much even while its replies
/// are blocked, so the two sides cannot deadlock.
pub(crate) const IN_FLIGHT_BYTES_MAX: usize = 512 << 10;

/// The maximum number of requests in flight.
pub(crate) const IN_FLIGHT_REQUESTS_MAX: usize = 1024;

/// A fatal error of a link.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum LinkError {
    Socket(#[from] io::Error),
    /// The node refused the connection, or sent something invalid.
    Protocol(#[from] Broken),
}

impl LinkError {
    /// The error for the calls that the node at `address` has not executed.
    pub(crate) fn into_error(self, address: &str) -> Error {
        match self {
            Self::Socket(error) => Error::unreachable(address, &error),
            Self::Protocol(broken) => Error::from_connection_error(address, broken),
        }
    }
}

/// A blocking connection to one node.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) cluster: ClusterId,
    stream: Stream,
    pub(crate) conversation: Conversation,
    /// Scratch space that the socket is read into.
    buffer: Vec<u8>,
    /// Bytes of the requests queued since the link last had none in flight.
    in_flight_bytes: usize,
    /// The connection was checked and found open during the current attempt.
    is_known_open: bool,
}

impl Link {
    /// Connects to a node of the client's cluster.
    pub(crate) fn open(address: &str, settings: &Settings) -> Result<Self, Error> {
        let (link, cluster) = settings.admit(address, Self::handshake(address, settings))?;
        Ok(Self { cluster, ..link })
    }

    fn handshake(address: &str, settings: &Settings) -> Result<(Self, Identity), Error> {
        let stream =
            settings.connect(address).map_err(|error| Error::unreachable(address, &error))?;
        let mut link = Self {
            address: address.to_owned(),
            cluster: ClusterId::NONE,
            stream,
            conversation: Conversation::for_user(&settings.user, settings.greeting()),
            buffer: vec![0; READ_BUFFER_BYTES],
            in_flight_bytes: 0,
            is_known_open: true,
        };
        loop {
            if let Some(identity) = link.conversation.identity() {
                return Ok((link, identity));
            }
            link.send()
                .and_then(|()| link.receive(|_| ()))
                .map_err(|error| error.into_error(address))?;
        }
    }

    /// Makes the next [`Self::is_open`] check the socket again.
    pub(crate) fn invalidate_open_check(&mut self) {
        self.is_known_open = false;
    }

    /// Whether the node is not known to have closed the connection. A leaving node closes
    /// connections between requests. A write on such a link would have an unknown outcome, though
    /// it never arrives.
    pub(crate) fn is_open(&mut self) -> bool {
        if !self.is_known_open && self.conversation.unanswered() == 0 {
            self.is_known_open = is_idle_and_open(&mut self.stream);
        }
        self.is_known_open
    }

    /// Whether the window allows pipelining this call behind the unanswered ones.
    pub(crate) fn has_capacity(&self, call: &Call<'_>) -> bool {
        let requests = self.conversation.unanswered();
        let small = self.in_flight_bytes + call.bytes() <= IN_FLIGHT_BYTES_MAX;
        requests == 0 || (requests < IN_FLIGHT_REQUESTS_MAX && small)
    }

    /// Queues a call for [`Self::send`], and returns its request id.
    pub(crate) fn enqueue(&mut self, call: &Call<'_>) -> Result<u64, Unasked> {
        let id = self.conversation.ask(call.key, call.op)?;
        if self.conversation.unanswered() == 1 {
            self.in_flight_bytes = 0;
        }
        self.in_flight_bytes += call.bytes();
        Ok(id)
    }

    /// Sends the queued calls.
    pub(crate) fn send(&mut self) -> Result<(), LinkError> {
        loop {
            let bytes = self.conversation.output();
            if bytes.is_empty() {
                return Ok(self.stream.flush()?);
            }
            match self.stream.write(bytes) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Ok(bytes) => self.conversation.sent(bytes),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Blocks until bytes arrive, and passes their events to `take`.
    pub(crate) fn receive(&mut self, take: impl FnMut(Event<'_>)) -> Result<(), LinkError> {
        let bytes = loop {
            match self.stream.read(&mut self.buffer) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                Ok(bytes) => break bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        };
        Ok(self.conversation.received(&self.buffer[..bytes], take)?)
    }
}
