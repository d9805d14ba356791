//! The admin HTTP server: accepts and serves connections in its own thread.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::access::{Access, TokenRequired};
use super::leave_relay::{self, NamedLeave};
use super::metrics::Metrics;
use super::reply::{Reply, encode_problem};
use super::requests::Requests;
use super::routes::Change;
use super::timeouts::{IdleTimeoutStream, Limits, RequestState};
use super::tls::{AdminTls, OverTls, Protection};
use super::view::View;
use super::{audit, login, routes};
use crate::tls::NodeTls;

/// Maximum size of a request head. It fits a key of 10 KiB with every byte percent-encoded.
const REQUEST_HEAD_BYTES_MAX: usize = 32 << 10;

/// Pause after a failed `accept`, for example when out of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The socket of the admin port, and its access policy.
#[derive(Debug)]
pub(crate) struct AdminSocket {
    /// The socket, already bound.
    pub(crate) listener: TcpListener,
    /// Which clients are served.
    pub(crate) access: Access,
}

/// A running admin listener. Dropping it stops it too, without waiting.
#[derive(Debug)]
pub(crate) struct AdminHandle {
    /// Dropping it tells the admin thread to stop. Nothing is ever sent.
    stop: watch::Sender<()>,
    thread: JoinHandle<()>,
    /// Changes the access policy for all later requests.
    pub(crate) access: watch::Sender<Access>,
}

impl AdminHandle {
    /// Stops accepting, finishes the requests in progress, and waits for the thread: at most
    /// [`Limits::stop`].
    #[cfg_attr(not(test), expect(dead_code, reason = "a node drops the handle, and exits"))]
    pub(crate) fn stop(self) {
        drop(self.stop);
        if self.thread.join().is_err() {
            tracing::error!("the admin listener panicked");
        }
    }
}

/// Starts the listener. Fails if the system refuses a thread or an event queue.
pub(crate) fn start(
    AdminSocket { listener, access }: AdminSocket,
    view: Arc<View>,
    requests: Arc<Requests>,
    metrics: Metrics,
    limits: Limits,
    tls: Arc<NodeTls>,
) -> io::Result<AdminHandle> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _inside = runtime.enter();
        tokio::net::TcpListener::from_std(listener)?
    };
    let (stop, stopped) = watch::channel(());
    let (access_sender, access) = watch::channel(access);
    let (metrics, tls) = (Arc::new(metrics), AdminTls::new(tls));
    let context = AdminServerState { access, tls, view, requests, metrics, limits, stopped };
    let thread = std::thread::Builder::new()
        .name("admin".into())
        .spawn(move || runtime.block_on(context.accept_until_stopped(listener)))?;
    Ok(AdminHandle { stop, thread, access: access_sender })
}

/// What every connection shares.
#[derive(Clone)]
struct AdminServerState {
    access: watch::Receiver<Access>,
    tls: AdminTls,
    /// The node's latest status, as the reactor publishes it.
    view: Arc<View>,
    /// The queue that passes operators' requests for changes to the reactor.
    requests: Arc<Requests>,
    metrics: Arc<Metrics>,
    limits: Limits,
    /// Its `changed` completes when the handle stops the listener or is dropped.
    stopped: watch::Receiver<()>,
}

