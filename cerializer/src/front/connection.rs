//! Serves one client connection: the TLS handshake, if any, and then HTTP/1.1 or HTTP/2.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use piccolo_program::audit;
use piccolo_tls::asynchronous::{AcceptError, Stream, refuse};
use piccolo_tls::{HANDSHAKE_TIMEOUT, Mode, ServerTls};
use tokio::net::TcpStream;

use super::activity::{Activity, ConnectionGuard, Connections};
use super::body::Inbound;
use super::http2;
use super::service::Service;
use super::tracked_socket::ActivityTrackingSocket;
use crate::http::head::HEAD_BYTES_MAX;
use crate::http::problem::Problem;

/// What the tasks of all connections share.
pub(super) struct Handler {
    pub(super) service: Rc<Service>,
    pub(super) tls: Option<(ServerTls, Mode)>,
    /// The open streams of all HTTP/2 connections.
    pub(super) streams: Rc<Connections>,
    pub(super) streams_max: usize,
}

impl Handler {
    /// Serves one connection until it closes.
    pub(super) async fn serve(self: Rc<Self>, socket: TcpStream, guard: ConnectionGuard) {
        let activity = &guard.activity;
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!("closing a new connection: {error}");
            return;
        }
        let stream = match &self.tls {
            Some((tls, mode)) => Box::pin(accept_tls(socket, tls, *mode, activity)).await,
            None => Some(Stream::Clear(socket)),
        };
        let Some(stream) = stream else { return };
        let closed =
            if stream.session().is_some_and(|session| session.alpn_protocol() == Some(b"h2")) {
                Box::pin(http2::serve(stream, activity, &self)).await
            } else {
                serve_http1(stream, activity, &self.service).await
            };
        if let Err(error) = closed {
            tracing::debug!("connection closed: {error}");
        }
    }
}

/// The handshake counts toward the timeout for the first byte. Logs why it has failed.
async fn accept_tls(
    socket: TcpStream,
    tls: &ServerTls,
    mode: Mode,
    activity: &Activity,
) -> Option<Stream> {
    let mut accepting = pin!(Stream::accept(socket, tls.current(), mode, HANDSHAKE_TIMEOUT));
    let accepted = poll_fn(|cx| {
        if activity.killed.get() {
            return Poll::Ready(Err(AcceptError::Silent));
        }
        activity.register_waker(cx.waker());
        accepting.as_mut().poll(cx)
    });
    let error = match accepted.await {
        Ok(stream) => return Some(stream),
        Err(AcceptError::Silent) => return None,
        Err(error) => error,
    };
    audit::record_refusal("tls-failed", b"", activity.client, error.to_string().as_bytes());
    if let AcceptError::ClearText(socket) = error {
        let problem = Problem::bad_request("this port requires TLS: use https://");
        refuse(socket, &problem.to_closing_response()).await;
    }
    None
}

async fn serve_http1(
    stream: Stream,
    activity: &Rc<Activity>,
    service: &Rc<Service>,
) -> hyper::Result<()> {
    let stream = ActivityTrackingSocket::new(stream, Rc::clone(activity));
    let answer = service_fn(|request: Request<Incoming>| {
        activity.serving();
        let request = request.map(|body| Inbound::new(body, Rc::clone(activity)));
        let (service, activity) = (Rc::clone(service), Rc::clone(activity));
        async move {
            let reply = service.answer(request).await;
            activity.answered();
            Ok::<_, Infallible>(reply.map(|body| {
                if body.is_streamed() { body.holding(activity.streaming()) } else { body }
            }))
        }
    });
    // The sweep enforces the head timeout; hyper's would also close idle connections. A client that
    // half-closes its socket (`nc -N`) still gets its response.
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .half_close(true)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), answer);
    let mut connection = pin!(connection);
    let mut stopping = false;
    let closed = poll_fn(|cx| {
        if activity.killed.get() {
            return Poll::Ready(Ok(()));
        }
        if activity.stopping.get() && !stopping {
            stopping = true;
            connection.as_mut().graceful_shutdown();
        }
        activity.register_waker(cx.waker());
        connection.as_mut().poll(cx)
    });
    closed.await
}
