//! A native-protocol connection: the socket, its protocol state, and the handshake.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use piccolo_client::{Broken, Conversation, Event, Unasked};
use piccolo_schema::kv::Op;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::answer::Failure;
use crate::key::Key;

/// Bytes per read: the answers to many small requests, or one chunk of a large value.
pub(crate) const READ_BYTES: usize = 64 << 10;

/// Timeout for connecting plus the handshake. It is below the request timeout, which leaves time to
/// try another node.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection whose handshake is complete.
#[derive(Debug)]
pub(crate) struct Socket<S = TcpStream> {
    /// The byte stream to the node.
    pub(crate) stream: S,
    /// The sans-IO protocol state.
    pub(crate) conversation: Conversation,
    /// The read buffer; empty between reads.
    pub(crate) buffer: BytesMut,
}

/// The error text when the handshake does not complete within [`CONNECT_TIMEOUT`].
pub(super) const HANDSHAKE_TIMEOUT_MESSAGE: &str = "handshake timed out";

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Awaits `connecting` and completes the handshake, within [`CONNECT_TIMEOUT`].
    pub(super) async fn open(
        connecting: impl Future<Output = io::Result<S>>,
        conversation: Conversation,
    ) -> Result<Self, Failure> {
        let handshake = async {
            let stream = connecting.await.map_err(|error| connect_failure(&error))?;
            let mut socket = Self { stream, conversation, buffer: BytesMut::new() };
            socket.flush().await.map_err(|error| connect_failure(&error))?;
            while socket.conversation.host().is_none() {
                if socket.read().await.map_err(|error| connect_failure(&error))? == 0 {
                    return Err(Failure::Connect(
                        "connection closed during the handshake".to_owned(),
                    ));
                }
                socket.take(|_| ()).map_err(handshake_failure)?;
            }
            Ok(socket)
        };
        let greeted = tokio::time::timeout(CONNECT_TIMEOUT, handshake).await;
        greeted.unwrap_or_else(|_| Err(Failure::Connect(HANDSHAKE_TIMEOUT_MESSAGE.to_owned())))
    }

    /// Sends all queued requests.
    ///
    /// # Errors
    ///
    /// The socket's I/O error.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        let output = self.conversation.output();
        let bytes = output.len();
        self.stream.write_all(output).await?;
        self.conversation.sent(bytes);
        self.stream.flush().await
    }

    /// Reads into the buffer. Returns the number of bytes, or 0 at EOF.
    ///
    /// # Errors
    ///
    /// The socket's I/O error.
    pub(crate) async fn read(&mut self) -> io::Result<usize> {
        self.buffer.reserve(READ_BYTES);
        self.stream.read_buf(&mut self.buffer).await
    }

    /// Parses the buffered bytes, passes each event to `on_event`, and clears the buffer.
    ///
    /// # Errors
    ///
    /// The node refused the connection or broke the protocol.
    pub(crate) fn take(&mut self, on_event: impl FnMut(Event<'_>)) -> Result<(), Broken> {
        let parsed = self.conversation.received(&self.buffer, on_event);
        self.buffer.clear();
        parsed
    }
}

/// Whether `stream` is still open and has no unread bytes. If it has some, one byte is consumed.
pub(crate) fn is_silent(stream: &TcpStream) -> bool {
    stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Selects the key's database and adds the request to the next frame.
#[expect(clippy::inline_always, reason = "moving the request costs more than encoding it")]
#[inline(always)]
pub(super) fn queue_request(
    conversation: &mut Conversation,
    key: Key<'_>,
    op: Op<'_>,
) -> Result<(), Failure> {
    conversation.select(key.database);
    match conversation.ask(key.name, op) {
        Ok(_) => Ok(()),
        Err(Unasked::Full { requests, .. }) => Err(Failure::Full { waiting: requests }),
        Err(Unasked::TooLong { what, bytes, max }) => Err(Failure::TooLong { what, bytes, max }),
        Err(owing @ Unasked::Owing { .. }) => unreachable!("one body at a time: {owing}"),
    }
}

fn connect_failure(error: &io::Error) -> Failure {
    Failure::Connect(error.to_string())
}

fn handshake_failure(broken: Broken) -> Failure {
    match broken {
        Broken::Refused { reason, detail } => Failure::Refused { reason, detail },
        other => {
            Failure::Connect(format!("this is not the client port of a node (--client): {other}"))
        }
    }
}
