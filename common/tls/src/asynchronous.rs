//! A tokio stream in clear text or TLS, for servers and clients.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::{ClientConfig, CommonState, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::handshake::explain_connect;
use crate::{Mode, explain_io, server_name, starts_tls};

/// How long a refused connection stays open for the client to read the refusal.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// How many reads a refused connection gets meanwhile.
const LINGER_READS_MAX: usize = 64;

/// A connection. Its errors are [explained](crate::explain). TLS buffers writes until a flush.
///
/// A close without `close_notify` reads as the end of the stream, so the protocol must delimit its
/// own messages.
#[derive(Debug)]
pub enum Stream {
    /// Clear text.
    Clear(TcpStream),
    /// TLS, after the handshake.
    Tls(Box<TlsStream<TcpStream>>),
}

/// Why a server cannot serve a connection.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The client closed or timed out before its first byte, as a TCP health check does.
    #[error("the client sent nothing")]
    Silent,
    /// Clear text in [`Mode::Require`]. Nothing has been read; answer with [`refuse`].
    #[error("the client sent clear text, but the port requires TLS")]
    ClearText(TcpStream),
    /// The handshake did not finish in time.
    #[error("TLS: the handshake timed out")]
    TimedOut,
    /// The handshake failed.
    #[error("{0}")]
    Failed(io::Error),
}

impl Stream {
    /// Tells TLS from clear text by the first byte, and completes the server's handshake. If
    /// `mode` accepts clear text, a client that is silent for `timeout` counts as clear text.
    ///
    /// # Errors
    ///
    /// See [`AcceptError`].
    pub async fn accept(
        socket: TcpStream,
        config: Arc<ServerConfig>,
        mode: Mode,
        timeout: Duration,
    ) -> Result<Self, AcceptError> {
        let deadline = Instant::now() + timeout;
        let mut first = [0];
        match timeout_at(deadline, socket.peek(&mut first)).await {
            Ok(Ok(1)) if starts_tls(first[0]) => {}
            Ok(Ok(1)) | Err(_) if mode.accepts_clear_text() => return Ok(Self::Clear(socket)),
            Ok(Ok(1)) => return Err(AcceptError::ClearText(socket)),
            _ => return Err(AcceptError::Silent),
        }
        // Boxed, so that the caller's task does not keep the space after the handshake.
        let handshake = Box::pin(TlsAcceptor::from(config).accept(socket).into_fallible());
        let (error, socket) = match timeout_at(deadline, handshake).await {
            Ok(Ok(stream)) => return Ok(Self::Tls(Box::new(stream.into()))),
            Ok(Err(failed)) => failed,
            Err(_) => return Err(AcceptError::TimedOut),
        };
        refuse(socket, &[]).await;
        Err(AcceptError::Failed(explain_io(error)))
    }

    /// Completes a client's handshake with `host`.
    ///
    /// # Errors
    ///
    /// If the handshake fails, or takes longer than `timeout`.
    pub async fn connect(
        socket: TcpStream,
        config: Arc<ClientConfig>,
        host: &str,
        timeout: Duration,
    ) -> io::Result<Self> {
        let handshake = Box::pin(TlsConnector::from(config).connect(server_name(host)?, socket));
        let result = tokio::time::timeout(timeout, handshake).await;
        let stream = result.map_err(io::Error::from).flatten().map_err(explain_connect)?;
        Ok(Self::Tls(Box::new(stream.into())))
    }

    /// The socket, for its addresses and options.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Clear(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// The TLS session, for its ALPN protocol and [`peer_common_name`](crate::peer_common_name).
    pub fn session(&self) -> Option<&CommonState> {
        match self {
            Self::Clear(_) => None,
            Self::Tls(stream) => Some(stream.get_ref().1),
        }
    }
}

/// Sends a short `reply` and closes. Input is discarded meanwhile, because closing with unread
/// input resets the connection, and the client may then never see the reply.
pub async fn refuse(mut socket: TcpStream, reply: &[u8]) {
    let linger = async {
        socket.writable().await?;
        socket.try_write(reply)?;
        std::future::poll_fn(|cx| Pin::new(&mut socket).poll_shutdown(cx)).await?;
        for _ in 0..LINGER_READS_MAX {
            socket.readable().await?;
            if matches!(socket.try_read(&mut [0; 4096]), Ok(0)) {
                break;
            }
        }
        io::Result::Ok(())
    };
    let result = tokio::time::timeout(LINGER_TIMEOUT, linger).await;
    tracing::trace!("closed a refused connection ({result:?})");
}

/// Calls a method of `AsyncWrite` on either variant.
macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:ident),+)) => {
        match $stream.get_mut() {
            Stream::Clear(socket) => Pin::new(socket).$method($($argument),+),
            Stream::Tls(stream) => Pin::new(stream).$method($($argument),+).map_err(explain_io),
        }
    };
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Clear(socket) => Pin::new(socket).poll_read(cx, buffer),
            Self::Tls(stream) => {
                Pin::new(stream).poll_read(cx, buffer).map(|result| match result {
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
                    result => result.map_err(explain_io),
                })
            }
        }
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(cx, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(cx))
    }
}
