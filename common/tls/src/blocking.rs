//! A client's blocking stream, in clear text or TLS.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::handshake::explain_connect;
use crate::{explain_io, host_of, server_name};

/// A connection to a server. Its errors are [explained](crate::explain).
///
/// A close without `close_notify` reads as the end of the stream, so the protocol must delimit its
/// own messages.
#[derive(Debug)]
pub enum Stream {
    /// Clear text.
    Clear(TcpStream),
    /// TLS, after the handshake.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Connects to the first resolved address that accepts within `timeout`, with `TCP_NODELAY`.
    ///
    /// # Errors
    ///
    /// If none does, or the TLS handshake fails.
    pub fn open(
        host_and_port: &str,
        tls: Option<Arc<ClientConfig>>,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut socket = Err(ErrorKind::AddrNotAvailable.into());
        for address in host_and_port.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        match tls {
            Some(tls) => Self::connect(socket, tls, host_of(host_and_port), timeout),
            None => Ok(Self::Clear(socket)),
        }
    }

    /// Makes `socket` a TLS stream to `host`.
    ///
    /// # Errors
    ///
    /// Those of [`handshake`].
    pub fn connect(
        socket: TcpStream,
        config: Arc<ClientConfig>,
        host: &str,
        timeout: Duration,
    ) -> io::Result<Self> {
        let connection = handshake(&socket, config, host, timeout)?;
        Ok(Self::Tls(Box::new(StreamOwned::new(connection, socket))))
    }

    /// Sets the timeout of each read and write.
    ///
    /// # Errors
    ///
    /// If it is zero.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket().set_read_timeout(Some(timeout))?;
        self.socket().set_write_timeout(Some(timeout))
    }

    /// The socket, for its addresses and options.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Clear(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Clear(socket) => socket.read(buffer),
            Self::Tls(stream) => match stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
                result => result.map_err(|error| cause(stream, error)),
            },
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Clear(socket) => socket.write(bytes),
            Self::Tls(stream) => stream.write(bytes).map_err(|error| cause(stream, error)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Clear(socket) => socket.flush(),
            Self::Tls(stream) => stream.flush().map_err(|error| cause(stream, error)),
        }
    }
}

/// Completes a client's handshake with `host` on a blocking socket, which keeps its own timeouts.
///
/// # Errors
///
/// If the handshake fails, or takes longer than `timeout` in all.
#[expect(clippy::disallowed_methods, reason = "a blocking handshake has no other source of time")]
pub fn handshake(
    socket: &TcpStream,
    config: Arc<ClientConfig>,
    host: &str,
    timeout: Duration,
) -> io::Result<ClientConnection> {
    let mut connection =
        ClientConnection::new(config, server_name(host)?).map_err(io::Error::other)?;
    let (read_timeout, write_timeout) = (socket.read_timeout()?, socket.write_timeout()?);
    let mut timed = TimedSocket { socket, started_at: Instant::now(), timeout };
    while connection.is_handshaking() || connection.wants_write() {
        if connection.complete_io(&mut timed).map_err(explain_connect)? == (0, 0) {
            return Err(explain_connect(ErrorKind::UnexpectedEof.into()));
        }
    }
    socket.set_read_timeout(read_timeout)?;
    socket.set_write_timeout(write_timeout)?;
    Ok(connection)
}

/// Explains `error`. A write to a closed connection fails before the server's alert has been read.
fn cause(stream: &mut StreamOwned<ClientConnection, TcpStream>, error: io::Error) -> io::Error {
    if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset)
        && stream.conn.read_tls(&mut stream.sock).is_ok()
        && let Err(alert) = stream.conn.process_new_packets()
    {
        return explain_io(io::Error::new(ErrorKind::InvalidData, alert));
    }
    explain_io(error)
}

/// A socket whose reads and writes share one timeout.
struct TimedSocket<'a> {
    socket: &'a TcpStream,
    started_at: Instant,
    timeout: Duration,
}

impl TimedSocket<'_> {
    fn time_left(&self) -> io::Result<Duration> {
        let left = self.timeout.saturating_sub(self.started_at.elapsed());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

impl Read for TimedSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(self.time_left()?))?;
        self.socket.read(buffer)
    }
}

impl Write for TimedSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[io::IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.socket.set_write_timeout(Some(self.time_left()?))?;
        self.socket.write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
