//! A socket wrapper that records I/O activity for the timeouts, and replaces hyper's empty response
//! to an unparsable request with a problem.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use piccolo_http::problem::status_of;
use piccolo_tls::asynchronous::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::activity::Activity;
use crate::http::head::{HEAD_BYTES_MAX, HEADERS_MAX, PATH_BYTES_MAX};
use crate::http::problem::{Kind, Problem};

/// Bytes discarded per read during a lingering close.
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// A client socket and its activity state.
#[derive(Debug)]
pub(super) struct ActivityTrackingSocket {
    stream: Stream,
    activity: Rc<Activity>,
    /// The unwritten rest of the problem that replaces hyper's response.
    unsent_error_response: Bytes,
    is_flush_blocked: bool,
}

impl ActivityTrackingSocket {
    /// Records the I/O of `stream` in `activity`.
    pub(super) fn new(stream: Stream, activity: Rc<Activity>) -> Self {
        Self { stream, activity, unsent_error_response: Bytes::new(), is_flush_blocked: false }
    }

    /// Records in the activity whether a write finished or would block, and returns it unchanged.
    fn record_write<T>(&self, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match written {
            Poll::Ready(_) => self.activity.on_write(),
            Poll::Pending => self.activity.on_write_blocked(),
        }
        written
    }

    /// Writes a problem instead of `hyper_response`. Any write while no response is pending must be
    /// hyper's own empty response to an unparsable request.
    fn poll_write_problem(
        &mut self,
        cx: &mut Context<'_>,
        hyper_response: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.unsent_error_response.is_empty() {
            self.unsent_error_response =
                problem_for_unparsable_request(hyper_response).to_closing_response().into();
            self.activity.unread.set(true);
        }
        while self.unsent_error_response.has_remaining() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.unsent_error_response);
            let count = ready!(self.record_write(written))?;
            if count == 0 {
                return Poll::Ready(Ok(0));
            }
            self.unsent_error_response.advance(count);
        }
        Poll::Ready(Ok(hyper_response.len()))
    }

    /// Reads and discards input until EOF or an error.
    fn poll_discard_input(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut discarded = [MaybeUninit::uninit(); DISCARD_BUFFER_BYTES];
        loop {
            let mut buffer = ReadBuf::uninit(&mut discarded);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

/// The problem for the status line of `hyper_response`.
fn problem_for_unparsable_request(hyper_response: &[u8]) -> Problem {
    match status_of(hyper_response).as_u16() {
        414 => {
            let detail = format!("the path and query exceed {PATH_BYTES_MAX} bytes");
            Problem::new(Kind::PathTooLong, detail)
        }
        431 => {
            let detail = format!(
                "the request headers exceed {HEAD_BYTES_MAX} bytes or {HEADERS_MAX} fields"
            );
            Problem::new(Kind::HeadTooLarge, detail)
        }
        _ => {
            let detail = "invalid HTTP/1.1: check the request line, header names and lengths";
            Problem::new(Kind::BadRequest, detail)
        }
    }
}

impl AsyncRead for ActivityTrackingSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() && buffer.filled().len() > before {
            self.activity.on_read();
        }
        read
    }
}

impl AsyncWrite for ActivityTrackingSocket {
    /// Writes `bytes`, or a problem in their place if no response is pending.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.activity.is_response_pending() {
            return self.poll_write_problem(cx, bytes);
        }
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.activity.is_response_pending() {
            return self.poll_write_problem(cx, slices.first().map_or(&[][..], |slice| slice));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        // Only TLS has a buffer whose flush can block.
        let was_blocked = std::mem::replace(&mut self.is_flush_blocked, flushed.is_pending());
        if flushed.is_ready() {
            self.activity.on_flush();
        }
        if was_blocked || flushed.is_pending() { self.record_write(flushed) } else { flushed }
    }

    /// Closes the write side. If request input may be unread, then discards input until EOF (a
    /// lingering close).
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.activity.unread.get() {
            return Pin::new(&mut self.stream).poll_shutdown(cx);
        }
        if self.activity.linger() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        }
        self.poll_discard_input(cx).map(Ok)
    }
}
