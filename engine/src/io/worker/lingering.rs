//! The lingering close of the clients of a node that stops, or has lost its quorum.
//!
//! The kernel answers input on a closed socket with a reset, which drops the replies that are still
//! in the send buffer. So a socket stays open, and discards its input, until they are transmitted.

use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use mio::net::TcpStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The most unread input that is discarded at a time: more than a receive buffer holds.
const DISCARDED_BYTES_MAX: u64 = 32 << 20;

/// The sockets that the shard has closed, and whose last replies have not left the send buffer.
#[derive(Debug, Default)]
pub(super) struct LingeringSockets {
    sockets: Vec<TcpStream>,
}

impl LingeringSockets {
    /// Closes a client's socket, at once if its replies are sent.
    pub(super) fn close(&mut self, socket: TcpStream) {
        if must_stay_open(&socket) {
            self.sockets.push(socket);
        }
    }

    /// Closes the sockets whose replies are sent by now.
    pub(super) fn close_finished(&mut self) {
        self.sockets.retain(must_stay_open);
    }

    /// Closes each socket once its replies are sent, until no time is left. Returns the number of
    /// sockets that remain.
    pub(super) fn close_all(&mut self, mut time_left: impl FnMut() -> Duration) -> usize {
        loop {
            self.close_finished();
            let timeout = time_left();
            if self.sockets.is_empty() || timeout.is_zero() {
                return self.sockets.len();
            }
            self.wait(timeout);
        }
    }

    /// Waits until a socket has input or has sent its replies, at most for `timeout`.
    fn wait(&self, timeout: Duration) {
        let events = PollFlags::IN | PollFlags::OUT;
        let mut polled: Vec<_> = self.sockets.iter().map(|it| PollFd::new(it, events)).collect();
        if let Err(error) =
            poll(&mut polled, Some(&Timespec::try_from(timeout).unwrap_or_default()))
        {
            tracing::debug!("cannot wait for the last replies: {error}");
        }
    }
}

/// Discards the socket's input. Returns whether further input could still drop a reply.
fn must_stay_open(socket: &TcpStream) -> bool {
    let may_get_input = match io::copy(&mut socket.take(DISCARDED_BYTES_MAX), &mut io::sink()) {
        Ok(bytes) => bytes == DISCARDED_BYTES_MAX,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    };
    may_get_input && has_unsent_bytes(socket)
}

/// Whether the kernel has yet to transmit some written bytes. From now on, the socket counts as
/// writable only when all bytes are sent.
fn has_unsent_bytes(socket: &TcpStream) -> bool {
    let mut polled = [PollFd::new(socket, PollFlags::OUT)];
    piccolo_os::set_writable_only_when_sent(socket).is_ok()
        && poll(&mut polled, Some(&Timespec::default())) == Ok(0)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{self, TcpListener};

    use super::*;

    /// A closed socket with a full send buffer, its client, and the number of bytes written.
    fn closed_with_unread_replies() -> (LingeringSockets, net::TcpStream, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut socket, _) = listener.accept().unwrap();
        socket.set_nonblocking(true).unwrap();
        let written = std::iter::from_fn(|| socket.write(&[0; 4096]).ok()).sum();
        let mut lingering = LingeringSockets::default();
        lingering.close(TcpStream::from_std(socket));
        (lingering, client, written)
    }

    #[test]
    fn a_client_that_sends_after_the_close_gets_all_replies() {
        let (mut lingering, mut client, written) = closed_with_unread_replies();
        client.write_all(b"PING\r\n").unwrap();
        let (mut buffer, mut received) = (vec![0; 64 << 10], 0);
        let remaining = lingering.close_all(|| {
            if received < written {
                received += client.read(&mut buffer).unwrap();
            }
            Duration::from_micros(1)
        });
        drop(lingering);
        received += client.read_to_end(&mut buffer).unwrap();
        assert_eq!((remaining, received), (0, written));
    }

    #[test]
    fn a_client_that_does_not_read_in_time_is_counted() {
        let (mut lingering, _client, _) = closed_with_unread_replies();
        assert_eq!(lingering.close_all(|| Duration::ZERO), 1);
    }
}
