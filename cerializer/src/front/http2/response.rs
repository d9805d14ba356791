//! The body of an HTTP/2 response, which reports the client's progress to its stream's timeout.
//!
//! Hyper queues a whole chunk as soon as the client's window has room for one byte, and cannot
//! reset a stream after its last chunk. So the body yields one chunk at a time, and ends only when
//! the last one is written. Otherwise a stalled stream would hold its memory and permits forever.

use std::io;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use hyper::body::{Body as _, Frame};
use hyper::header::CONTENT_LENGTH;
use hyper::{Response, StatusCode};

use crate::front::activity::{Activity, Streaming};
use crate::http::reply::{Body, Reply};

/// Also sets `Content-Length` and omits the body for HEAD, as hyper does only in HTTP/1.1.
pub(super) fn tracked(
    mut reply: Reply,
    is_head: bool,
    activity: Rc<Activity>,
) -> Response<TrackedBody> {
    let has_length = !matches!(reply.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if let Some(bytes) = reply.body().size_hint().exact().filter(|_| has_length) {
        reply.headers_mut().entry(CONTENT_LENGTH).or_insert(bytes.into());
    }
    activity.answered();
    reply.map(|body| TrackedBody {
        body: if is_head { Body::whole("") } else { body },
        queued_chunk: Weak::new(),
        _streaming: activity.streaming(),
        activity,
    })
}

pub(super) struct TrackedBody {
    body: Body,
    /// Alive while hyper holds a chunk.
    queued_chunk: Weak<()>,
    activity: Rc<Activity>,
    _streaming: Streaming,
}

impl hyper::body::Body for TrackedBody {
    type Data = TrackedChunk;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<TrackedChunk>>>> {
        if self.activity.killed.get() {
            return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())));
        }
        if self.queued_chunk.strong_count() > 0 {
            self.activity.register_waker(cx.waker());
            return Poll::Pending;
        }
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| {
            let queued = Rc::new(());
            self.queued_chunk = Rc::downgrade(&queued);
            self.activity.on_progress();
            self.activity.on_write_blocked();
            let activity = Rc::clone(&self.activity);
            frame.map_data(|bytes| TrackedChunk { bytes, activity, _queued: queued })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.queued_chunk.strong_count() == 0 && self.body.is_end_stream()
    }
}

/// Bytes that hyper consumes as flow control and the socket allow.
pub(super) struct TrackedChunk {
    bytes: Bytes,
    activity: Rc<Activity>,
    _queued: Rc<()>,
}

impl Buf for TrackedChunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.activity.on_write();
        if !self.bytes.is_empty() {
            self.activity.on_write_blocked();
        }
    }
}

impl Drop for TrackedChunk {
    fn drop(&mut self) {
        self.activity.wake();
    }
}
