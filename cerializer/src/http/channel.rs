//! Pub/Sub over HTTP: the channels that a request names, and the events of a subscription.

use std::collections::BTreeSet;

use piccolo_client::pubsub::{NAME_BYTES_MAX, PATTERN_BYTES_MAX, Topic};
use serde::Serialize;

use super::envelope::{self, Text};
use super::event::{self, Reset};
use super::problem::Problem;
use super::query::{self, BadQuery};
use super::upstash::events;
use super::{percent, route};

/// Maximum length of a message that is published or delivered over HTTP. As for an envelope, its
/// JSON may be six times as long.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Maximum channels and patterns of one event stream.
pub(super) const TOPICS_MAX: usize = 64;

/// The first event: every later message follows.
const READY_EVENT: &[u8] = b"event: ready\ndata: {}\n\n";

/// An empty server-sent event comment, which keeps a silent connection alive.
pub(crate) const KEEPALIVE: &[u8] = b":\n\n";

/// How the events of a subscription are written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Format {
    /// Named events with JSON, at `/v1/channels`.
    Json,
    /// Lines such as `message,CHANNEL,TEXT`, for Upstash's libraries.
    Upstash,
}

impl Format {
    pub(crate) const ALL: [Self; 2] = [Self::Json, Self::Upstash];

    /// The first events: every later message follows.
    pub(crate) fn ready<'a>(self, topics: impl Iterator<Item = &'a Topic>) -> Vec<u8> {
        match self {
            Self::Json => READY_EVENT.to_vec(),
            Self::Upstash => events::confirmations(topics),
        }
    }

    pub(crate) fn message(self, pattern: Option<&[u8]>, channel: &[u8], payload: &[u8]) -> Vec<u8> {
        match self {
            Self::Json => message_event(pattern, channel, payload),
            Self::Upstash => events::message(pattern, channel, payload),
        }
    }

    pub(crate) fn reset(self, reset: Reset) -> Vec<u8> {
        match self {
            Self::Json => reset_event(reset),
            Self::Upstash => {
                events::error(b"", &format!("messages may have been missed: {}", reset.label()))
            }
        }
    }

    /// The last event.
    pub(crate) fn problem(self, problem: &Problem) -> Vec<u8> {
        match self {
            Self::Json => event::problem(problem),
            Self::Upstash => {
                events::error(b"", &format!("the subscription has ended: {}", problem.detail))
            }
        }
    }
}

/// The query of `GET /v1/channels`.
#[derive(Debug, Default)]
pub(crate) struct SubscribeQuery {
    pub(crate) topics: BTreeSet<Topic>,
    /// How long the stream stays open: the unparsed value of `for`, such as `60s`.
    pub(crate) duration: Option<Vec<u8>>,
}

impl SubscribeQuery {
    /// Parses 1 to 64 topics, and `for`. Unlike others, `name` and `pattern` may be repeated.
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, Problem> {
        let mut parsed = Self::default();
        for part in query.unwrap_or_default().split('&') {
            let [name, pattern, duration, _] =
                query::parse(Some(part), ["name", "pattern", "for", "token"])?;
            if let Some(name) = name {
                parsed.topics.insert(Topic::Channel(checked_name("name", &name, NAME_BYTES_MAX)?));
            } else if let Some(pattern) = pattern {
                let pattern = checked_name("pattern", &pattern, PATTERN_BYTES_MAX)?;
                parsed.topics.insert(Topic::Pattern(pattern));
            } else if let Some(duration) = duration
                && parsed.duration.replace(duration.into_owned()).is_some()
            {
                return Err(Problem::bad_request(BadQuery::Twice { name: "for" }));
            }
        }
        if !(1..=TOPICS_MAX).contains(&parsed.topics.len()) {
            let detail = format!("give name=CHANNEL or pattern=GLOB, 1 to {TOPICS_MAX} times");
            return Err(Problem::bad_request(detail));
        }
        Ok(parsed)
    }
}

/// The channel of `POST /v1/channels/NAME`: everything after the prefix, percent-decoded.
pub(crate) fn name_in_path(path: &str) -> Result<Vec<u8>, Problem> {
    let text = path.strip_prefix(route::CHANNEL_PREFIX).unwrap_or_default();
    let name = percent::decode(text.as_bytes()).map_err(|error| {
        Problem::bad_request(format!("the channel name is not percent-encoded: {error}"))
    })?;
    checked_name("the channel name", &name, NAME_BYTES_MAX)
}

/// A `message` event. Its data is one line of JSON, whatever bytes the message holds. A message
/// above `MESSAGE_BYTES_MAX` is replaced by its length.
fn message_event(pattern: Option<&[u8]>, channel: &[u8], payload: &[u8]) -> Vec<u8> {
    let text = (payload.len() <= MESSAGE_BYTES_MAX).then(|| Text::of(payload));
    let content = match &text {
        Some(Text::Plain(message)) => Content::Inline { message, encoding: "utf-8" },
        Some(Text::Bytes { base64 }) => Content::Inline { message: base64, encoding: "base64" },
        None => Content::Omitted { length: payload.len() },
    };
    let data = MessageJson { channel: Text::of(channel), pattern: pattern.map(Text::of), content };
    let mut event = b"event: message\ndata: ".to_vec();
    envelope::append(&data, &mut event);
    event.extend_from_slice(b"\n\n");
    event
}

/// A `reset` event: messages may have been missed, and every later message follows.
fn reset_event(reset: Reset) -> Vec<u8> {
    format!("event: reset\ndata: {{\"reason\":\"{}\"}}\n\n", reset.label()).into_bytes()
}

/// A Pub/Sub message, as the data of the event that a subscriber receives.
#[derive(Serialize)]
struct MessageJson<'a> {
    channel: Text<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pattern: Option<Text<'a>>,
    #[serde(flatten)]
    content: Content<'a>,
}

/// The payload in a `message` event.
#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    /// The payload as text, whose encoding is `utf-8` or `base64`.
    Inline { message: &'a str, encoding: &'static str },
    /// Only the length of a payload above `MESSAGE_BYTES_MAX`.
    Omitted { length: usize },
}

/// A copy of a channel name or pattern; a 400 problem unless it has 1 to `bytes_max` bytes.
pub(super) fn checked_name(what: &str, name: &[u8], bytes_max: usize) -> Result<Vec<u8>, Problem> {
    if (1..=bytes_max).contains(&name.len()) {
        return Ok(name.to_vec());
    }
    Err(Problem::bad_request(format!("{what} has {} bytes: give 1 to {bytes_max}", name.len())))
}
