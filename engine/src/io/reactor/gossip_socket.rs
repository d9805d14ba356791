//! The UDP socket for gossip and lease heartbeats.

use std::io;
use std::net::SocketAddr;

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use piccolo_schema::limits::DATAGRAM_BYTES_MAX;

/// Maximum datagrams received in one pass.
const DATAGRAMS_PER_PASS_MAX: usize = 1024;

/// Room for the datagrams between two passes. The system may grant less (`net.core.rmem_max`).
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;

/// The socket with its readiness, which must be tracked because events are edge-triggered.
#[derive(Debug)]
pub(super) struct GossipSocket {
    socket: UdpSocket,
    token: Token,
    /// The socket is registered. Otherwise every pass reads it.
    wakes_reactor: bool,
    /// Datagrams may be waiting, for which no further event will come.
    pub(super) is_readable: bool,
}

impl GossipSocket {
    pub(super) fn new(
        mut socket: UdpSocket,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        registry.register(&mut socket, token, Interest::READABLE)?;
        if let Err(error) =
            socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)
        {
            tracing::debug!("cannot enlarge the buffer for datagrams: {error}");
        }
        Ok(Self { socket, token, wakes_reactor: true, is_readable: false })
    }

    /// Sets whether a datagram ends the reactor's sleep. The next call retries after a failure.
    pub(super) fn set_wakes_reactor(&mut self, registry: &Registry, wakes: bool) {
        let result = match (self.wakes_reactor, wakes) {
            (false, true) => registry.register(&mut self.socket, self.token, Interest::READABLE),
            (true, false) => registry.deregister(&mut self.socket),
            _ => return,
        };
        match result {
            Ok(()) => self.wakes_reactor = wakes,
            Err(error) => tracing::debug!("cannot change the events for datagrams: {error}"),
        }
    }

    /// Passes up to `DATAGRAMS_PER_PASS_MAX` waiting datagrams to `handle`, each with its sender.
    /// Clears `is_readable` once the socket is drained.
    pub(super) fn receive(&mut self, mut handle: impl FnMut(SocketAddr, &[u8])) {
        self.is_readable |= !self.wakes_reactor;
        if !self.is_readable {
            return;
        }
        let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
        for _ in 0..DATAGRAMS_PER_PASS_MAX {
            match self.socket.recv_from(&mut buffer) {
                Ok((bytes, from)) => handle(from, &buffer[..bytes]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_readable = false;
                    return;
                }
                // The OS reports here that an earlier datagram was undeliverable.
                Err(error) => tracing::debug!("cannot receive a datagram: {error}"),
            }
        }
    }

    /// Sends one datagram, as a best effort: a failure is only logged.
    pub(super) fn send(&self, datagram: &[u8], to: SocketAddr) {
        if let Err(error) = self.socket.send_to(datagram, to) {
            tracing::debug!("cannot send a datagram to {to}: {error}");
        }
    }
}
