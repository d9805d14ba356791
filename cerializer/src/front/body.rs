//! Request bodies: their size classes, and reading them under a timeout.

use std::fmt::Display;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use super::activity::Activity;
use crate::http::problem::{Kind, Problem};

/// Maximum length of a body that may use a shared connection to a node, and needs no permit.
pub(super) const SMALL_BODY_BYTES_MAX: u64 = 64 << 10;

/// Maximum length of a body or value that is buffered completely in memory.
pub(super) const BUFFERED_BODY_BYTES_MAX: u64 = 1 << 20;

/// The body of a request. It records whether it was read to its end.
#[derive(Debug)]
pub(crate) struct Inbound {
    body: Incoming,
    activity: Rc<Activity>,
    is_http2: bool,
}

impl Inbound {
    /// Marks the body as unread in `activity` until it is read to its end.
    pub(super) fn new(body: Incoming, activity: Rc<Activity>) -> Self {
        activity.unread.set(!body.is_end_stream());
        Self { body, activity, is_http2: false }
    }

    pub(super) fn of_http2_stream(body: Incoming, activity: Rc<Activity>) -> Self {
        Self { body, activity, is_http2: true }
    }

    pub(super) fn client(&self) -> SocketAddr {
        self.activity.client
    }

    /// The state of the body's connection.
    pub(super) fn activity(&self) -> Rc<Activity> {
        Rc::clone(&self.activity)
    }
}

impl Body for Inbound {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        // Hyper reports a reset with `NO_ERROR` as the end of the body, which would store a partial
        // value. If the handler is pending instead, hyper sees the reset and drops the handler.
        if self.is_http2 && matches!(frame, Poll::Ready(None)) && !self.body.is_end_stream() {
            return Poll::Pending;
        }
        if matches!(frame, Poll::Ready(None)) || self.body.is_end_stream() {
            self.activity.unread.set(false);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The next chunk of `body`; `None` at its end. Fails if none arrives within `limit`. Trailers
/// yield an empty chunk.
pub(super) async fn next_chunk<B>(body: &mut B, limit: Duration) -> Result<Option<Bytes>, Problem>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx));
    match tokio::time::timeout(limit, frame).await {
        Err(_) => {
            let detail = format!("the request body stalled for {} s", limit.as_secs());
            Err(Problem::new(Kind::BodyTimeout, detail))
        }
        Ok(None) => Ok(None),
        Ok(Some(Err(error))) => {
            Err(Problem::new(Kind::BadRequest, format!("invalid body: {error}")))
        }
        // Trailers are ignored.
        Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
    }
}

/// Reads all of `body`; `None` if it is longer than `bytes_max`. A body that grows past
/// [`SMALL_BODY_BYTES_MAX`] first waits for `acquire_permit`, and is returned with the permit. That
/// bounds the number of large bodies in memory, whatever length they announced.
pub(super) async fn read_whole_body<B>(
    body: &mut B,
    bytes_max: u64,
    limit: Duration,
    acquire_permit: impl Future<Output = Result<OwnedSemaphorePermit, Problem>>,
) -> Result<Option<(Bytes, Option<OwnedSemaphorePermit>)>, Problem>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    let Some(first) = next_chunk(body, limit).await? else { return Ok(Some((Bytes::new(), None))) };
    if body.is_end_stream() && first.len() as u64 <= SMALL_BODY_BYTES_MAX.min(bytes_max) {
        return Ok(Some((first, None)));
    }
    let (mut permit, mut acquire_permit) = (None, pin!(acquire_permit));
    let mut all = BytesMut::new();
    let mut next = Some(first);
    while let Some(chunk) = next {
        if (all.len() + chunk.len()) as u64 > bytes_max {
            return Ok(None);
        }
        if permit.is_none() && (all.len() + chunk.len()) as u64 > SMALL_BODY_BYTES_MAX {
            permit = Some(acquire_permit.as_mut().await?);
        }
        all.extend_from_slice(&chunk);
        next = next_chunk(body, limit).await?;
    }
    Ok(Some((all.freeze(), permit)))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    /// A body of this many chunks of 10 KiB.
    struct ChunkedBody(usize);

    impl Body for ChunkedBody {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            let left = self.0.checked_sub(1);
            self.0 = left.unwrap_or(0);
            Poll::Ready(left.map(|_| Ok(Frame::data(Bytes::from(vec![b'x'; 10 << 10])))))
        }
    }

    fn run(test: impl Future<Output = ()>) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().build().unwrap().block_on(test);
    }

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_body_of_unknown_length_waits_for_a_permit_once_it_is_long() {
        run(async {
            let mut body = ChunkedBody(20);
            let collected =
                read_whole_body(&mut body, BUFFERED_BODY_BYTES_MAX, HOUR, std::future::pending());
            let mut collected = Box::pin(collected);
            let waits = poll_fn(|cx| Poll::Ready(collected.as_mut().poll(cx).is_pending())).await;
            drop(collected);
            // Six chunks are 60 KiB, and the seventh is already read.
            assert_eq!((waits, body.0), (true, 13));
        });
    }

    #[test]
    fn a_body_that_had_to_wait_comes_with_its_permit() {
        run(async {
            let semaphore = Arc::new(Semaphore::new(1));
            let permit = || async { Ok(Arc::clone(&semaphore).acquire_owned().await.unwrap()) };
            let short =
                read_whole_body(&mut ChunkedBody(6), BUFFERED_BODY_BYTES_MAX, HOUR, permit()).await;
            assert!(short.unwrap().unwrap().1.is_none());
            let long =
                read_whole_body(&mut ChunkedBody(7), BUFFERED_BODY_BYTES_MAX, HOUR, permit()).await;
            let (bytes, permit) = long.unwrap().unwrap();
            assert_eq!((bytes.len(), semaphore.available_permits()), (70 << 10, 0));
            drop(permit);
            assert_eq!(semaphore.available_permits(), 1);
        });
    }
}
