//! The blocking watch: a `Watcher` over sockets.

use std::collections::BTreeMap;
use std::io::ErrorKind::{Interrupted, UnexpectedEof, WouldBlock};
use std::io::{self, Read, Write};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use super::notice::Notice;
use super::watcher::{ROUND, Watcher};
use crate::error::Error;
use crate::transport::{self, Stream, Transport};

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// An idle watch waits at most this long for its sockets, and then checks its timeouts.
const IDLE_WAIT_MAX: Duration = Duration::from_millis(250);

/// The maximum number of bytes read from one node in a round.
const READ_BYTES_PER_ROUND_MAX: u64 = 4 << 20;

/// A blocking change feed. It delivers each committed change once and in order per key, or else a
/// reset. It polls the nodes only while the caller waits on it. Each node keeps changes for 30 s,
/// up to 32 MiB.
///
/// ```no_run
/// use piccolo_client::watch::Notice;
/// use piccolo_client::{Client, Options};
///
/// # fn main() -> Result<(), piccolo_client::Error> {
/// let mut client = Client::connect(&["127.0.0.1:7379"], Options::default())?;
/// let mut watch = client.watch(b"motto");
/// loop {
///     match watch.wait()? {
///         Notice::Ready | Notice::Reset(_) => println!("{:?}", client.get(b"motto")?),
///         Notice::Change(change) => println!("{change:?}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a watch does nothing until it is waited on"]
pub struct Watch {
    watcher: Watcher,
    transport: Transport,
    sockets: BTreeMap<String, Socket>,
}

/// The watch's connection to one node.
#[derive(Debug)]
enum Socket {
    /// Connects in a thread, so that an unreachable node does not delay the others.
    Connecting(JoinHandle<io::Result<Stream>>),
    Open(Stream),
}

impl Watch {
    /// Drives `watcher` with sockets and the system's timer.
    pub fn new(watcher: Watcher) -> Self {
        Self::with_transport(watcher, Transport::Clear)
    }

    /// As [`Self::new`], over TLS.
    #[cfg(feature = "tls")]
    pub fn with_tls(watcher: Watcher, tls: piccolo_tls::ClientTls) -> Self {
        Self::with_transport(watcher, Transport::Tls(tls))
    }

    pub(crate) fn with_transport(watcher: Watcher, transport: Transport) -> Self {
        Self { watcher, transport, sockets: BTreeMap::new() }
    }

    /// Waits for the next notice.
    ///
    /// # Errors
    ///
    /// As [`Watcher::next_notice`].
    pub fn wait(&mut self) -> Result<Notice, Error> {
        loop {
            if let Some(notice) = self.wait_for(IDLE_WAIT_MAX)? {
                return Ok(notice);
            }
        }
    }

    /// Waits about `limit` for the next notice. With zero it only returns a notice that has already
    /// arrived, and does not poll.
    ///
    /// # Errors
    ///
    /// As [`Watcher::next_notice`].
    pub fn wait_for(&mut self, mut limit: Duration) -> Result<Option<Notice>, Error> {
        loop {
            let notice = self.watcher.next_notice()?;
            if notice.is_some() || limit.is_zero() {
                return Ok(notice);
            }
            #[expect(clippy::disallowed_methods, reason = "the polling interval")]
            thread::sleep(ROUND);
            limit = limit.saturating_sub(ROUND);
            if self.watcher.is_idle() {
                let waited = self.wait_for_input(limit.min(IDLE_WAIT_MAX));
                limit = limit.saturating_sub(waited);
                (0..waited.as_millis() / ROUND.as_millis()).for_each(|_| self.watcher.end_round());
            }
            self.receive();
            self.watcher.guard.review();
            self.watcher.end_round();
            self.send();
        }
    }

    /// Blocks until a socket has input, or for at most `limit`. Returns how long that took.
    #[expect(clippy::disallowed_methods, reason = "the rounds that pass meanwhile must count")]
    fn wait_for_input(&self, limit: Duration) -> Duration {
        let open = self.sockets.values().filter_map(|socket| match socket {
            Socket::Open(stream) => Some(PollFd::new(transport::socket(stream), PollFlags::IN)),
            Socket::Connecting(_) => None,
        });
        let began = Instant::now();
        // An error, such as a signal, only ends the wait early.
        poll(&mut open.collect::<Vec<_>>(), Some(&limit.try_into().unwrap_or_default()))
            .unwrap_or_default();
        began.elapsed().min(limit)
    }

    /// Passes the available bytes of each open socket to the watcher, without blocking, and reports
    /// closed or failed connections to it.
    fn receive(&mut self) {
        for (address, socket) in &mut self.sockets {
            let Socket::Open(stream) = socket else { continue };
            let mut bytes = Vec::new();
            let read = stream.take(READ_BYTES_PER_ROUND_MAX).read_to_end(&mut bytes);
            if !bytes.is_empty() {
                self.watcher.received(address, &bytes);
            }
            match read {
                Ok(0) => self.watcher.lost(address, "the node closed the connection"),
                Err(error) if error.kind() != WouldBlock => {
                    self.watcher.lost(address, &error.to_string());
                }
                _ => {}
            }
        }
    }

    /// Sends the watcher's output without blocking. Opens the connections that it lists, closes all
    /// others, and reports failures to it.
    fn send(&mut self) {
        let (mut before, mut lost) = (std::mem::take(&mut self.sockets), Vec::new());
        for (address, output) in self.watcher.outputs() {
            let socket = before
                .remove(address)
                .map_or_else(|| Socket::connect(address, self.transport.clone()), Ok);
            match socket.and_then(|socket| socket.send(output)) {
                Ok(socket) => drop(self.sockets.insert(address.to_owned(), socket)),
                Err(error) => lost.push((address.to_owned(), error)),
            }
        }
        for (address, error) in lost {
            self.watcher.lost(&address, &error.to_string());
        }
    }
}

impl Socket {
    /// Starts connecting in a new thread, and returns at once.
    fn connect(address: &str, transport: Transport) -> io::Result<Self> {
        let address = address.to_owned();
        let connecting = thread::Builder::new().spawn(move || {
            let stream = transport.connect(&address, CONNECT_TIMEOUT)?;
            transport::socket(&stream).set_nonblocking(true).map(|()| stream)
        });
        connecting.map(Self::Connecting)
    }

    /// Sends as much of `output` as possible without blocking, and removes that part.
    fn send(self, output: &mut Vec<u8>) -> io::Result<Self> {
        let mut stream = match self {
            Self::Connecting(thread) if thread.is_finished() => {
                thread.join().map_err(|_| UnexpectedEof)??
            }
            Self::Open(stream) => stream,
            Self::Connecting(_) => return Ok(self),
        };
        let written = if output.is_empty() { Ok(0) } else { stream.write(output) };
        match written.map(|sent| drop(output.drain(..sent))).and_then(|()| stream.flush()) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => {}
            Err(error) => return Err(error),
        }
        Ok(Self::Open(stream))
    }
}
