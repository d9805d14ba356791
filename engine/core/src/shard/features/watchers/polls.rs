//! Answers the polls of watchers. The first poll starts the shard's [history](super),
//! which is dropped when the polls stop.
//!
//! A poll that would find nothing may first wait, in a task, until any shard has a new step.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::time::Moment;
use piccolo_schema::watch::reply::PollReply;
use piccolo_schema::watch::{POLL_WAIT_MAX, Poll};

use super::WatcherHistory;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::shard_request::{ShardRequest, TaskId};
use crate::shard::transport::ConnectionId;

/// How long the history is kept without a poll.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The tasks, in any shard of the node, whose polls wait for this shard's next step.
#[derive(Debug, Default)]
pub(super) struct WaitingPolls {
    /// The task of each shard and connection, and when it stops waiting by itself.
    pub(super) tasks: BTreeMap<(u16, ConnectionId), (TaskId, Moment)>,
    /// The sequence number of the step for which they wait.
    next_seq: u64,
}

/// Whether a poll with these cursors would find nothing in this shard.
pub(crate) fn is_caught_up(replicas: &Replicas, context: &Context, cursors: &[u64]) -> bool {
    let history = replicas.observers.history.as_ref();
    let next_seq = history.map(|history| history.recent_committed_changes.next_seq());
    next_seq.is_some_and(|next_seq| cursors.get(usize::from(context.index)) == Some(&next_seq))
}

/// Arranges that this shard's next step wakes `task`. Returns false if the task need not wait.
pub(crate) fn await_steps(
    replicas: &mut Replicas,
    context: &Context,
    cursors: &[u64],
    asker: u16,
    task: TaskId,
) -> bool {
    let is_caught_up = is_caught_up(replicas, context, cursors);
    let Some(history) = replicas.observers.history.as_mut().filter(|_| is_caught_up) else {
        return false;
    };
    // Earlier tasks may wait for an earlier step, which this turn has already added.
    if !history.is_awaited() {
        history.waiting_polls.next_seq = history.recent_committed_changes.next_seq();
    }
    history.waiting_polls.tasks.insert((asker, task.0), (task, context.now.moment + POLL_WAIT_MAX));
    true
}

/// Wakes the waiting polls if there is a new step, or if they would delay the node's exit.
#[inline(never)]
pub(crate) fn wake_waiting_polls(
    history: &mut WatcherHistory,
    mut wake_own_task: impl FnMut(TaskId),
    env: &mut ShardEnv,
) {
    if history.waiting_polls.next_seq == history.recent_committed_changes.next_seq()
        && env.context.shutdown_began_at.is_none()
    {
        return;
    }
    for ((shard, _), (task, _)) in std::mem::take(&mut history.waiting_polls.tasks) {
        if shard == env.context.index {
            wake_own_task(task);
        } else {
            env.mesh.notify(shard, ShardRequest::Wake(task));
        }
    }
}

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

/// Forgets the polls that have stopped waiting, and the history if no watcher has polled recently.
pub(crate) fn drop_idle_history(replicas: &mut Replicas, now: Moment) {
    let history = &mut replicas.observers.history;
    if let Some(history) = history {
        history.waiting_polls.tasks.retain(|_, (_, until)| now <= *until);
    }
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
            replicas.feed.disk.as_ref().and_then(|disk| disk.wal.last_stored_version(slot));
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
