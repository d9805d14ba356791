//! Pub/Sub: `POST /v1/channels/NAME` publishes, and `GET /v1/channels` streams messages as
//! server-sent events.
//!
//! The clients of a login share one [`connection`] to a node, with each topic subscribed once
//! ([`subscriptions`]). Recent messages are kept in a [`backlog`], and each client holds only its
//! position in that ([`subscriber`]). So the connection never waits for a client.

mod backlog;
pub(super) mod connection;
mod subscriber;
mod subscriptions;

use std::time::Duration;

use hyper::{Request, StatusCode, Uri};

use super::body::Inbound;
use super::errors::problem_from_pubsub_error;
use super::event_stream;
use super::service::Service;
use crate::http::channel::{self, Format, MESSAGE_BYTES_MAX, SubscribeQuery};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::{envelope, query, upstash};
use crate::key::Key;
use crate::resp::{self, Commands, Token};
use subscriber::Subscriber;

impl Service {
    /// `POST /v1/channels/NAME`: publishes the body, at most once.
    pub(super) async fn publish(&self, mut request: Request<Inbound>) -> Result<Reply, Problem> {
        let name = channel::name_in_path(request.uri().path())?;
        let [] = query::parse(request.uri().query(), [])?;
        let bytes_max = MESSAGE_BYTES_MAX.min(self.body_bytes_max as usize);
        let message = self.buffer_body(request.body_mut(), bytes_max).await?;
        let command = Commands::of(&[b"PUBLISH", &name[..], &message[..]]);
        // Any node can publish. The name only spreads the channels over the nodes.
        let key = Key { name: &name, ..Key::NONE };
        let reservation = &mut self.admission.empty_memory_reservation();
        let reply = self.execute_resp_commands(key, &command, reservation).await?;
        match resp::tokens(&reply).next() {
            Some(Token::Integer(receivers)) => {
                let body = envelope::json(&serde_json::json!({ "receivers": receivers }));
                Ok(whole(StatusCode::OK, "application/json", body))
            }
            Some(Token::Error(why)) => Err(problem_from_pubsub_error(why)),
            _ => Err(Problem::new(Kind::OutcomeUnknown, "the node's reply is not a count")),
        }
    }

    /// `GET /v1/channels`: waits until a node has confirmed the topics, and spawns the task that
    /// streams events.
    pub(super) async fn subscribe(&self, request: &Request<Inbound>) -> Result<Reply, Problem> {
        let SubscribeQuery { topics, duration } = SubscribeQuery::parse(request.uri().query())?;
        let duration = event_stream::parse_duration(duration.as_deref())?;
        let started = async {
            self.check_event_stream_limit()?;
            Subscriber::start(&self.channels, topics, Format::Json).await
        };
        let subscriber = match started.await {
            Ok(subscriber) => subscriber,
            Err(problem) => return event_stream::refuse(request, problem),
        };
        Ok(self.stream_messages(subscriber, duration))
    }

    /// `POST /subscribe/NAME` and `POST /psubscribe/PATTERN`. Upstash's libraries never reconnect,
    /// so every refusal has an error status.
    pub(super) async fn subscribe_as_upstash(&self, uri: &Uri) -> Result<Reply, Problem> {
        let topics = upstash::events::topics_in_path(uri.path())?;
        let [duration] = query::parse(uri.query(), ["for"])?;
        let duration = event_stream::parse_duration(duration.as_deref())?;
        self.check_event_stream_limit()?;
        let subscriber = Subscriber::start(&self.channels, topics, Format::Upstash).await?;
        Ok(self.stream_messages(subscriber, duration))
    }

    fn stream_messages(&self, subscriber: Subscriber, duration: Duration) -> Reply {
        let (client, reply) = event_stream::open();
        tokio::task::spawn_local(subscriber.run(duration, self.keepalive_interval(), client));
        reply
    }
}
