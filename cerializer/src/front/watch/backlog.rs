//! The recent events of a database, serialized once for all its clients.

use std::cell::RefCell;
use std::collections::VecDeque;

use piccolo_client::watch::{Cause, Notice};

use super::waiters::Waiters;
use crate::http::event::{self, EventId, Reset};
use crate::http::problem::Problem;

/// A bounded queue of events; the oldest are dropped first.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// A random id of this run of the feed. Event ids include it, so that stale ones are detected.
    feed_id: u64,
    events: VecDeque<BacklogEvent>,
    /// The number of events dropped from the front.
    dropped_event_count: u64,
    /// The approximate memory of `events`.
    bytes: usize,
    /// The clients that wait for an event, by key prefix.
    pub(super) waiters: RefCell<Waiters>,
    /// Whether the upstream watch has started, so that every later change reaches the backlog.
    pub(super) is_feed_ready: bool,
    /// Why the feed has closed.
    pub(super) close_reason: Option<Problem>,
}

/// An event that is kept for the clients of a watch.
#[derive(Debug)]
pub(super) enum BacklogEvent {
    /// A put or delete: the key, to match prefixes, and the encoded server-sent event.
    Change { key: Box<[u8]>, text: Box<[u8]> },
    /// Changes were missed, so every client must read its keys again.
    Reset(Reset),
}

impl BacklogEvent {
    /// Whether a client that watches `prefix` gets this event. A reset matches every prefix.
    pub(super) fn matches_prefix(&self, prefix: &[u8]) -> bool {
        match self {
            Self::Change { key, .. } => key.starts_with(prefix),
            Self::Reset(_) => true,
        }
    }

    /// The approximate memory that the event takes.
    fn bytes(&self) -> usize {
        match self {
            Self::Change { key, text } => size_of::<Self>() + key.len() + text.len(),
            Self::Reset(_) => size_of::<Self>(),
        }
    }
}

impl Backlog {
    pub(super) fn new(feed_id: u64) -> Self {
        Self { feed_id, ..Self::default() }
    }

    pub(super) fn event_id(&self, number: u64) -> EventId {
        EventId { feed: self.feed_id, number }
    }

    /// The number of the latest event.
    pub(super) fn last_event_number(&self) -> u64 {
        self.dropped_event_count + self.events.len() as u64
    }

    /// The events after event `number`; `None` if some of them were dropped.
    pub(super) fn events_after(&self, number: u64) -> Option<impl Iterator<Item = &BacklogEvent>> {
        Some(self.events.range(number.checked_sub(self.dropped_event_count)? as usize..))
    }

    /// Appends the event for `notice`, and wakes the waiters that it matches. `Notice::Ready` adds
    /// no event, and only marks the feed as ready. Never trims.
    pub(super) fn push(&mut self, notice: Notice, now_ms: u64) {
        let backlog_event = match notice {
            Notice::Ready => return self.is_feed_ready = true,
            Notice::Reset(Cause::Flushed) => BacklogEvent::Reset(Reset::Flushed),
            Notice::Reset(_) => BacklogEvent::Reset(Reset::Gap),
            Notice::Change(change) => {
                let text =
                    event::change(self.event_id(self.last_event_number() + 1), &change, now_ms);
                BacklogEvent::Change { key: change.key.into(), text: text.into() }
            }
        };
        match &backlog_event {
            BacklogEvent::Change { key, .. } => {
                self.waiters.borrow_mut().wake_matching(key, self.last_event_number());
            }
            BacklogEvent::Reset(_) => self.waiters.borrow_mut().wake_all(self.last_event_number()),
        }
        self.bytes += backlog_event.bytes();
        self.events.push_back(backlog_event);
    }

    /// Records why the feed has closed, and wakes all waiters.
    pub(super) fn close(&mut self, why: Problem) {
        self.close_reason = Some(why);
        self.waiters.borrow_mut().wake_all(self.last_event_number());
    }

    pub(super) fn trim(&mut self, bytes_max: usize) {
        while let Some(oldest) = self.events.pop_front_if(|_| self.bytes > bytes_max) {
            self.bytes -= oldest.bytes();
            self.dropped_event_count += 1;
        }
    }
}
