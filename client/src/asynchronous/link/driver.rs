//! The task that moves the bytes of a link.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use piccolo_schema::identity::Identity;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Queue, Shared};
use crate::asynchronous::lock;
use crate::asynchronous::transport::{Stream, connect, is_idle_and_open};
use crate::call::Outcome;
use crate::conversation::Event;
use crate::error::Error;
use crate::link::{LinkError, READ_BUFFER_BYTES};
use crate::settings::Settings;

pub(super) fn spawn(shared: Arc<Shared>, settings: Settings) -> JoinHandle<()> {
    let guard = FailOnDrop(shared);
    tokio::spawn(async move {
        let Err(error) = run(&guard.0, &settings).await;
        guard.0.fail(error);
        drop(guard);
    })
}

/// A client may outlive the runtime that started one of its links.
struct FailOnDrop(Arc<Shared>);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        let error = io::Error::other("the task of the connection has stopped");
        self.0.fail(Error::unreachable(&self.0.address, &error));
    }
}

async fn run(shared: &Shared, settings: &Settings) -> Result<Infallible, Error> {
    let into_error = |error: LinkError| error.into_error(&shared.address);
    let handshake = handshake(shared, settings).await.map_err(into_error);
    let (mut driver, cluster) = settings.admit(&shared.address, handshake)?;
    drop(shared.handshake.set(Ok(cluster)));
    drive(&mut driver, settings, || None).await.map_err(into_error)
}

async fn handshake<'a>(
    shared: &'a Shared,
    settings: &Settings,
) -> Result<(Driver<'a>, Identity), LinkError> {
    let stream = connect(&shared.address, settings).await?;
    let mut driver = Driver { shared, stream, buffer: vec![0; READ_BUFFER_BYTES], is_idle: false };
    let identity =
        drive(&mut driver, settings, || lock(&shared.queue).conversation.identity()).await?;
    Ok((driver, identity))
}

/// Moves bytes until there is a `result`, which is looked for whenever all is answered.
async fn drive<T>(
    driver: &mut Driver<'_>,
    settings: &Settings,
    result: impl Fn() -> Option<T>,
) -> Result<T, LinkError> {
    let mut timer = pin!(sleep(settings.options.timeout));
    poll_fn(|cx| {
        let (has_received, has_sent) = (driver.receive(cx)?, driver.send(cx)?);
        if has_received || has_sent {
            timer.set(sleep(settings.options.timeout));
            driver.shared.room.notify_one();
        }
        if driver.is_idle {
            return result().map_or(Poll::Pending, |result| Poll::Ready(Ok(result)));
        }
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::from(ErrorKind::TimedOut).into()))
    })
    .await
}

struct Driver<'a> {
    shared: &'a Shared,
    stream: Stream,
    buffer: Vec<u8>,
    /// The node has answered everything that was sent.
    is_idle: bool,
}

impl Driver<'_> {
    /// Delivers the replies that have arrived. Returns whether there was any input.
    fn receive(&mut self, cx: &mut Context<'_>) -> Result<bool, LinkError> {
        let mut has_received = false;
        loop {
            let mut input = ReadBuf::new(&mut self.buffer);
            if Pin::new(&mut self.stream).poll_read(cx, &mut input)?.is_pending() {
                return Ok(has_received);
            }
            if input.filled().is_empty() {
                return Err(io::Error::other("the node closed the connection").into());
            }
            has_received = true;
            let Queue { conversation, callers, .. } = &mut *lock(&self.shared.queue);
            conversation.received(input.filled(), |event| {
                if let Event::Answer { answer, .. } = event
                    && let Some(caller) = callers.pop_front()
                {
                    drop(caller.result.send(Outcome::from_answer(answer)));
                }
            })?;
            self.is_idle = callers.is_empty() && conversation.host().is_some();
        }
    }

    /// Writes what the socket takes. Returns whether the timeout starts again: at the first request
    /// after a pause, or if a full socket has drained. Other writes succeed even if the node hangs.
    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut queue = lock(&self.shared.queue);
        queue.driver = Some(cx.waker().clone());
        // A write on a connection that the node has closed would have an unknown outcome.
        if self.is_idle && (queue.callers.is_empty() || !is_idle_and_open(&self.stream)) {
            return Ok(false);
        }
        let mut restarts_timeout = std::mem::take(&mut self.is_idle);
        let was_full = std::mem::take(&mut queue.is_socket_full);
        while let output @ [_, ..] = queue.conversation.output() {
            let output_bytes = output.len();
            match Pin::new(&mut self.stream).poll_write(cx, output) {
                Poll::Ready(Ok(0)) => return Err(ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(bytes)) => queue.conversation.sent(bytes),
                Poll::Ready(Err(error)) => {
                    // TLS may have sent some records before the error.
                    queue.conversation.sent(output_bytes);
                    return Err(error);
                }
                Poll::Pending => {
                    queue.is_socket_full = true;
                    break;
                }
            }
            restarts_timeout |= was_full;
        }
        let _flushed_or_pending = Pin::new(&mut self.stream).poll_flush(cx)?;
        Ok(restarts_timeout)
    }
}
