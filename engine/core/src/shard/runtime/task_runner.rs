//! Runs [tasks](super), which build a reply from several answers: starts them, passes
//! them answers, and delivers their replies.

pub(crate) mod queue;

use slab::Slab;

use super::broadcast::{AnswerMergeFormat, broadcast_task};
use super::forwarding::Forwarder;
use super::forwarding::requests::RETAINED_CAPACITY_ITEMS;
use super::task::{Event, Progress, ShardCall, Task};
use crate::shard::clients::connection::Connections;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use piccolo_schema::link::ReplySource;
use queue::{TaskEvent, TaskQueue};

/// Drives the tasks of a shard's clients. A task is stored in its client's reply order.
#[derive(Debug, Default)]
pub(crate) struct TaskRunner {
    /// Tasks that continue in the next turn.
    tasks_for_next_turn: Vec<TaskEvent>,
    /// The reply that each unanswered shard request belongs to, by request id.
    reply_to_by_shard_request: Slab<ReplyTo>,
}

impl TaskRunner {
    /// Whether no task is ready to run. Tasks may still be waiting for answers.
    #[inline]
    pub(crate) fn is_idle(&self, queue: &TaskQueue) -> bool {
        queue.events.is_empty() && self.tasks_for_next_turn.is_empty()
    }

    /// Makes the tasks that yielded in the last turn runnable.
    #[inline]
    pub(crate) fn resume_yielded(&mut self, queue: &mut TaskQueue) {
        if !self.tasks_for_next_turn.is_empty() {
            queue.events.extend(self.tasks_for_next_turn.drain(..));
        }
    }

    /// Frees the capacity that a burst of events left behind.
    pub(crate) fn shrink(&mut self, queue: &mut TaskQueue) {
        queue.events.shrink_to(RETAINED_CAPACITY_ITEMS.max(2 * queue.events.len()));
        self.tasks_for_next_turn
            .shrink_to(RETAINED_CAPACITY_ITEMS.max(2 * self.tasks_for_next_turn.len()));
    }

    /// Starts a task that collects an answer from every shard of the node. Returns the request id
    /// for each shard; `None` if the command must wait. The caller sends the requests.
    pub(crate) fn begin_broadcast(
        &mut self,
        connections: &mut Connections,
        context: &mut Context,
        connection_id: ConnectionId,
        format: AnswerMergeFormat,
    ) -> Option<Vec<usize>> {
        connections.session(connection_id)?.pause_until_answered().then(|| {
            let task = broadcast_task(context.shards.into(), format);
            let state = ReplyState::Task(Box::new(task));
            let reply_seq = connections.reserve_reply(context, connection_id, state, None);
            let to = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
            (0..context.shards).map(|_| self.reply_to_by_shard_request.insert(to)).collect()
        })
    }

    /// Handles a shard's answer to a broadcast.
    pub(crate) fn on_shard_answer(
        &mut self,
        connections: &mut Connections,
        request_id: usize,
        answer: &[u8],
    ) {
        if let Some(to) = self.reply_to_by_shard_request.try_remove(request_id) {
            connections.task_queue.push_answer(to, answer);
        }
    }

    /// Passes answers to tasks and sends their next requests, until no task can progress.
    #[inline]
    pub(crate) fn run(
        &mut self,
        connections: &mut Connections,
        forwarder: &mut Forwarder,
        slots: &mut Slots,
        env: &mut ShardEnv,
    ) {
        while !connections.task_queue.events.is_empty() {
            self.run_next(connections, forwarder, slots, env);
        }
    }