impl AdminServerState {
    /// Serves each connection in a task, and refuses those over the limit. Once stopped, waits up
    /// to `Limits::stop` for the open connections.
    async fn accept_until_stopped(self, listener: tokio::net::TcpListener) {
        let mut connections = JoinSet::new();
        let mut stopped = self.stopped.clone();
        let mut stop = pin!(stopped.changed());
        // Warnings are rate-limited, since clients control how often they occur.
        let (started_at, mut limiter) = (Instant::now(), LogLimiter::default());
        let mut warn = |what: &str| {
            if limiter.allow(Moment(started_at.elapsed().as_micros() as u64)) {
                tracing::warn!("admin: {what}");
            }
        };
        loop {
            let accepted = poll_fn(|cx| {
                if stop.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(None);
                }
                // Reap finished tasks, so that `len` counts only open connections.
                while let Poll::Ready(Some(_)) = connections.poll_join_next(cx) {}
                listener.poll_accept(cx).map(Some)
            });
            match accepted.await {
                None => break,
                Some(Ok((stream, _))) if connections.len() >= self.limits.connections_max => {
                    if self.tls.node.accepts_clear_text() {
                        refuse_excess_connection(&stream);
                    }
                    warn("too many connections, refused one");
                }
                Some(Ok((stream, from))) => {
                    connections.spawn(self.clone().serve(stream, from));
                }
                Some(Err(error)) => {
                    warn(&format!("cannot accept: {error}"));
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
        drop(listener);
        let all_ended = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(self.limits.stop, all_ended).await.is_err() {
            tracing::debug!("admin: closed connections that were still open at shutdown");
        }
    }

    /// The refusal if the access policy denies the request, else the reply of its route.
    async fn answer(&self, request: &Request<Incoming>, from: SocketAddr) -> Reply {
        if !matches!(request.uri().path(), "/livez" | "/servez") {
            self.view.refresh(&self.requests).await;
        }
        let refusal = self.access.borrow().refusal(request, from.ip(), &self.view.status().members);
        if let Some(refusal) = refusal.or_else(|| routes::refusal(request)) {
            return refusal;
        }
        let token = self.access.borrow().token.clone();
        if token.is_none()
            && Change::at(request.uri().path()).is_some()
            && let Some(refusal) = self.metrics.users().and_then(|it| login::refusal(request, it))
        {
            return refusal;
        }
        let (view, requests) = (&*self.view, &*self.requests);
        let Some(action) = leave_relay::action_of(request) else {
            return routes::answer(request, view, requests, &self.metrics);
        };
        NamedLeave { action, query: request.uri().query(), view, requests, token }.answer().await
    }

    /// Answers the HTTP requests of one connection until it closes, times out or the server stops.
    async fn serve(self, stream: TcpStream, from: SocketAddr) {
        let accepted = self.tls.accept(stream, from, self.limits.first_byte).await;
        let Some((stream, protection)) = accepted else { return };
        let request_state = Arc::new(RequestState::default());
        let stream = IdleTimeoutStream::new(stream, self.limits, Arc::clone(&request_state));
        let answer = service_fn(|mut request: Request<Incoming>| {
            if matches!(protection, Protection::Tls { .. }) {
                request.extensions_mut().insert(OverTls);
            }
            let access = self.access.borrow().clone();
            if access.token.is_some() {
                request.extensions_mut().insert(TokenRequired);
            }
            let refusal = protection.refusal(request.uri().path(), access.open_probes);
            let (server, request_state) = (&self, &request_state);
            async move {
                let reply = match refusal {
                    Some(refusal) => refusal,
                    None => server.answer(&request, from).await,
                };
                // Not earlier: a flush during the wait would count as the end of the reply.
                request_state.on_head_complete();
                audit::record_request(&request, from, &access, reply.status());
                Ok::<_, std::convert::Infallible>(reply)
            }
        });
        // `IdleTimeoutStream` has the head timeout: hyper's own would also close idle keep-alive
        // connections. A client that has half-closed its connection still gets its reply.
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(None)
            .half_close(true)
            .max_buf_size(REQUEST_HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), answer);
        let mut connection = pin!(connection);
        let mut stopped = self.stopped.clone();
        let mut stop = pin!(stopped.changed());
        let mut stopping = false;
        let ended = poll_fn(|cx| {
            if !stopping && stop.as_mut().poll(cx).is_ready() {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            connection.as_mut().poll(cx)
        });
        if let Err(error) = ended.await {
            tracing::debug!("admin: a connection failed: {error}");
        }
    }
}

/// Replies 503 to a connection over the limit. The few bytes fit the send buffer of a new socket;
/// if not, just closing is enough.
fn refuse_excess_connection(stream: &TcpStream) {
    let detail = "too many connections: close some, or retry later";
    let result = stream.try_write(&encode_problem(StatusCode::SERVICE_UNAVAILABLE, detail));
    tracing::debug!("admin: refused a connection ({result:?})");
}
