//! Server-sent events (HTML standard, 9.2). The data is always one line of JSON, whatever bytes the
//! key holds.

use std::fmt;

use piccolo_client::watch::Change;

use super::envelope::{self, EntryMeta, Text};
use super::problem::Problem;
use super::{collection, tag};

/// An event's id: the position in a feed just after that event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EventId {
    /// Identifies the feed; chosen at random when the feed starts.
    pub(crate) feed: u64,
    /// The number of events in the feed up to this position.
    pub(crate) number: u64,
}

impl EventId {
    /// Parses the `Display` form; `None` if `text` is not an id.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let (feed, number) = std::str::from_utf8(text).ok()?.split_once('-')?;
        Some(Self { feed: u64::from_str_radix(feed, 16).ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.feed, self.number)
    }
}

/// Why a client must read its keys again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reset {
    /// The database was emptied.
    Flushed,
    /// The nodes could not report every change.
    Gap,
    /// Events that the client had not read were dropped from the backlog.
    TooSlow,
    /// The client tried to resume from an event that is not in this feed.
    UnknownId,
}

impl Reset {
    /// Every reason.
    pub(crate) const ALL: [Self; 4] = [Self::Flushed, Self::Gap, Self::TooSlow, Self::UnknownId];

    /// The name used in events and metrics.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Flushed => "flushed",
            Self::Gap => "gap",
            Self::TooSlow => "too-slow",
            Self::UnknownId => "unknown-id",
        }
    }
}

/// A `put` or `delete` event. `now_ms` is the Unix time that `ttl_ms` counts from. A `put` without
/// an inline value has the value's length, or the collection's type, instead.
pub(crate) fn change(id: EventId, change: &Change, now_ms: u64) -> Vec<u8> {
    let Change { key, version, stored, collection_type, .. } = change;
    let name = if stored.is_some() { "put" } else { "delete" };
    let mut text = format!("id: {id}\nevent: {name}\ndata: {{").into_bytes();
    if let Some(stored) = stored
        && let Some(value) = &stored.value
    {
        let expires_at_ms = stored.expires_at_ms;
        let ttl_ms = expires_at_ms.map(|at| at.saturating_sub(now_ms));
        let entry_meta = EntryMeta { version: *version, ttl_ms, expires_at_ms, meta: &stored.meta };
        envelope::append_fields(key, value, &entry_meta, &mut text);
    } else {
        text.extend_from_slice(br#""key":"#);
        envelope::append(&Text::of(key), &mut text);
        text.extend_from_slice(br#","version":"#);
        text.extend_from_slice(&tag::quoted(*version));
        if let Some((of, stored)) = collection_type.zip(stored.as_ref()) {
            collection::append_type_and_expiry(of, stored.expires_at_ms, now_ms, &mut text);
        } else if let Some(stored) = stored {
            text.extend(format!(r#","length":{}"#, stored.value_bytes).bytes());
        }
    }
    text.extend_from_slice(b"}\n\n");
    text
}

/// A `ready` or `reset` event, which tells the client to read its keys now, at `read_path`.
pub(crate) fn read_now(id: EventId, reset: Option<Reset>, read_path: &str) -> Vec<u8> {
    let (name, data) = match reset {
        None => ("ready", serde_json::json!({ "read": read_path })),
        Some(reset) => ("reset", serde_json::json!({ "read": read_path, "reason": reset.label() })),
    };
    format!("id: {id}\nevent: {name}\ndata: {data}\n\n").into_bytes()
}

/// An id without an event. It keeps the connection alive, and browsers resume from it.
pub(crate) fn progress(id: EventId) -> Vec<u8> {
    format!("id: {id}\n\n").into_bytes()
}

/// A `problem` event: why the event stream closes.
pub(crate) fn problem(problem: &Problem) -> Vec<u8> {
    let mut text = b"event: problem\ndata: ".to_vec();
    problem.append(&mut text);
    text.extend_from_slice(b"\n\n");
    text
}
