//! The non-blocking TCP sockets of a shard's thread. Reads and writes bypass libc, which makes each
//! call a cancellation point in a multithreaded program.

use std::io::{self, IoSlice};
use std::time::Duration;

use mio::net::TcpStream;
use piccolo_os::SEND_FLAGS;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, recv, send, sendmsg};
use socket2::SockRef;

/// Idle time before TCP keepalive probes start.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_mins(1);

/// `TCP_USER_TIMEOUT` of a link. It is shorter than gossip takes to declare a peer dead, so that
/// links reconnect as soon as the peer is back.
const PEER_TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);

/// After this many reads, a link asks for delayed acknowledgments again.
const DELAYED_ACK_RENEWAL_READS: u8 = 64;

/// A connection with its readiness state, which must be tracked because events are edge-triggered.
#[derive(Debug)]
pub(super) struct Tcp {
    pub(super) stream: TcpStream,
    /// There may be unread bytes.
    pub(super) readable: bool,
    /// The send buffer has room, as far as known.
    pub(super) writable: bool,
    /// Got EPOLLRDHUP or `close_notify`. No further event comes, so read until EOF.
    pub(super) read_closed: bool,
    /// EOF was read.
    pub(super) at_eof: bool,
    /// This node has opened it, so it carries requests to a peer.
    is_outbound_link: bool,
    /// Counts the reads from a link, and wraps around; `None` for a client.
    link_reads: Option<u8>,
}

/// The result of one read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadResult {
    /// This many bytes were read; more may be available.
    Bytes(usize),
    /// This many bytes of TLS were read, but they complete no record with data.
    NoPlaintext(usize),
    /// The read would block.
    WouldBlock,
    /// EOF: the other side will send nothing more.
    Eof,
    /// The connection failed.
    Failed,
}

impl Tcp {
    /// Wraps `stream`, and sets `TCP_NODELAY`, keepalive and, on a peer link, `TCP_USER_TIMEOUT`.
    pub(super) fn new(stream: TcpStream, connecting: bool, is_peer_link: bool) -> Self {
        // Replies are written once per turn: waiting for more to send would only delay them.
        let options = SockRef::from(&stream);
        let mut set = stream.set_nodelay(true);
        if is_peer_link {
            set = set.and(piccolo_os::set_user_timeout(&stream, PEER_TCP_USER_TIMEOUT));
        }
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE_IDLE_TIME);
        if let Err(error) = set.and(options.set_tcp_keepalive(&keepalive)) {
            tracing::debug!("cannot set a socket option: {error}");
        }
        Self {
            stream,
            readable: false,
            writable: !connecting,
            read_closed: false,
            at_eof: false,
            is_outbound_link: connecting && is_peer_link,
            link_reads: is_peer_link.then_some(0),
        }
    }

    /// Makes the close of an outbound link a reset. The kernel would otherwise keep sending its
    /// requests, which could arrive after later ones that take another path.
    pub(super) fn discard_requests_on_close(&self) {
        if self.is_outbound_link
            && let Err(error) = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO))
        {
            tracing::debug!("cannot set a socket option: {error}");
        }
    }

    /// Replication uses a link in one direction, so the kernel would acknowledge every segment with
    /// a packet of its own, instead of every second one. It returns to that on an idle link.
    #[inline]
    fn keep_acks_delayed(&mut self) {
        let Some(reads) = &mut self.link_reads else { return };
        *reads = reads.wrapping_add(1);
        if reads.is_multiple_of(DELAYED_ACK_RENEWAL_READS)
            && let Err(error) = piccolo_os::delay_acks(&self.stream)
        {
            tracing::debug!("cannot set a socket option: {error}");
        }
    }

    /// Whether a pending `connect` has succeeded; `None` while it is in progress.
    pub(super) fn connect_result(&mut self) -> Option<bool> {
        if let Ok(Some(_)) | Err(_) = self.stream.take_error() {
            return Some(false);
        }
        match self.stream.peer_addr() {
            Ok(_) => Some(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => None,
            Err(_) => Some(false),
        }
    }

    /// Reads available bytes into `buffer`. A short read means that the socket is drained. Updates
    /// `readable` and `at_eof`.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> ReadResult {
        self.read_with(buffer.len(), |stream| Ok(recv(stream, &mut *buffer, RecvFlags::empty())?.0))
    }

    /// As [`Self::read`], into the spare capacity of `buffer`, which must have some.
    pub(super) fn read_appending(&mut self, buffer: &mut Vec<u8>) -> ReadResult {
        self.read_with(buffer.capacity() - buffer.len(), |stream| {
            Ok(recv(stream, spare_capacity(buffer), RecvFlags::empty())?.0)
        })
    }

    #[inline]
    fn read_with(
        &mut self,
        wanted: usize,
        mut receive: impl FnMut(&TcpStream) -> Result<usize, Errno>,
    ) -> ReadResult {
        self.keep_acks_delayed();
        loop {
            match receive(&self.stream) {
                Ok(0) => {
                    (self.readable, self.at_eof) = (false, true);
                    return ReadResult::Eof;
                }
                Ok(bytes) => {
                    self.readable = bytes == wanted || self.read_closed;
                    return ReadResult::Bytes(bytes);
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    self.readable = false;
                    return ReadResult::WouldBlock;
                }
                Err(_) => return ReadResult::Failed,
            }
        }
    }

    /// Writes as much as the OS accepts, and returns the count; `None` if the connection failed.
    /// Clears `writable` when the send buffer is full, and writes nothing while it is clear.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut written = 0;
        while self.writable && written < bytes.len() {
            match send(&self.stream, &bytes[written..], SEND_FLAGS) {
                Ok(0) => return None,
                Ok(more) => written += more,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => self.writable = false,
                Err(_) => return None,
            }
        }
        Some(written)
    }

    /// As [`Self::write`], for several slices in one system call.
    pub(super) fn write_vectored(&mut self, slices: [&[u8]; 3]) -> Option<usize> {
        let (mut rest, mut written) = (&mut slices.map(IoSlice::new)[..], 0);
        while self.writable && !rest.is_empty() {
            match sendmsg(&self.stream, rest, &mut SendAncillaryBuffer::default(), SEND_FLAGS) {
                Ok(0) => return None,
                Ok(more) => {
                    written += more;
                    IoSlice::advance_slices(&mut rest, more);
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => self.writable = false,
                Err(_) => return None,
            }
        }
        Some(written)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{self, TcpListener};

    use super::*;

    #[test]
    fn only_an_outbound_link_discards_its_unsent_bytes() {
        for is_outbound in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let stream = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut peer, _) = listener.accept().unwrap();
            stream.set_nonblocking(true).unwrap();
            let mut tcp = Tcp::new(TcpStream::from_std(stream), is_outbound, true);
            tcp.writable = true;
            let written = tcp.write(&vec![0; 64 << 20]).unwrap();
            tcp.discard_requests_on_close();
            drop(tcp);
            let received = peer.read_to_end(&mut Vec::new()).ok();
            assert_eq!(received, (!is_outbound).then_some(written));
        }
    }
}
