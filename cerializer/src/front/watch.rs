//! `GET /v1/watch`: changes as server-sent events.
//!
//! There is one upstream watch per database ([`feeds`]). Its recent events are kept in a
//! [`backlog`], and each client holds only its position in that ([`subscriber`]). A client that has
//! caught up sleeps until an event matches its prefix ([`waiters`]).

mod backlog;
pub(super) mod feeds;
mod subscriber;
mod waiters;

use std::rc::Rc;
use std::time::Duration;

use hyper::header::{ACCEPT, HeaderValue};
use hyper::{Request, StatusCode};
use tokio::sync::mpsc;

use super::body::Inbound;
use super::service::Service;
use crate::http::problem::Problem;
use crate::http::reply::{Body, Reply, whole};
use crate::http::{event, percent, query, route, ttl};
use subscriber::Subscriber;

/// The keepalive interval of an event stream. Only a write detects a client that is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

const SSE_CONTENT_TYPE: &str = "text/event-stream";

impl Service {
    /// `GET /v1/watch`: subscribes to the database's feed, resuming after `Last-Event-ID` or
    /// `?after=`, and spawns the task that streams events. An `EventSource` that cannot subscribe
    /// gets a 200 with a `problem` event.
    pub(super) async fn handle_watch(&self, request: &Request<Inbound>) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [prefix, after, duration, _] =
            query::parse(request.uri().query(), ["prefix", "after", "for", "token"])
                .map_err(Problem::bad_request)?;
        let duration =
            duration.map(|text| ttl::parse(&text).map(Duration::from_millis)).transpose();
        let duration = duration.map_err(|error| Problem::bad_request(format!("for: {error}")))?;
        let last_id = request.headers().get("last-event-id").map(HeaderValue::as_bytes);
        let wants_events =
            request.headers().get(ACCEPT).is_some_and(|kind| kind == SSE_CONTENT_TYPE);
        let backlog = match self.watch_feeds.add_subscriber(database, &self.cluster).await {
            // A browser's EventSource never reconnects after an error status.
            Err(problem) if wants_events || last_id.is_some() => {
                return Ok(whole(StatusCode::OK, SSE_CONTENT_TYPE, event::problem(&problem)));
            }
            joined => joined?,
        };
        let prefix = prefix.unwrap_or_default().into_owned();
        let export = request.uri().path().replace("/watch", "/bulk");
        let resync_export_url_path = format!("{export}?prefix={}", percent::encode(&prefix));
        let mut subscriber = Subscriber {
            feeds: Rc::clone(&self.watch_feeds),
            backlog,
            prefix,
            resync_export_url_path,
            last_consumed_event_number: 0,
            keepalive_interval: KEEPALIVE_INTERVAL.min(self.body_timeout / 2),
        };
        let first = subscriber
            .seek_and_encode_first_event(last_id.or(after.as_deref()).filter(|id| !id.is_empty()));
        let (client, events) = mpsc::channel(1);
        tokio::task::spawn_local(subscriber.run(first, duration.unwrap_or(Duration::MAX), client));
        let mut reply = whole(StatusCode::OK, SSE_CONTENT_TYPE, "").map(|_| Body::streamed(events));
        // Otherwise nginx delays events until its buffer is full.
        reply.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(reply)
    }
}
