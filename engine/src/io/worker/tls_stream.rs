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

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use piccolo_tls::authority::Authority;
    use piccolo_tls::blocking::Stream;
    use piccolo_tls::{AuthClients, Credentials};

    use super::*;

    /// A server's stream on a blocking socket, its scratch buffer, and its client.
    fn connected() -> (Box<TlsStream>, Tcp, Vec<u8>, Stream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let directory = std::env::temp_dir().join(format!("piccolo-tls-{address}"));
        std::fs::create_dir_all(&directory).unwrap();
        let issued = Authority::new("ca").unwrap().issue("a", &["a"]).unwrap();
        let both = Credentials::load(&issued.write(&directory, "a").unwrap()).unwrap();
        std::fs::remove_dir_all(directory).unwrap();
        let config = both.server_config(AuthClients::No, &[]).unwrap();
        let client = std::thread::spawn(move || {
            let socket = TcpStream::connect(address).unwrap();
            Stream::connect(socket, both.client_config().into(), "a", Duration::from_mins(10))
        });
        let socket = mio::net::TcpStream::from_std(listener.accept().unwrap().0);
        let (mut tcp, mut scratch) = (Tcp::new(socket, false, false), vec![0; 64 << 10]);
        let mut server = TlsStream::new(|_| Session::server(config.into())).unwrap();
        while server.session.state().is_handshaking() {
            assert!(matches!(
                server.read(&mut tcp, &mut [], &mut scratch),
                ReadResult::NoPlaintext(_)
            ));
        }
        (server, tcp, scratch, client.join().unwrap().unwrap())
    }

    #[test]
    fn the_client_can_decrypt_exactly_the_bytes_that_count_as_written() {
        let (mut server, mut tcp, mut scratch, mut client) = connected();
        let options = socket2::SockRef::from(&tcp.stream);
        options.set_nonblocking(true).and(options.set_send_buffer_size(20_000)).unwrap();
        let written = server.write(&mut tcp, &vec![0; 16 << 20], &mut scratch).unwrap();
        assert!(!server.unsent.is_empty());
        client.read_exact(&mut vec![0; written]).unwrap();
        tcp.writable = true;
        server.close(&mut tcp, &mut scratch);
        drop(tcp);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn the_socket_stays_readable_while_plaintext_or_close_notify_is_pending() {
        let (mut server, mut tcp, mut scratch, Stream::Tls(mut client)) = connected() else {
            panic!("no TLS")
        };
        client.conn.writer().write_all(b"abc").unwrap();
        client.conn.send_close_notify();
        client.flush().unwrap();
        let mut byte = [0];
        for expected in *b"abc" {
            assert_eq!(server.read(&mut tcp, &mut byte, &mut scratch), ReadResult::Bytes(1));
            assert_eq!((byte, tcp.readable, tcp.read_closed), ([expected], true, true));
            assert_eq!(server.is_drained(), expected == b'c');
        }
        assert_eq!(server.read(&mut tcp, &mut byte, &mut scratch), ReadResult::Eof);
    }
}
