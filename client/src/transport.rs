//! Blocking streams to nodes, in clear text or over TLS.

use std::io::{self, Read};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// TLS buffers what it cannot send at once, so every writer must also flush.
#[cfg(feature = "tls")]
pub(crate) type Stream = piccolo_tls::blocking::Stream;
#[cfg(not(feature = "tls"))]
pub(crate) type Stream = TcpStream;

/// How streams are opened.
#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Clear,
    #[cfg(feature = "tls")]
    Tls(piccolo_tls::ClientTls),
}

impl Transport {
    /// `timeout` applies to connecting, to the TLS handshake, and to later reads and writes.
    pub(crate) fn connect(&self, address: &str, timeout: Duration) -> io::Result<Stream> {
        let socket = connect(address, timeout)?;
        match self {
            #[cfg(not(feature = "tls"))]
            Self::Clear => Ok(socket),
            #[cfg(feature = "tls")]
            Self::Clear => Ok(Stream::Clear(socket)),
            #[cfg(feature = "tls")]
            Self::Tls(tls) => {
                crate::tls::reload(tls);
                Stream::connect(socket, tls.current(), piccolo_tls::host_of(address), timeout)
            }
        }
    }
}

/// The socket of `stream`, for its options.
pub(crate) fn socket(stream: &Stream) -> &TcpStream {
    #[cfg(feature = "tls")]
    let stream = stream.socket();
    stream
}

/// Reads what a blocking `stream` has received already, or fails with `WouldBlock`.
pub(crate) fn read_without_waiting(stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
    socket(stream).set_nonblocking(true)?;
    let read = stream.read(buffer);
    socket(stream).set_nonblocking(false).and(read)
}

/// Fails with `WouldBlock` or `TimedOut` if nothing arrives within `limit`.
pub(crate) fn read_with_timeout(
    stream: &mut Stream,
    buffer: &mut [u8],
    limit: Duration,
) -> io::Result<usize> {
    // A socket does not accept a timeout of zero.
    if limit.is_zero() {
        return read_without_waiting(stream, buffer);
    }
    socket(stream).set_read_timeout(Some(limit))?;
    loop {
        match stream.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

/// Whether the peer has neither closed `stream` nor sent unread bytes. Otherwise, drop it.
pub(crate) fn is_idle_and_open(stream: &mut Stream) -> bool {
    read_without_waiting(stream, &mut [0])
        .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Connects to the first resolved address that accepts, and sets `TCP_NODELAY`. `timeout` applies
/// to each attempt, and to later reads and writes.
fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for socket in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
