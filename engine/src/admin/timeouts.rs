//! The limits of the admin port, and the socket wrapper that enforces its timeouts: before the
//! first byte, within a request head, and between requests. The wrapper also replaces hyper's empty
//! reply to a malformed request with a problem+json reply.
//!
//! Hyper has its own timeout for a request head, but it also runs between requests, so it would
//! close the keep-alive connections of health checks.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Buf, Bytes};
use piccolo_http::problem;
use piccolo_tls::asynchronous::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::reply::encode_problem;

/// The connection limit and the timeouts of the admin port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum connections; further ones get a 503 and are closed. Default 256: enough for health
    /// checks and a few people, and far below any limit on open files.
    pub(crate) connections_max: usize,
    /// How long a connection may send nothing at first, or take for its handshake. Default 10 s.
    pub(crate) first_byte: Duration,
    /// How long a request's head may take from its first byte. Default 10 s.
    pub(crate) head: Duration,
    /// How long a connection may be idle between requests. Default 60 s: longer than the interval
    /// of typical health checks, which then keep their connection.
    pub(crate) idle: Duration,
    /// How long shutdown waits for replies in progress. Default 1 s: replies are ready at once.
    pub(crate) stop: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 256,
            first_byte: Duration::from_secs(10),
            head: Duration::from_secs(10),
            idle: Duration::from_mins(1),
            stop: Duration::from_secs(1),
        }
    }
}

/// The state of the current request, shared between the socket and the request handler.
#[derive(Debug, Default)]
pub(super) struct RequestState {
    /// The head of the latest request is complete.
    is_head_complete: AtomicBool,
    /// The reply is not completely written yet.
    is_reply_pending: AtomicBool,
}

impl RequestState {
    /// Records that a complete request head was read, and that its reply is now pending.
    pub(super) fn on_head_complete(&self) {
        self.is_head_complete.store(true, Ordering::Relaxed);
        self.is_reply_pending.store(true, Ordering::Relaxed);
    }
}

/// A connection with idle timeouts.
#[derive(Debug)]
pub(super) struct IdleTimeoutStream {
    stream: Stream,
    limits: Limits,
    /// When a read or write last made progress.
    activity: Instant,
    /// When the first byte of the latest request head arrived; `None` before the first request.
    request_head_started_at: Option<Instant>,
    request_state: Arc<RequestState>,
    /// The unwritten rest of the reply that replaces hyper's own error reply.
    unwritten_error_reply: Bytes,
    /// The timer that wakes the task when the connection times out.
    deadline: Pin<Box<Sleep>>,
}

impl IdleTimeoutStream {
    /// Wraps `stream`. The handler must call [`RequestState::on_head_complete`] for each request.
    pub(super) fn new(stream: Stream, limits: Limits, request_state: Arc<RequestState>) -> Self {
        let (activity, deadline) = (Instant::now(), Box::pin(sleep(limits.first_byte)));
        Self {
            stream,
            limits,
            activity,
            request_head_started_at: None,
            request_state,
            unwritten_error_reply: Bytes::new(),
            deadline,
        }
    }

    /// When the connection times out.
    fn expires_at(&self) -> Instant {
        match self.request_head_started_at {
            None => self.activity + self.limits.first_byte,
            Some(_) if self.request_state.is_head_complete.load(Ordering::Relaxed) => {
                self.activity + self.limits.idle
            }
            Some(began) => began + self.limits.head,
        }
    }

    /// Records progress if the I/O was ready; otherwise fails once the timeout has passed.
    fn check_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        activity: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if activity.is_ready() {
            self.activity = Instant::now();
            return activity;
        }
        let expires_at = self.expires_at();
        if self.deadline.deadline() != expires_at {
            self.deadline.as_mut().reset(expires_at);
        }
        self.deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Writes a problem+json reply instead of `hyper_reply`. Any write without a pending request is
    /// hyper's own empty reply to a malformed request.
    fn poll_write_bad_request_reply(
        &mut self,
        cx: &mut Context<'_>,
        hyper_reply: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.unwritten_error_reply.is_empty() {
            let detail = "the request is not valid HTTP/1.1, or its headers are too long";
            self.unwritten_error_reply =
                encode_problem(problem::status_of(hyper_reply), detail).into();
        }
        while self.unwritten_error_reply.has_remaining() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.unwritten_error_reply);
            match ready!(self.check_timeout(cx, written))? {
                0 => return Poll::Ready(Ok(0)),
                count => self.unwritten_error_reply.advance(count),
            }
        }
        Poll::Ready(Ok(hyper_reply.len()))
    }
}

impl AsyncRead for IdleTimeoutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let activity = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let is_head_complete = self.request_state.is_head_complete.load(Ordering::Relaxed);
        if activity.is_ready() && (self.request_head_started_at.is_none() || is_head_complete) {
            // Bytes after a complete head start the next request: no route accepts a body.
            self.request_state.is_head_complete.store(false, Ordering::Relaxed);
            self.request_head_started_at = Some(Instant::now());
        }
        self.check_timeout(cx, activity)
    }
}

impl AsyncWrite for IdleTimeoutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.request_state.is_reply_pending.load(Ordering::Relaxed) {
            return self.poll_write_bad_request_reply(cx, bytes);
        }
        let activity = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.check_timeout(cx, activity)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Hyper flushes once the whole reply is written. A flush with nothing to send is always
        // ready, so this does not count as activity.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_pending() {
            return self.check_timeout(cx, flushed);
        }
        self.request_state.is_reply_pending.store(false, Ordering::Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let activity = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.check_timeout(cx, activity)
    }
}
