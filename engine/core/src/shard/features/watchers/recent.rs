//! The latest committed steps of a shard, in a bounded queue with sequence numbers.

use std::collections::VecDeque;

use piccolo_schema::time::Moment;
use piccolo_schema::watch::Poll;
use piccolo_schema::watch::reply::{PollReply, Step};

/// About how many polls it takes to read a full queue.
const POLLS_TO_READ_FULL_QUEUE: usize = 32;

/// An upper bound on the steps that a shard creates in a microsecond.
const STEPS_PER_MICROSECOND_MAX: u64 = 256;

/// A queue of steps that drops the oldest when it is full.
#[derive(Debug)]
pub(super) struct RecentCommittedChanges {
    steps: VecDeque<Step>,
    /// The sequence number of the oldest step.
    oldest_seq: u64,
    /// The total size of the queued steps.
    bytes: usize,
    bytes_max: usize,
}

impl RecentCommittedChanges {
    /// Numbering starts above every number issued before `now`, so that no old cursor is valid.
    pub(super) fn new(bytes_max: usize, now: Moment) -> Self {
        let oldest_seq = 1 + now.0 * STEPS_PER_MICROSECOND_MAX;
        Self { steps: VecDeque::new(), oldest_seq, bytes: 0, bytes_max }
    }

    pub(super) fn push(&mut self, step: Step) {
        self.bytes += step.bytes();
        self.steps.push_back(step);
        while let Some(oldest) = self.steps.pop_front_if(|_| self.bytes > self.bytes_max) {
            self.bytes -= oldest.bytes();
            self.oldest_seq += 1;
        }
    }

    /// Whether the queue has every step from `cursor` on.
    pub(super) fn has_all_changes_from(&self, cursor: u64) -> bool {
        (self.oldest_seq..=self.next_seq()).contains(&cursor)
    }

    /// Fills in a page of steps, starting as close to `cursor` as possible.
    pub(super) fn read(&self, cursor: u64, poll: &Poll, response: &mut PollReply) {
        response.cursor = cursor.clamp(self.oldest_seq, self.next_seq());
        let mut bytes = 0;
        for step in self.steps.range((response.cursor - self.oldest_seq) as usize..) {
            if bytes >= self.bytes_max / POLLS_TO_READ_FULL_QUEUE {
                response.has_more = true;
                return;
            }
            bytes += step.bytes();
            response.steps.extend(poll.select_edits(step));
            response.cursor += 1;
        }
    }

    pub(super) fn next_seq(&self) -> u64 {
        self.oldest_seq + self.steps.len() as u64
    }
}
