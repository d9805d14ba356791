//! Reads and writes that proceed together on one connection to a node.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BufMut;
use piccolo_tls::asynchronous::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

/// Writes and flushes as much of `unsent` as possible, and removes that part.
pub(crate) fn send_available(
    stream: &mut Stream,
    cx: &mut Context<'_>,
    unsent: &mut &[u8],
) -> io::Result<()> {
    while !unsent.is_empty() {
        match Pin::new(&mut *stream).poll_write(cx, unsent)? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(count) => *unsent = &unsent[count..],
            Poll::Pending => break,
        }
    }
    let _flushed_or_pending = Pin::new(stream).poll_flush(cx)?;
    Ok(())
}

/// Appends at least one byte to `buffer`, which must have room. End of file is an error.
pub(crate) fn poll_receive(
    stream: &mut Stream,
    cx: &mut Context<'_>,
    buffer: &mut impl BufMut,
) -> Poll<io::Result<()>> {
    Poll::Ready(match ready!(pin!(stream.read_buf(buffer)).poll(cx))? {
        0 => Err(io::Error::other("the node closed the connection")),
        _ => Ok(()),
    })
}
