//! The reply to INFO with its keyspace section, which adds up the key counts of many shards.
//!
//! Many clients send INFO on each connect, so this asks each shard once, not each slot as DBSIZE
//! does. A request goes to the leader of one uncounted slot, and that shard counts all requested
//! slots that it leads. No slot is counted twice, even while leaders change.

use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;
use piccolo_store::slot_set::SlotSet;

use super::key_counts::KeyCounts;
use super::slot_request::SlotRequest;

/// How long a request waits for a leader. Short, because monitoring needs INFO most in an outage.
pub(crate) const KEY_COUNT_WAIT: Duration = Duration::from_secs(1);

/// INFO, waiting for its last section.
#[derive(Debug)]
pub(crate) struct KeyspaceInfo {
    /// The text that precedes the lines of the databases.
    head: String,
    /// Disjoint sets of slots that are yet to be counted. Each has one request in flight at most.
    groups: Vec<SlotSet>,
    /// Indices of the groups whose next request is due.
    due: Vec<usize>,
    counts: KeyCounts,
    uncounted_slots: usize,
}

impl KeyspaceInfo {
    /// `groups` has the slots of each leader. `uncounted_slots` have no leader that can be queried.
    pub(crate) fn new(head: String, groups: Vec<SlotSet>, uncounted_slots: usize) -> Self {
        let due = (0..groups.len()).collect();
        Self { head, groups, due, counts: KeyCounts::default(), uncounted_slots }
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        let requests = self.due.drain(..).filter_map(|index| {
            let slots = &self.groups[index];
            Some(SlotRequest {
                part: index as u32,
                slot: slots.first_from(0)?,
                database: Database::FIRST,
                kind: RequestKind::Sweep,
                write: false,
                body: KeyCounts::request(slots).into(),
            })
        });
        requests.collect()
    }

    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        let slots = &mut self.groups[part as usize];
        let before = slots.len();
        self.counts.add_answer(answer).for_each(|slot| slots.remove(slot));
        if slots.len() < before {
            self.due.push(part as usize);
        } else {
            // The leader failed. Trying its other slots would add a timeout for each.
            self.uncounted_slots += before;
            slots.clear();
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.groups.iter().all(SlotSet::is_empty)
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        let Self { head, counts, .. } = self;
        let text = match self.uncounted_slots {
            0 => format!("{head}{counts}"),
            slots => format!("{head}{counts}piccolo_uncounted_slots:{slots}\r\n"),
        };
        reply.verbatim(*b"txt", &text);
    }
}
