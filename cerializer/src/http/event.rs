//! Server-sent events (HTML standard, 9.2). Data is JSON on one line, whatever keys hold.

use std::fmt;

use piccolo_client::watch::{Change, Stored};

use super::envelope::{self, Facts, Text};
use super::problem::Problem;
use super::{collection, tag};

/// The place in a feed behind an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventId {
    /// Drawn when the feed begins.
    pub feed: u64,
    /// Events that it has had.
    pub number: u64,
}

impl EventId {
    /// The one that is written so, if any is.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (feed, number) = std::str::from_utf8(text).ok()?.split_once('-')?;
        Some(Self { feed: u64::from_str_radix(feed, 16).ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.feed, self.number)
    }
}

/// Why a client has to read anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reset {
    /// The database was emptied.
    Flushed,
    /// The nodes cannot tell all that has changed.
    Gap,
    /// What the client has not taken is kept no more.
    TooSlow,
    /// It wants to go on from an event of another feed.
    UnknownId,
}

impl Reset {
    /// Every one.
    pub const ALL: [Self; 4] = [Self::Flushed, Self::Gap, Self::TooSlow, Self::UnknownId];

    /// In events and metrics.
    pub fn word(self) -> &'static str {
        match self {
            Self::Flushed => "flushed",
            Self::Gap => "gap",
            Self::TooSlow => "too-slow",
            Self::UnknownId => "unknown-id",
        }
    }
}

/// `put` or `delete`, at this time since 1970.
pub fn change(id: EventId, change: &Change, now_ms: u64) -> Vec<u8> {
    let Change { key, version, stored, .. } = change;
    let name = if stored.is_some() { "put" } else { "delete" };
    let mut text = format!("id: {id}\nevent: {name}\ndata: {{").into_bytes();
    if let Some(stored) = stored
        && let Some(value) = &stored.value
    {
        let expires_at_ms = stored.expires_at_ms;
        let ttl_ms = expires_at_ms.map(|at| at.saturating_sub(now_ms));
        let facts = Facts { version: *version, ttl_ms, expires_at_ms, meta: &stored.meta };
        envelope::append_fields(key, value, &facts, &mut text);
    } else {
        text.extend_from_slice(br#""key":"#);
        envelope::append(&Text::of(key), &mut text);
        text.extend_from_slice(br#","version":"#);
        text.extend_from_slice(&tag::quoted(*version));
        if let Some(Stored { collection: Some(kind), expires_at_ms, .. }) = *stored {
            collection::append_facts(kind, expires_at_ms, now_ms, &mut text);
        } else if let Some(stored) = stored {
            text.extend(format!(r#","length":{}"#, stored.value_bytes).bytes());
        }
    }
    text.extend_from_slice(b"}\n\n");
    text
}

/// `ready`, or `reset`: the keys are to be read now, at the path `read`.
pub fn read_now(id: EventId, reset: Option<Reset>, read: &str) -> Vec<u8> {
    let (name, data) = match reset {
        None => ("ready", serde_json::json!({ "read": read })),
        Some(reset) => ("reset", serde_json::json!({ "read": read, "reason": reset.word() })),
    };
    format!("id: {id}\nevent: {name}\ndata: {data}\n\n").into_bytes()
}

/// No event, but it keeps the connection alive, and browsers go on from it.
pub fn progress(id: EventId) -> Vec<u8> {
    format!("id: {id}\n\n").into_bytes()
}

/// `problem`: why the stream ends.
pub fn problem(problem: &Problem) -> Vec<u8> {
    let mut text = b"event: problem\ndata: ".to_vec();
    problem.append(&mut text);
    text.extend_from_slice(b"\n\n");
    text
}
