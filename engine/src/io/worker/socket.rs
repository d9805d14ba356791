//! A connection of a shard's thread, in clear text or TLS.

use std::net::SocketAddr;

use mio::net::TcpStream;
use piccolo_core::shard::{ConnectionId, Shard};
use piccolo_schema::time::Moment;

use super::tcp::{ReadResult, Tcp};
use super::tls_stream::TlsStream;
use crate::tls::{ClearTextConnection, Port};

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) id: ConnectionId,
    pub(super) tcp: Tcp,
    pub(super) layer: Layer,
    /// Kept for the log: the kernel does not tell it after a reset.
    pub(super) remote: SocketAddr,
    /// `Moment::NEVER` unless a TLS handshake is due or in progress.
    pub(super) handshake_deadline: Moment,
    /// It is a link to another node.
    pub(super) is_peer_link: bool,
    /// It may use clear text in every `--tls-mode`.
    pub(super) is_exempt_from_tls: bool,
    /// It is queued for a write at the end of this turn or the next.
    pub(super) is_write_queued: bool,
    /// Its last read suggests that it sends large commands.
    pub(super) has_large_input: bool,
    /// The `connect` is still in progress.
    pub(super) connecting: bool,
}

/// What lies between the TCP stream and the shard.
#[derive(Debug)]
pub(super) enum Layer {
    Clear {
        _counted: ClearTextConnection,
    },
    Tls(Box<TlsStream>),
    Handshaking(Box<TlsStream>),
    /// The first byte has not arrived, or the `connect` is in progress.
    Undecided,
}

impl Socket {
    pub(super) fn new(
        id: ConnectionId,
        stream: TcpStream,
        remote: SocketAddr,
        connecting: bool,
        is_peer_link: bool,
    ) -> Self {
        Self {
            id,
            tcp: Tcp::new(stream, connecting, is_peer_link),
            layer: Layer::Undecided,
            remote,
            handshake_deadline: Moment::NEVER,
            is_peer_link,
            is_exempt_from_tls: false,
            is_write_queued: false,
            has_large_input: false,
            connecting,
        }
    }

    pub(super) fn port(&self) -> Port {
        if self.is_peer_link { Port::Peer } else { Port::Client }
    }

    pub(super) fn is_clear_text(&self) -> bool {
        matches!(self.layer, Layer::Clear { .. })
    }

    pub(super) fn finish_handshake(&mut self) {
        self.handshake_deadline = Moment::NEVER;
        self.layer = match std::mem::replace(&mut self.layer, Layer::Undecided) {
            Layer::Handshaking(stream) => Layer::Tls(stream),
            other => other,
        };
    }

    /// Reads plaintext into `buffer`. `None` if the connection carries no data yet.
    #[inline]
    pub(super) fn read(&mut self, buffer: &mut [u8], scratch: &mut [u8]) -> Option<ReadResult> {
        match &mut self.layer {
            Layer::Clear { .. } => Some(self.tcp.read(buffer)),
            Layer::Tls(stream) => Some(stream.read(&mut self.tcp, buffer, scratch)),
            Layer::Handshaking(_) | Layer::Undecided => None,
        }
    }

    /// Reads straight into the shard's buffer for this connection, if it offers one. Not once the
    /// other side has closed, when EOF must follow the input at once.
    #[cold]
    pub(super) fn read_directly(&mut self, shard: &mut Shard) -> Option<ReadResult> {
        if self.tcp.read_closed || !self.is_clear_text() {
            return None;
        }
        shard.receive_directly(self.id, |buffer| self.tcp.read_appending(buffer))
    }

    /// Whether only EOF is left to read, after a read that did or did not fill its buffer.
    #[inline]
    pub(super) fn is_eof_next(&self, was_read_short: bool) -> bool {
        self.tcp.read_closed
            && match &self.layer {
                Layer::Tls(stream) => stream.is_drained(),
                _ => was_read_short,
            }
    }

    /// Writes plaintext as [`Tcp::write`] or [`TlsStream::write`] does, but none before the
    /// handshake is done.
    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8], scratch: &mut [u8]) -> Option<usize> {
        match &mut self.layer {
            Layer::Clear { .. } => self.tcp.write(bytes),
            Layer::Tls(stream) => stream.write(&mut self.tcp, bytes, scratch),
            Layer::Handshaking(stream) => stream.flush(&mut self.tcp),
            Layer::Undecided => Some(0),
        }
    }

    /// Ends the TLS session, if any, and returns the stream for the caller to close.
    pub(super) fn finish(mut self, scratch: &mut [u8]) -> TcpStream {
        if let Layer::Tls(stream) = &mut self.layer {
            stream.close(&mut self.tcp, scratch);
        }
        self.tcp.stream
    }
}