    /// Passes the oldest event to its task, then finishes the task or forwards its next requests.
    /// Also charges the answer to the client's budget.
    #[inline(never)]
    fn run_next(
        &mut self,
        connections: &mut Connections,
        forwarder: &mut Forwarder,
        slots: &mut Slots,
        env: &mut ShardEnv,
    ) {
        let Some((connection_id, reply_seq, event)) = connections.task_queue.events.pop_front()
        else {
            return;
        };
        if let Some(Event::Answer(_, answer, _)) = &event {
            connections.add_partial_result_bytes(connection_id, answer.len());
        }
        let Some((task, resp3)) = running_task(connections, connection_id, reply_seq) else {
            return;
        };
        let progress = task.resume(event, env.context.now, resp3);
        let Progress { requests, shard_calls, needs_next_turn, drops_answers, .. } = progress;
        let reply = progress.reply.map(|reply| (reply, progress.reply_source));
        if (drops_answers || reply.is_some())
            && let Some(connection) = connections.get_mut(connection_id)
        {
            connection.partial_result_bytes = 0;
        }
        for call in shard_calls {
            let task = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
            serve_call(connections, slots, task, call);
        }
        if needs_next_turn {
            self.tasks_for_next_turn.push((connection_id, reply_seq, Some(Event::Turn)));
        }
        if let Some(reply) = reply {
            return finish_task(connections, &mut env.context, connection_id, reply_seq, reply);
        }
        for request in requests {
            let reply_to =
                ReplyTo { connection_id, reply_seq, task_part_index: request.task_part_id };
            forwarder.forward(connections, slots, env, request, resp3, reply_to);
        }
    }
}

/// Starts a task if all earlier commands are answered, or else returns false. Later commands
/// wait until the task is done.
pub(crate) fn begin_task(
    connections: &mut Connections,
    context: &mut Context,
    connection_id: ConnectionId,
    make: impl FnOnce() -> Task,
) -> bool {
    let Some(session) = connections.session(connection_id) else { return true };
    if !session.pause_until_answered() {
        return false;
    }
    let reply_seq =
        connections.reserve_reply(context, connection_id, ReplyState::Task(Box::new(make())), None);
    connections.task_queue.events.push_back((connection_id, reply_seq, None));
    true
}

/// Does what `task` has asked of its shard.
fn serve_call(connections: &mut Connections, slots: &mut Slots, task: ReplyTo, call: ShardCall) {
    let queue = &mut connections.task_queue;
    match call {
        ShardCall::Track(keys) => queue.keys_to_track.push((task, keys)),
        ShardCall::AwaitLibraries => queue.library_waiters.push(task),
        ShardCall::Target(call) => queue.call_target(task, call),
        ShardCall::Spawn(spawned) => queue.spawn(*spawned, None),
        ShardCall::CacheScript(name, text) => slots.scripts.cache_script(name, &text),
        ShardCall::Select(database) => {
            if let Some(session) = connections.session(task.connection_id) {
                session.database = database;
            }
        }
        ShardCall::Watch(keys) => {
            if let Some(session) = connections.session(task.connection_id) {
                session.watched.add(keys);
                connections.update_charge(task.connection_id);
            }
        }
    }
}

/// Delivers a finished task's reply and counts the call. A task without a client is just dropped.
fn finish_task(
    connections: &mut Connections,
    context: &mut Context,
    connection_id: ConnectionId,
    reply_seq: u64,
    (bytes, source): (Vec<u8>, ReplySource),
) {
    let Some(connection) = connections.table.get_mut(connection_id) else {
        return connections.task_queue.finish_orphan(connection_id, reply_seq, bytes);
    };
    let session = &mut connection.session;
    let Some(pending) = session.replies.pending(reply_seq) else { return };
    pending.record_call(context, connections.error_counts.record_reply(&bytes).written_by(source));
    session.replies.make_ready(reply_seq, bytes);
    connections.flush_ready_replies(connection_id);
}

/// A running task, and whether its client speaks RESP3.
fn running_task(
    connections: &mut Connections,
    connection_id: ConnectionId,
    reply_seq: u64,
) -> Option<(&mut Task, bool)> {
    if let Some(task) =
        connections.task_queue.tasks_of_closed_clients.get_mut(&(connection_id, reply_seq))
    {
        return Some((task, false));
    }
    let session = &mut connections.table.get_mut(connection_id)?.session;
    let resp3 = session.resp3;
    match &mut session.replies.pending(reply_seq)?.state {
        ReplyState::Task(task) => Some((task, resp3)),
        _ => None,
    }
}
