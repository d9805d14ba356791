//! Tokio streams to nodes, in clear text or over TLS.

use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;

use crate::settings::Settings;
use crate::transport::Transport;

/// TLS buffers what it cannot send at once, so every writer must also flush.
#[cfg(feature = "tls")]
pub(super) type Stream = piccolo_tls::asynchronous::Stream;
#[cfg(not(feature = "tls"))]
pub(super) type Stream = TcpStream;

pub(super) async fn connect(address: &str, settings: &Settings) -> io::Result<Stream> {
    let timeout = settings.options.timeout;
    let socket = within(timeout, TcpStream::connect(address)).await?;
    socket.set_nodelay(true)?;
    match &settings.transport {
        #[cfg(not(feature = "tls"))]
        Transport::Clear => Ok(socket),
        #[cfg(feature = "tls")]
        Transport::Clear => Ok(Stream::Clear(socket)),
        #[cfg(feature = "tls")]
        Transport::Tls(tls) => {
            let files = tls.clone();
            tokio::task::spawn_blocking(move || crate::tls::reload(&files)).await?;
            Stream::connect(socket, tls.current(), piccolo_tls::host_of(address), timeout).await
        }
    }
}

pub(super) async fn within<T>(
    timeout: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(timeout, step).await?
}

pub(super) fn socket(stream: &Stream) -> SockRef<'_> {
    #[cfg(feature = "tls")]
    let stream = stream.socket();
    SockRef::from(stream)
}

/// Whether the peer has neither closed `stream` nor sent unread bytes. It asks the kernel, since
/// tokio's readiness is only as recent as the runtime's last poll.
pub(super) fn is_idle_and_open(stream: &Stream) -> bool {
    socket(stream)
        .peek(&mut [MaybeUninit::uninit()])
        .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}
