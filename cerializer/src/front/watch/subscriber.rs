//! One client of a feed. It gets events as fast as it reads them.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;

use super::backlog::{Backlog, BacklogEvent};
use super::feeds::Feeds;
use crate::clock::stopwatch;
use crate::front::event_stream::ChunkSender;
use crate::http::event::{self, EventId, Reset};

/// The approximate size of one chunk of events for a client.
const CHUNK_BYTES: usize = 16 << 10;

/// A client and its position in the feed.
pub(super) struct Subscriber {
    pub(super) feeds: Rc<Feeds>,
    pub(super) backlog: watch::Receiver<Backlog>,
    pub(super) prefix: Vec<u8>,
    /// The export path at which the client reads its keys.
    pub(super) resync_export_url_path: String,
    /// The number of the last event that was sent to the client or skipped.
    pub(super) last_consumed_event_number: u64,
    pub(super) keepalive_interval: Duration,
}

impl Subscriber {
    /// Sets the position: after `last_id`, or else at the end. Returns the first message: `ready`
    /// without an id, only the id when resuming, or `reset` if the id is not of this feed.
    pub(super) fn seek_and_encode_first_event(&mut self, last_id: Option<&[u8]>) -> Vec<u8> {
        self.last_consumed_event_number = self.backlog.borrow().last_event_number();
        let end = self.id();
        match last_id.map(EventId::parse) {
            None => event::read_now(end, None, &self.resync_export_url_path),
            Some(Some(id)) if id.feed == end.feed && id.number <= end.number => {
                self.last_consumed_event_number = id.number;
                event::progress(id)
            }
            Some(_) => self.reset(Reset::UnknownId),
        }
    }

    /// Streams until the client disconnects, the feed closes, or `duration` has passed.
    pub(super) async fn run(mut self, mut chunk: Vec<u8>, duration: Duration, client: ChunkSender) {
        let (end, mut is_last) = (stopwatch().saturating_add(duration), false);
        while client.send(Ok(chunk.into())).await.is_ok() && !is_last {
            let wait_max = self.keepalive_interval.min(end.saturating_sub(stopwatch()));
            self.wait_for_events(wait_max).await;
            (chunk, is_last) = match self.next_chunk() {
                Ok(chunk) => (chunk, stopwatch() >= end),
                Err(final_event) => (final_event, true),
            };
        }
    }

    /// Skips events until one matches the prefix, the feed closes, or `limit` has passed.
    async fn wait_for_events(&mut self, limit: Duration) {
        let mut waiter = {
            let backlog = self.backlog.borrow();
            let Some(events) = backlog.events_after(self.last_consumed_event_number) else {
                return;
            };
            self.last_consumed_event_number += events
                .take_while(|backlog_event| !backlog_event.matches_prefix(&self.prefix))
                .count() as u64;
            if self.last_consumed_event_number < backlog.last_event_number()
                || backlog.close_reason.is_some()
            {
                return;
            }
            backlog.waiters.borrow_mut().register(&self.prefix)
        };
        let _fired_or_timed_out = tokio::time::timeout(limit, waiter.changed()).await;
        let backlog = self.backlog.borrow();
        let fired_at = backlog.waiters.borrow_mut().unregister(&self.prefix, waiter);
        self.last_consumed_event_number = fired_at.unwrap_or_else(|| backlog.last_event_number());
    }

    /// The next events, or else a keepalive with the position. `Err` is the final problem event.
    fn next_chunk(&mut self) -> Result<Vec<u8>, Vec<u8>> {
        let events = self.take_encoded_events();
        match &self.backlog.borrow().close_reason {
            _ if !events.is_empty() => Ok(events),
            Some(problem) => Err(event::problem(problem)),
            None => Ok(event::progress(self.id())),
        }
    }

    /// Consumes events until about `CHUNK_BYTES` match the prefix, and returns those. If unread
    /// events were dropped, skips to the end and returns a `too-slow` reset instead.
    fn take_encoded_events(&mut self) -> Vec<u8> {
        let backlog = self.backlog.borrow();
        let Some(mut events) = backlog.events_after(self.last_consumed_event_number) else {
            self.last_consumed_event_number = backlog.last_event_number();
            return self.reset(Reset::TooSlow);
        };
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(backlog_event) = events.next()
        {
            self.last_consumed_event_number += 1;
            match backlog_event {
                BacklogEvent::Change { text, .. } if backlog_event.matches_prefix(&self.prefix) => {
                    self.feeds.metrics.events_sent.inc();
                    chunk.extend_from_slice(text);
                }
                BacklogEvent::Change { .. } => {}
                BacklogEvent::Reset(reset) => chunk.extend(self.reset(*reset)),
            }
        }
        chunk
    }

    /// Encodes a `reset` event at the current position, and counts it in the metrics.
    fn reset(&self, reset: Reset) -> Vec<u8> {
        self.feeds.metrics.reset_events_sent.with_label_values(&[reset.label()]).inc();
        event::read_now(self.id(), Some(reset), &self.resync_export_url_path)
    }

    /// The event id of the client's position.
    fn id(&self) -> EventId {
        self.backlog.borrow().event_id(self.last_consumed_event_number)
    }
}
