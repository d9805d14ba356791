//! A blocking RESP client socket: sends commands, and receives whole replies.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::client::{Cause, Commands, Handshake, ServerError, Session};
use piccolo_resp::value;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_tls::blocking::Stream;
use piccolo_tls::rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};

use super::address::Address;
use crate::deadline::Deadline;
use crate::interrupt::{self, CLEAN_UP_TIMEOUT};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The socket's read and write timeout: twice the longest time that a command waits in a node for a
/// leader.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a server may be silent before it is probed, and how long the probe may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const IO_BUFFER_BYTES: usize = 64 << 10;
/// The longest reply that is accepted: room for the longest value, or for a page of the longest
/// keys.
const REPLY_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// A blocking connection that sends commands and returns whole replies. An error of the kind
/// `InvalidData` means that the other side does not speak RESP.
pub struct RespSocket {
    stream: Stream,
    session: Session,
    /// The server, if a read that has to wait probes it.
    probed: Option<Address>,
}

impl fmt::Debug for RespSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RespSocket").finish_non_exhaustive()
    }
}

impl RespSocket {
    /// Connects with the timeouts and the limit of an import.
    pub(crate) fn connect(
        Address { host_and_port, tls, connector, .. }: &Address,
    ) -> io::Result<Self> {
        if let Some(connect) = connector {
            // Reads and writes are the same system calls for every stream socket.
            let stream = Stream::Clear(OwnedFd::from(connect()?).into());
            return Ok(Self {
                stream,
                session: Session::with_limit(REPLY_BYTES_MAX),
                probed: None,
            });
        }
        let socket = Self::open(host_and_port, tls.clone(), CONNECT_TIMEOUT, REPLY_BYTES_MAX)?;
        let timeout = if interrupt::is_requested() { CLEAN_UP_TIMEOUT } else { IO_TIMEOUT };
        socket.set_timeout(timeout).map(|()| socket)
    }

    /// Makes reads fail within seconds if the server hangs or has lost power. A shorter timeout
    /// would also drop the replies of a healthy server that waits for a failover.
    pub(crate) fn probe_when_silent(&mut self, address: &Address) -> io::Result<()> {
        self.probed = Some(address.clone());
        self.stream.socket().set_read_timeout(Some(PROBE_TIMEOUT))
    }

    /// Makes the kernel drop the connection within seconds once the server's machine is gone, which
    /// also works behind a load balancer. A server that leaves large requests unread is dropped
    /// too.
    pub(crate) fn detect_power_loss(&self) -> io::Result<()> {
        let options = SockRef::from(self.stream.socket());
        let keepalive = TcpKeepalive::new().with_time(PROBE_TIMEOUT).with_interval(PROBE_TIMEOUT);
        options.set_tcp_keepalive(&keepalive)?;
        piccolo_os::set_user_timeout(self.stream.socket(), 3 * PROBE_TIMEOUT)
    }

    /// Connects to the first resolved address that accepts within `timeout`.
    ///
    /// # Errors
    ///
    /// If none does, or the TLS handshake fails.
    pub fn open(
        host_and_port: &str,
        tls: Option<Arc<ClientConfig>>,
        timeout: Duration,
        reply_bytes_max: usize,
    ) -> io::Result<Self> {
        let stream = Stream::open(host_and_port, tls, timeout)?;
        Ok(Self { stream, session: Session::with_limit(reply_bytes_max), probed: None })
    }

