//! Finds a connection's unanswered commands on one slot, which a read at a follower must not
//! overtake. The index is built on demand, so other commands do not pay for it.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::{QueuedReply, ReplyOrder, ReplyState};

#[derive(Debug, Default)]
pub(super) struct CommandsBySlot {
    /// The slots and sequence numbers of sent commands, which may have been answered since.
    sent: BTreeSet<(Slot, u64)>,
    /// The commands from this sequence number on are not indexed yet.
    end: u64,
    /// When a read first followed another to the leader, since the queue was empty.
    follows_reads_since: Option<Moment>,
}

impl ReplyOrder {
    /// The latest unanswered command before `reply_seq` that was sent to `slot`.
    pub(crate) fn last_unanswered_in(
        &mut self,
        slot: Slot,
        reply_seq: u64,
    ) -> Option<&QueuedReply> {
        let (first, end) = (self.first_seq, self.next_seq());
        if reply_seq == first {
            self.by_slot.take_if(|it| it.end <= first);
            return None;
        }
        let index = self.by_slot.get_or_insert_default();
        let unanswered = |seq: u64| {
            self.pending.get(seq.checked_sub(first)? as usize).filter(|it| it.is_unanswered())
        };
        if index.end <= first {
            **index = CommandsBySlot { end: first, ..CommandsBySlot::default() };
        } else if index.sent.len() > 2 * self.pending.len() {
            index.sent.retain(|(_, seq)| *seq >= first);
        }
        let added = std::mem::replace(&mut index.end, end)..end;
        index.sent.extend(added.filter_map(|seq| Some((unanswered(seq)?.sent?.slot, seq))));
        loop {
            let last =
                *index.sent.range(..(slot, reply_seq)).next_back().filter(|it| it.0 == slot)?;
            if let Some(command) = unanswered(last.1) {
                return Some(command);
            }
            index.sent.remove(&last);
        }
    }

    /// Records that a read follows another to the leader. Returns for how long reads have done so.
    pub(crate) fn follow_read(&mut self, now: Moment) -> Duration {
        now.since(*self.by_slot.get_or_insert_default().follows_reads_since.get_or_insert(now))
    }

    /// Whether the reply to a later command on the slot has arrived.
    pub(crate) fn has_later_reply_in(&self, slot: Slot, reply_seq: u64) -> bool {
        self.pending.iter().skip((reply_seq + 1 - self.first_seq) as usize).any(|it| {
            matches!(it.state, ReplyState::Ready(_))
                && it.sent.is_some_and(|sent| sent.slot == slot)
        })
    }

    pub(super) fn index_deferred_command(&mut self, slot: Slot, reply_seq: u64) {
        if let Some(index) = self.by_slot.as_mut().filter(|it| reply_seq < it.end) {
            index.sent.insert((slot, reply_seq));
        }
    }
}
