//! TLS on a non-blocking socket: one `recv` per read, and one `send` per record.
//!
//! Plaintext counts as written only when its whole record is in the kernel, because the client can
//! decrypt no part of it before. The shard relies on that to put back undelivered popped elements.

use piccolo_tls::rustls;
use piccolo_tls::session::{RECORD_PLAINTEXT_BYTES_MAX, Session};

use super::tcp::{ReadResult, Tcp};

/// The least that a read takes from the socket, however little plaintext is wanted.
const READ_BYTES_MIN: usize = 4 << 10;

/// A session, and the bytes that it has processed but not passed on. Empty buffers hold no memory.
pub(super) struct TlsStream {
    pub(super) session: Session,
    /// Plaintext that did not fit into the last read.
    unread: Vec<u8>,
    /// Handshake messages, or the rest of one record, that did not fit into the send buffer.
    unsent: Vec<u8>,
    /// The length of the plaintext of the record in `unsent`.
    unsent_plaintext_bytes: usize,
    /// The last `recv` emptied the socket.
    is_socket_drained: bool,
}

impl TlsStream {
    /// `start` makes the session, and appends the bytes to send first.
    pub(super) fn new(
        start: impl FnOnce(&mut Vec<u8>) -> Result<Session, rustls::Error>,
    ) -> Result<Box<Self>, rustls::Error> {
        let mut unsent = Vec::new();
        Ok(Box::new(Self {
            session: start(&mut unsent)?,
            unread: Vec::new(),
            unsent,
            unsent_plaintext_bytes: 0,
            is_socket_drained: false,
        }))
    }

    /// Reads plaintext into `buffer`, and advances the handshake. No event reports input that has
    /// left the socket, so `tcp` stays readable while plaintext or `close_notify` is pending.
    #[inline(never)]
    pub(super) fn read(
        &mut self,
        tcp: &mut Tcp,
        buffer: &mut [u8],
        scratch: &mut [u8],
    ) -> ReadResult {
        if !self.unread.is_empty() {
            let bytes = self.unread.len().min(buffer.len());
            buffer[..bytes].copy_from_slice(&self.unread[..bytes]);
            self.unread = self.unread[bytes..].to_vec();
            return ReadResult::Bytes(bytes);
        }
        if self.session.is_closed_by_peer() {
            (tcp.readable, tcp.at_eof) = (false, true);
            return ReadResult::Eof;
        }
        // Leave room for the record that the last read began.
        let wanted = buffer.len().saturating_sub(RECORD_PLAINTEXT_BYTES_MAX).max(READ_BYTES_MIN);
        let received = match tcp.read(&mut scratch[..wanted]) {
            ReadResult::Bytes(bytes) => bytes,
            other => return other,
        };
        self.is_socket_drained = received < wanted;
        let mut filled = 0;
        let result = self.session.receive(&mut scratch[..received], &mut self.unsent, |record| {
            let (fitting, rest) = record.split_at(record.len().min(buffer.len() - filled));
            buffer[filled..][..fitting.len()].copy_from_slice(fitting);
            filled += fitting.len();
            self.unread.extend_from_slice(rest);
        });
        // Only `write` may finish a record with plaintext, since only it can report that.
        let is_broken = self.unsent_plaintext_bytes == 0 && self.flush(tcp).is_none();
        if result.is_err() || is_broken {
            return ReadResult::Failed;
        }
        tcp.read_closed |= self.session.is_closed_by_peer();
        tcp.readable |= tcp.read_closed || !self.unread.is_empty();
        if filled == 0 { ReadResult::NoPlaintext(received) } else { ReadResult::Bytes(filled) }
    }

    /// Whether the last read has returned all input that had arrived.
    pub(super) fn is_drained(&self) -> bool {
        self.unread.is_empty() && (self.is_socket_drained || self.session.is_closed_by_peer())
    }

    /// Writes `bytes`, which must continue where the last count ended, and returns the count;
    /// `None` if the connection failed. The count includes the whole of a record that an earlier
    /// call began, even if `bytes` is now shorter.
    #[inline(never)]
    pub(super) fn write(
        &mut self,
        tcp: &mut Tcp,
        bytes: &[u8],
        scratch: &mut [u8],
    ) -> Option<usize> {
        let mut written = self.flush(tcp)?;
        while tcp.writable && written < bytes.len() {
            let record = &bytes[written..bytes.len().min(written + RECORD_PLAINTEXT_BYTES_MAX)];
            let encrypted = self.session.encrypt(record, scratch)?;
            let sent = tcp.write(&scratch[..encrypted])?;
            if sent == encrypted {
                written += record.len();
            } else {
                self.unsent = scratch[sent..encrypted].to_vec();
                self.unsent_plaintext_bytes = record.len();
            }
        }
        Some(written)
    }

    /// Sends what is left from earlier calls, and returns how much plaintext that completes.
    pub(super) fn flush(&mut self, tcp: &mut Tcp) -> Option<usize> {
        if self.unsent.is_empty() || !tcp.writable {
            return Some(0);
        }
        let sent = tcp.write(&self.unsent)?;
        self.unsent = self.unsent[sent..].to_vec();
        let is_complete = self.unsent.is_empty();
        Some(if is_complete { std::mem::take(&mut self.unsent_plaintext_bytes) } else { 0 })
    }

    /// Sends `close_notify` if there is room. An unfinished record stays unfinished: the shard puts
    /// its popped elements back, so the client must not get them too.
    pub(super) fn close(&mut self, tcp: &mut Tcp, scratch: &mut [u8]) {
        if self.unsent.is_empty()
            && let Some(bytes) = self.session.close(scratch)
        {
            tcp.write(&scratch[..bytes]);
        }
    }
}

impl std::fmt::Debug for TlsStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.session.fmt(formatter)
    }
}
