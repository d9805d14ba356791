//! Serves one HTTP/2 connection. Each stream has its own task and timeouts, so a stream that the
//! client does not read is reset while the others continue.

mod response;

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::COOKIE;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use piccolo_tls::asynchronous::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::activity::{Activity, ConnectionGuard};
use super::body::Inbound;
use super::connection::Handler;
use crate::http::head::{HEAD_BYTES_MAX, HEADERS_MAX};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::Body;

/// Maximum concurrent streams of a connection.
const STREAMS_MAX: u32 = 256;

/// The bytes of a request body that a client may send before its handler reads them.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;

/// How long a connection without streams stays open after `GOAWAY`, for requests in transit. An
/// idle client may never acknowledge it.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves until the client closes, or until no stream is left after a shutdown or idle timeout.
pub(super) async fn serve(
    mut stream: Stream,
    activity: &Rc<Activity>,
    handler: &Handler,
) -> hyper::Result<()> {
    serve_streams(&mut stream, activity, handler).await?;
    drop(timeout(handler.service.body_timeout, linger(stream)).await);
    Ok(())
}

/// Discards input until the client closes or is silent. A window update sent to a closed socket
/// would reset it, and the client would lose the end of its responses.
async fn linger(mut stream: Stream) -> std::io::Result<()> {
    stream.shutdown().await?;
    while timeout(GOAWAY_TIMEOUT, stream.read(&mut [0; 256])).await?? > 0 {}
    Ok(())
}

async fn serve_streams(
    stream: &mut Stream,
    activity: &Rc<Activity>,
    handler: &Handler,
) -> hyper::Result<()> {
    let tasks = StreamTasks {
        connection: Rc::clone(activity),
        count: Rc::default(),
        accepted: Rc::default(),
    };
    let answer = service_fn(|request: Request<Incoming>| {
        // Every connection gets one stream, so a few connections cannot shut out the others.
        let is_full = tasks.count.get() > 0 && handler.streams.count() >= handler.streams_max;
        let is_head = request.method() == Method::HEAD;
        let admitted = admit(request, is_full);
        let guard = handler.streams.add(activity.client);
        let (service, activity) = (Rc::clone(&handler.service), Rc::clone(&guard.activity));
        activity.serving();
        tasks.accepted.set(Some(guard));
        async move {
            let reply = match admitted {
                Ok(request) => {
                    let inbound = |body| Inbound::of_http2_stream(body, Rc::clone(&activity));
                    service.answer(request.map(inbound)).await
                }
                // A body would keep the excess stream open until the client reads it.
                Err(problem) if is_full => problem.reply().map(|_| Body::whole("")),
                Err(problem) => problem.reply(),
            };
            Ok::<_, Infallible>(response::tracked(reply, is_head, activity))
        }
    });
    // With a smaller connection window, uploads that wait for a permit would block those with one.
    let connection = Builder::new(tasks.clone())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(2 * STREAMS_MAX * STREAM_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .serve_connection(TokioIo::new(stream), answer);
    let mut connection = pin!(connection);
    let (mut is_closing, mut deadline) = (false, None);
    poll_fn(|cx| {
        if !is_closing && (activity.killed.get() || activity.stopping.get()) {
            is_closing = true;
            connection.as_mut().graceful_shutdown();
        }
        activity.register_waker(cx.waker());
        let closed = connection.as_mut().poll(cx);
        if closed.is_ready() || !is_closing || tasks.count.get() > 0 {
            deadline = None;
            return closed;
        }
        deadline
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(GOAWAY_TIMEOUT)))
            .as_mut()
            .poll(cx)
            .map(Ok)
    })
    .await
}

/// Frees a refused request before hyper decodes the next: HPACK expands one byte to a whole field.
fn admit(mut request: Request<Incoming>, is_full: bool) -> Result<Request<Incoming>, Problem> {
    if is_full {
        return Err(Problem::new(Kind::Busy, "too many HTTP/2 streams"));
    }
    if request.headers().len() > HEADERS_MAX {
        // Each cookie may be a field (RFC 9113, 8.2.3), and none is used. A new map frees them.
        let others = request.headers().iter().filter(|(name, _)| **name != COOKIE);
        let others =
            others.take(HEADERS_MAX + 1).map(|(name, value)| (name.clone(), value.clone()));
        *request.headers_mut() = others.collect();
    }
    if request.headers().len() > HEADERS_MAX {
        let detail = format!("the request headers exceed {HEADERS_MAX} fields");
        return Err(Problem::new(Kind::HeadTooLarge, detail));
    }
    Ok(request)
}

/// Runs the streams of one connection. The connection is idle while there is none, even if the
/// client sends pings.
#[derive(Clone)]
struct StreamTasks {
    connection: Rc<Activity>,
    count: Rc<Cell<usize>>,
    /// The newest stream. Hyper calls the service, and then at once passes the stream's future to
    /// the executor.
    accepted: Rc<Cell<Option<ConnectionGuard>>>,
}

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for StreamTasks {
    fn execute(&self, stream: F) {
        // Hyper's only other task is the tunnel of a successful CONNECT, which no route has.
        let Some(guard) = self.accepted.take() else { return };
        self.count.update(|count| count + 1);
        self.connection.serving();
        let (tasks, mut stream) = (self.clone(), Box::pin(stream));
        tokio::task::spawn_local(async move {
            // After a timeout the body fails, which discards queued data. If hyper waits for flow
            // control instead of polling the body, dropping the future resets the stream.
            poll_fn(|cx| {
                guard.activity.register_waker(cx.waker());
                let ended = stream.as_mut().poll(cx);
                if guard.activity.killed.get() { Poll::Ready(()) } else { ended }
            })
            .await;
            tasks.count.update(|count| count - 1);
            if tasks.count.get() == 0 {
                tasks.connection.answered();
                tasks.connection.on_flush();
                tasks.connection.wake();
            }
        });
    }
}
