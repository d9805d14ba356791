//! HTTP responses, with buffered or streamed bodies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};

/// An HTTP response.
pub(crate) type Reply = Response<Body>;

/// A response body: in memory, or streamed in chunks.
#[derive(Debug)]
pub(crate) struct Body {
    inner: BodyContent,
    /// A guard that is dropped with the body.
    _guard: Option<Box<dyn std::fmt::Debug>>,
}

/// The bytes of a response: all in memory, or produced chunk by chunk.
#[derive(Debug)]
enum BodyContent {
    Whole(Bytes),
    Streamed(Pin<Box<dyn ChunkSource>>),
}

/// The source of a streamed body.
pub(crate) trait ChunkSource: std::fmt::Debug {
    /// The next chunk, which is never empty; `None` at the end.
    ///
    /// # Errors
    ///
    /// The body cannot be completed. The connection is then closed, so that the client notices.
    fn poll_piece(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<std::io::Result<Bytes>>>;

    /// Bytes still to come, if that is known.
    fn bytes_left(&self) -> Option<u64>;
}

/// Chunks produced by a task.
impl ChunkSource for tokio::sync::mpsc::Receiver<std::io::Result<Bytes>> {
    fn poll_piece(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<std::io::Result<Bytes>>> {
        self.poll_recv(cx)
    }

    fn bytes_left(&self) -> Option<u64> {
        None
    }
}

impl Body {
    /// A body of these bytes.
    pub(crate) fn whole(bytes: impl Into<Bytes>) -> Self {
        Self { inner: BodyContent::Whole(bytes.into()), _guard: None }
    }

    /// A streamed body.
    pub(crate) fn streamed(source: impl ChunkSource + 'static) -> Self {
        Self { inner: BodyContent::Streamed(Box::pin(source)), _guard: None }
    }

    /// Whether the body is streamed.
    pub(crate) fn is_streamed(&self) -> bool {
        matches!(self.inner, BodyContent::Streamed(_))
    }

    /// Attaches a guard that lives as long as the body.
    #[must_use]
    pub(crate) fn holding(self, guard: impl std::fmt::Debug + 'static) -> Self {
        Self { _guard: Some(Box::new(guard)), ..self }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut self.inner {
            BodyContent::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            BodyContent::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            BodyContent::Streamed(source) => source.as_mut().poll_piece(cx).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            BodyContent::Whole(bytes) => bytes.is_empty(),
            BodyContent::Streamed(source) => source.bytes_left() == Some(0),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let left = match &self.inner {
            BodyContent::Whole(bytes) => Some(bytes.len() as u64),
            BodyContent::Streamed(source) => source.bytes_left(),
        };
        left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

/// A response without a body.
pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Response::new(Body::whole(Bytes::new()));
    *reply.status_mut() = status;
    reply
}

/// An uncacheable response with `body` and its `content_type`.
pub(crate) fn whole(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Reply {
    let mut reply = Response::new(Body::whole(body));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}
