//! The lingering close of a stopping node's clients.
//!
//! The kernel answers input on a closed socket with a reset, which drops the replies that are still
//! in the send buffer. So a socket stays open, and discards its input, until they are transmitted.

use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::socket::Socket;

/// The sockets that the shard has closed, and whose last replies have not left the send buffer.
#[derive(Debug, Default)]
pub(super) struct LingeringSockets {
    sockets: Vec<Socket>,
}

impl LingeringSockets {
    /// Closes a client's socket, at once if its replies are sent.
    pub(super) fn close(&mut self, mut socket: Socket) {
        if must_stay_open(&mut socket) {
            self.sockets.push(socket);
        }
    }

    /// Closes the sockets whose replies are sent by now. Returns the number of the others.
    pub(super) fn close_finished(&mut self) -> usize {
        self.sockets.retain_mut(must_stay_open);
        self.sockets.len()
    }

    /// Waits until a socket has input or has sent its replies, at most for `timeout`.
    pub(super) fn wait(&mut self, timeout: Duration) {
        let events = PollFlags::IN | PollFlags::OUT;
        let mut polled: Vec<_> =
            self.sockets.iter_mut().map(|socket| PollFd::new(&*socket.stream(), events)).collect();
        if let Err(error) =
            poll(&mut polled, Some(&Timespec::try_from(timeout).unwrap_or_default()))
        {
            tracing::debug!("cannot wait for the last replies: {error}");
        }
    }
}

/// Discards the socket's input. Returns whether further input could still drop a reply.
fn must_stay_open(socket: &mut Socket) -> bool {
    socket.discard_input() && socket.has_unsent_bytes()
}
