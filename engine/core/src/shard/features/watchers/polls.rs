//! Answers the polls of watchers. The first poll starts the shard's [history](super),
//! which is dropped when the polls stop.

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::time::Moment;
use piccolo_schema::watch::Poll;
use piccolo_schema::watch::reply::PollReply;

use super::WatcherHistory;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::features::leader::Replicas;

/// How long the history is kept without a poll.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers a poll with this shard's steps, encoded as a frame. Starts the history if there is
/// none. Shard 0 adds the member list if the watcher's is out of date.
pub(crate) fn answer_watcher_poll(
    replicas: &mut Replicas,
    context: &Context,
    poll: &Poll,
) -> Vec<u8> {
    if replicas.observers.history.is_none() && context.cluster.is_some() {
        replicas.observers.history =
            Some(Box::new(WatcherHistory::new(replicas.partition, context)));
        replicas.update_has_consumers();
        (0..replicas.local_slots.len())
            .for_each(|slot_index| release_to_watchers(replicas, slot_index));
    }
    let Context { me: node, index: shard, shards, .. } = *context;
    let mut response = PollReply { node, shard, shards, ..PollReply::default() };
    if let Some(history) = &mut replicas.observers.history {
        history.last_polled_at = context.now.moment;
        history.read(poll, &mut response);
    }
    let members = || members_to_poll(&context.members);
    response.members_digest = members().fold(0, |all, member| all ^ member.id.0 as u64);
    if shard == 0 && response.members_digest != poll.members_digest {
        response.members = members().map(|member| (member.id, member.client.to_string())).collect();
    }
    let mut frame = Vec::new();
    response.write(&mut frame);
    frame
}

/// Drops the history if no watcher has polled recently.
pub(crate) fn drop_idle_history(replicas: &mut Replicas, now: Moment) {
    let history = &mut replicas.observers.history;
    if history.take_if(|kept| now.since(kept.last_polled_at) > IDLE_TIMEOUT).is_some() {
        replicas.update_has_consumers();
    }
}

/// Releases to watchers the steps at `slot_index` that are committed, and durable if required.
/// All of the replica's changes must have passed through the change feed.
#[cold]
pub(crate) fn release_to_watchers(replicas: &mut Replicas, slot_index: usize) {
    let (slot, local_slot) = (replicas.slot_at(slot_index), &replicas.local_slots[slot_index]);
    if let (Some(history), Some(group), Some(held)) =
        (&mut replicas.observers.history, &local_slot.group, local_slot.position())
    {
        let synced =
            replicas.feed.disk.as_ref().and_then(|disk| disk.wal.last_durable_version(slot));
        let committed = group.committed().min(synced.unwrap_or(held.last));
        history.release_committed_steps(slot, held, committed, local_slot);
    }
}

/// The members that a watcher must poll. A node without a quorum may itself be partitioned, so it
/// lists all members: a watcher that cannot reach them then fails instead of silently missing
/// changes.
fn members_to_poll(members: &Members) -> impl Iterator<Item = &NodeView> {
    let answers = |node: &NodeView| node.state.is_live() && node.state != State::Suspect;
    members.nodes.iter().filter(move |node| answers(node) || !members.majority)
}
