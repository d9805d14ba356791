//! The recent messages of all topics, serialized once for all clients.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::rc::Rc;

/// Maximum memory of the events of all logins.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The smallest share of a login: room for the longest message in base64.
const SHARE_BYTES_MIN: usize = 2 << 20;

/// The approximate memory of an event besides its text.
const EVENT_OVERHEAD_BYTES: usize = 128;

/// Identifies a topic from its first client's arrival until its last client's departure.
pub(super) type TopicId = u64;

/// The text of an event. The box is separate so that a `Weak` does not keep the text allocated.
pub(super) type EventText = Rc<Box<[u8]>>;

/// A bounded queue of events, numbered from 1 and indexed by topic. The oldest are dropped first.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The text of each event, by its topic and its number among the events of all topics.
    events: BTreeMap<(TopicId, u64), EventText>,
    /// The topic of each event, oldest first.
    topics_in_order: VecDeque<TopicId>,
    dropped_event_count: u64,
    /// For each current topic, the number of its latest dropped event, or 0.
    last_dropped_by_topic: BTreeMap<TopicId, u64>,
    /// The approximate memory of all queued events.
    bytes: usize,
    /// The number of backlogs that share `BACKLOG_BYTES_MAX`.
    share_count: usize,
}

impl Backlog {
    /// Starts to track which of the topic's events are dropped.
    pub(super) fn add_topic(&mut self, topic: TopicId) {
        self.last_dropped_by_topic.insert(topic, 0);
    }

    /// Stops tracking the topic's dropped events. Its events remain until they are the oldest.
    pub(super) fn remove_topic(&mut self, topic: TopicId) {
        self.last_dropped_by_topic.remove(&topic);
    }

    pub(super) fn last_event_number(&self) -> u64 {
        self.dropped_event_count + self.topics_in_order.len() as u64
    }

    /// Appends an event, and drops the oldest events beyond this backlog's share of memory.
    pub(super) fn push(&mut self, topic: TopicId, text: Vec<u8>) {
        self.bytes += text.len() + EVENT_OVERHEAD_BYTES;
        self.topics_in_order.push_back(topic);
        self.events.insert((topic, self.last_event_number()), Rc::new(text.into()));
        self.trim();
    }

    /// Limits the backlog to its share among `share_count` backlogs.
    pub(super) fn share_limit(&mut self, share_count: usize) {
        self.share_count = share_count;
        self.trim();
    }

    fn trim(&mut self) {
        let bytes_max = (BACKLOG_BYTES_MAX / self.share_count.max(1)).max(SHARE_BYTES_MIN);
        while let Some(topic) = self.topics_in_order.pop_front_if(|_| self.bytes > bytes_max) {
            self.dropped_event_count += 1;
            let number = self.dropped_event_count;
            let text = self.events.remove(&(topic, number));
            self.bytes -= text.map_or(0, |text| text.len()) + EVENT_OVERHEAD_BYTES;
            self.last_dropped_by_topic.entry(topic).and_modify(|last| *last = number);
        }
    }

    /// The events of `topics` after event `number`, in order and with their numbers; `None` if some
    /// of them were dropped.
    pub(super) fn events_after(
        &self,
        topics: impl Iterator<Item = TopicId>,
        number: u64,
    ) -> Option<impl Iterator<Item = (u64, &EventText)>> {
        let mut queues = Vec::new();
        for topic in topics {
            if self.last_dropped_by_topic.get(&topic).is_some_and(|last| *last > number) {
                return None;
            }
            let range = (Bound::Excluded((topic, number)), Bound::Included((topic, u64::MAX)));
            let events = self.events.range(range).map(|((_, number), text)| (*number, text));
            queues.push(events.peekable());
        }
        Some(std::iter::from_fn(move || {
            let heads = queues.iter_mut().filter_map(|queue| Some((queue.peek()?.0, queue)));
            heads.min_by_key(|(number, _)| *number)?.1.next()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers_after(backlog: &Backlog, topics: &[TopicId], number: u64) -> Option<Vec<u64>> {
        let events = backlog.events_after(topics.iter().copied(), number)?;
        Some(events.map(|(number, _)| number).collect())
    }

    #[test]
    fn only_a_client_with_a_dropped_unread_event_has_fallen_behind() {
        let mut backlog = Backlog::default();
        (1..=3).for_each(|topic| backlog.add_topic(topic));
        for topic in [1, 2, 3, 2] {
            backlog.push(topic, vec![0; BACKLOG_BYTES_MAX / 4]);
        }
        assert_eq!(numbers_after(&backlog, &[1, 2], 0), None);
        assert_eq!(numbers_after(&backlog, &[1, 2], 1), Some(vec![2, 4]));
        assert_eq!(numbers_after(&backlog, &[3, 2], 0), Some(vec![2, 3, 4]));
    }
}
