//! A socket that fails once it has been silent for too long: before its first byte, within a head,
//! and between requests. What hyper cannot read it answers without a word; here that is a problem
//! as all others are.
//!
//! Hyper limits how long a request's head may take, but its clock runs between two requests as
//! well, so that it closes connections that health checks keep.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use hyper::StatusCode;
use hyper::body::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use super::limits::Limits;
use super::reply::last_words;

/// What a socket and whoever answers on it know of each other.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// The last head that began to come is whole.
    is_asked: AtomicBool,
    /// Its answer is not all written yet.
    is_owing: AtomicBool,
}

impl Exchange {
    /// A whole head was taken off the socket.
    pub(super) fn begin(&self) {
        self.is_asked.store(true, Ordering::Relaxed);
        self.is_owing.store(true, Ordering::Relaxed);
    }
}

/// A connection with limits on how long it may be silent.
#[derive(Debug)]
pub(super) struct IdleStream {
    stream: TcpStream,
    limits: Limits,
    /// When something moved last.
    moved: Instant,
    /// When the last head began to come; none before the first.
    head: Option<Instant>,
    exchange: Arc<Exchange>,
    /// What is left to say in place of hyper's refusal.
    refusal: Bytes,
    deadline: Pin<Box<Sleep>>,
}

impl IdleStream {
    /// Watches `stream`, on which whoever answers begins each `exchange`.
    pub(super) fn new(stream: TcpStream, limits: Limits, exchange: Arc<Exchange>) -> Self {
        let (moved, deadline) = (Instant::now(), Box::pin(sleep(limits.first_byte)));
        Self { stream, limits, moved, head: None, exchange, refusal: Bytes::new(), deadline }
    }

    /// When silence has lasted too long.
    fn ends(&self) -> Instant {
        match self.head {
            None => self.moved + self.limits.first_byte,
            Some(_) if self.exchange.is_asked.load(Ordering::Relaxed) => {
                self.moved + self.limits.idle
            }
            Some(began) => began + self.limits.head,
        }
    }

    /// Notes that something moved; else fails if the time for that is over.
    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        moved: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if moved.is_ready() {
            self.moved = Instant::now();
            return moved;
        }
        let ends = self.ends();
        if self.deadline.deadline() != ends {
            self.deadline.as_mut().reset(ends);
        }
        self.deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Writes a problem in place of `said`, hyper's own bare answer to what it cannot read: nobody
    /// else speaks where nothing was asked.
    fn poll_refuse(&mut self, cx: &mut Context<'_>, said: &[u8]) -> Poll<io::Result<usize>> {
        if self.refusal.is_empty() {
            let status = said.get(9..12).and_then(|digits| StatusCode::from_bytes(digits).ok());
            let detail = "this cannot be read as HTTP/1.1, or its head is too long";
            self.refusal = last_words(status.unwrap_or(StatusCode::BAD_REQUEST), detail).into();
        }
        while self.refusal.has_remaining() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.refusal);
            match ready!(self.watch(cx, written))? {
                0 => return Poll::Ready(Ok(0)),
                count => self.refusal.advance(count),
            }
        }
        Poll::Ready(Ok(said.len()))
    }
}

impl AsyncRead for IdleStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let moved = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let is_asked = self.exchange.is_asked.load(Ordering::Relaxed);
        if moved.is_ready() && (self.head.is_none() || is_asked) {
            // What comes behind a whole head is the next one: no path takes a body.
            self.exchange.is_asked.store(false, Ordering::Relaxed);
            self.head = Some(Instant::now());
        }
        self.watch(cx, moved)
    }
}

impl AsyncWrite for IdleStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.exchange.is_owing.load(Ordering::Relaxed) {
            return self.poll_refuse(cx, bytes);
        }
        let moved = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.watch(cx, moved)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Hyper flushes once all is written. A socket has nothing to flush: always ready, so no
        // sign of life.
        self.exchange.is_owing.store(false, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
