//! Answers the polls of watchers. The first poll starts the shard's [history](super),
//! which is dropped when the polls stop.

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::time::Moment;
use piccolo_schema::watch::{Poll, PollReply};

use super::WatcherHistory;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::replicas::Slots;

/// How long the history is kept without a poll.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

impl Slots {
    /// Answers a poll with this shard's steps, encoded as a frame. Starts the history if there is
    /// none. Shard 0 adds the member list if the watcher's is out of date.
    pub(crate) fn answer_watcher_poll(&mut self, context: &Context, poll: &Poll) -> Vec<u8> {
        if self.feed.history.is_none() && context.cluster.is_some() {
            self.feed.set_history(Some(WatcherHistory::new(self.partition, context)));
            (0..self.local_slots.len()).for_each(|slot_index| self.release_to_watchers(slot_index));
        }
        let Context { me: node, index: shard, shards, .. } = *context;
        let mut response = PollReply { node, shard, shards, ..PollReply::default() };
        if let Some(history) = &mut self.feed.history {
            history.last_polled_at = context.now.moment;
            history.read(poll, &mut response);
        }
        let members = || members_to_poll(&context.members);
        response.members_digest = members().fold(0, |all, member| all ^ member.id.0 as u64);
        if shard == 0 && response.members_digest != poll.members_digest {
            response.members =
                members().map(|member| (member.id, member.client.to_string())).collect();
        }
        let mut frame = Vec::new();
        response.write(&mut frame);
        frame
    }

    /// Drops the history if no watcher has polled recently.
    pub(crate) fn drop_idle_history(&mut self, now: Moment) {
        if self
            .feed
            .history
            .as_ref()
            .is_some_and(|kept| now.since(kept.last_polled_at) > IDLE_TIMEOUT)
        {
            self.feed.set_history(None);
        }
    }

    /// Releases to watchers the steps at `slot_index` that are committed, and durable if required.
    /// All of the replica's changes must have passed through the change feed.
    #[inline]
    pub(crate) fn release_to_watchers(&mut self, slot_index: usize) {
        if self.feed.history.is_some() {
            self.release_committed_to_history(slot_index);
        }
    }

    #[cold]
    fn release_committed_to_history(&mut self, slot_index: usize) {
        let (slot, local_slot) = (self.slot_at(slot_index), &self.local_slots[slot_index]);
        if let (Some(history), Some(group), Some(held)) =
            (&mut self.feed.history, &local_slot.group, local_slot.position())
        {
            let synced =
                self.feed.disk.as_ref().and_then(|disk| disk.wal.last_durable_version(slot));
            let committed = group.committed().min(synced.unwrap_or(held.last));
            history.release_committed_steps(slot, held, committed, local_slot);
        }
    }
}

/// The members that a watcher must poll. A node without a quorum may itself be partitioned, so it
/// lists all members: a watcher that cannot reach them then fails instead of silently missing
/// changes.
fn members_to_poll(members: &Members) -> impl Iterator<Item = &NodeView> {
    let answers = |node: &NodeView| node.state.is_live() && node.state != State::Suspect;
    members.nodes.iter().filter(move |node| answers(node) || !members.majority)
}
