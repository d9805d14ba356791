//! The parts that watches and subscriptions share: their limit, duration and responses.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{ACCEPT, HeaderValue};
use hyper::{Request, StatusCode};
use tokio::sync::mpsc;

use super::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Body, Reply, whole};
use crate::http::{event, ttl};

/// The keepalive interval of an event stream. Only a write detects a client that is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

const SSE_CONTENT_TYPE: &str = "text/event-stream";

/// Takes the chunks of a response's body.
pub(super) type ChunkSender = mpsc::Sender<io::Result<Bytes>>;

impl Service {
    /// Fails with `Busy` at the limit of event streams, so that connections remain for requests.
    /// Also fails once the event streams have been closed.
    pub(super) fn check_event_stream_limit(&self) -> Result<(), Problem> {
        if let Some(reason) = self.channels.close_reason() {
            return Err(reason);
        }
        let max = self.event_streams_max;
        if self.watch_feeds.clients() + self.channels.clients() < max {
            return Ok(());
        }
        let detail = format!("at most {max} watchers and subscribers: half of --connections-max");
        Err(Problem::new(Kind::Busy, detail))
    }

    /// Whether a watch or a subscription runs under this service's login.
    pub(super) fn has_event_streams(&self) -> bool {
        self.channels.has_subscribers()
            || self.watch_feeds.has_clients(self.cluster.connector.session)
    }

    /// Ends the event streams of this service's login with a `problem` event.
    pub(super) fn close_event_streams(&self, reason: &Problem) {
        self.watch_feeds.close(self.cluster.connector.session, reason);
        self.channels.close(reason.clone());
    }

    /// How long an event stream may be silent: 5 s, or half of `--body-timeout` if that is less.
    pub(super) fn keepalive_interval(&self) -> Duration {
        KEEPALIVE_INTERVAL.min(self.body_timeout / 2)
    }
}

/// How long an event stream stays open, from the parameter `for`; unlimited without it.
pub(super) fn parse_duration(text: Option<&[u8]>) -> Result<Duration, Problem> {
    let Some(text) = text else { return Ok(Duration::MAX) };
    let millis = ttl::parse(text).map_err(|error| Problem::bad_request(format!("for: {error}")))?;
    Ok(Duration::from_millis(millis))
}

/// A 200 response of server-sent events, and the sender that supplies the chunks of its body.
pub(super) fn open() -> (ChunkSender, Reply) {
    let (sender, chunks) = mpsc::channel(1);
    let mut reply = whole(StatusCode::OK, SSE_CONTENT_TYPE, "").map(|_| Body::streamed(chunks));
    // Otherwise nginx delays events until its buffer is full.
    reply.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    (sender, reply)
}

/// The response if the stream cannot start. A browser's `EventSource` never reconnects after an
/// error status, so it gets a 200 with a `problem` event, unless reconnecting cannot help.
pub(super) fn refuse<B>(request: &Request<B>, problem: Problem) -> Result<Reply, Problem> {
    if matches!(problem.kind, Kind::Unauthorised | Kind::Forbidden) {
        return Err(problem);
    }
    let headers = request.headers();
    if headers.get(ACCEPT).is_some_and(|kind| kind == SSE_CONTENT_TYPE)
        || headers.contains_key("last-event-id")
    {
        return Ok(whole(StatusCode::OK, SSE_CONTENT_TYPE, event::problem(&problem)));
    }
    Err(problem)
}