    /// Sets the timeout of each read and write.
    ///
    /// # Errors
    ///
    /// If it is zero.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.set_timeout(timeout)
    }

    /// Sends encoded commands.
    ///
    /// # Errors
    ///
    /// Those of the socket.
    pub fn send_bytes(&mut self, commands: &[u8]) -> io::Result<()> {
        self.stream.write_all(commands)?;
        self.stream.flush()
    }

    pub(crate) fn send<'a>(
        &mut self,
        requests: impl IntoIterator<Item = &'a Request>,
    ) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(IO_BUFFER_BYTES, &mut self.stream);
        requests.into_iter().try_for_each(|request| out.write_all(&request.bytes))?;
        out.flush()
    }

    /// Sends a handshake, and returns its first error reply.
    pub(crate) fn set_up(&mut self, handshake: &Handshake) -> io::Result<Option<Vec<u8>>> {
        self.send([handshake.commands()])?;
        for _ in 0..handshake.commands().count {
            if let Some(error) = Some(self.receive()?).filter(|it| is_error(it)) {
                return Ok(Some(error.into()));
            }
        }
        Ok(None)
    }

    /// Receives the reply to `request`. For a transaction: its first error, or else its results.
    pub(crate) fn receive_result(&mut self, request: &Request) -> io::Result<Cow<'_, [u8]>> {
        let mut refusal = None;
        for _ in 1..request.count {
            refusal = refusal.or(Some(self.receive()?).filter(|it| is_error(it)).map(Vec::from));
        }
        let last = self.receive()?;
        let results = value::array_items(last).filter(|_| request.count > 1);
        let failure = results.and_then(|mut results| results.find(|it| is_error(it)));
        Ok(refusal.map_or(failure.unwrap_or(last).into(), Cow::Owned))
    }

    /// Blocks until the next whole reply has arrived, and returns its raw bytes.
    ///
    /// # Errors
    ///
    /// Those of the socket, and `InvalidData` for a reply that is malformed or too long.
    pub fn receive(&mut self) -> io::Result<&[u8]> {
        self.session.receive(|buffer| read(&mut self.stream, self.probed.as_ref(), buffer))
    }

    /// Blocks until bytes have arrived, and returns at most `bytes_max` of them.
    pub(crate) fn receive_raw(&mut self, bytes_max: usize) -> io::Result<&[u8]> {
        self.session
            .receive_raw(bytes_max, |buffer| read(&mut self.stream, self.probed.as_ref(), buffer))
    }
}

/// Shortens the timeout once a signal has asked the command to end.
fn read(stream: &mut Stream, probed: Option<&Address>, buffer: &mut [u8]) -> io::Result<usize> {
    let deadline = Deadline::after(IO_TIMEOUT);
    let may_wait = || deadline.remaining().is_some() && !interrupt::is_requested();
    let mut is_alive = probed.is_some();
    loop {
        match stream.read(buffer) {
            Err(error)
                if error.kind() == io::ErrorKind::Interrupted && interrupt::is_requested() =>
            {
                return stream.set_timeout(CLEAN_UP_TIMEOUT).and(Err(error));
            }
            // One more read follows a failed probe, since the reply may have arrived meanwhile.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && is_alive && may_wait() => {
                is_alive = probed.is_some_and(|it| probe(it).is_ok());
            }
            outcome => return outcome,
        }
    }
}

/// Succeeds if a new connection gets any reply, even one that asks for a password.
fn probe(Address { host_and_port, tls, .. }: &Address) -> io::Result<()> {
    let mut socket = RespSocket::open(host_and_port, tls.clone(), PROBE_TIMEOUT, IO_BUFFER_BYTES)?;
    socket.set_timeout(PROBE_TIMEOUT)?;
    socket.send([&encode_command(&[b"PING"])])?;
    socket.receive().map(drop)
}

/// One command, or the commands of a transaction: the unit of retry.
pub(crate) type Request = Commands;

/// As [`Commands::of`], for words that are literals of different lengths.
pub(crate) fn encode_command(words: &[&[u8]]) -> Request {
    Commands::of(words)
}

pub(crate) fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
}

pub(crate) fn is_wrong_type(reply: &[u8]) -> bool {
    ServerError::of_reply(reply) == Some(ServerError::WrongType)
}

pub(crate) fn is_unknown_command(reply: &[u8]) -> bool {
    ServerError::of_reply(reply) == Some(ServerError::Generic(Cause::UnknownCommand))
}

/// Whether the reply to a valid command says that the server or the user cannot run it.
pub(crate) fn is_unavailable(reply: &[u8]) -> bool {
    use ServerError::{Generic, NoPermission};
    matches!(ServerError::of_reply(reply), Some(Generic(_) | NoPermission { .. }))
}

/// The text of a status or error reply, without control characters.
pub(crate) fn status_or_error_text(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply.get(1..).unwrap_or_default());
    text.trim_end().trim_end_matches('.').replace(char::is_control, " ")
}
