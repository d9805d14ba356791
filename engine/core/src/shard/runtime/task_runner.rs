//! Runs [tasks](super::task): starts them, passes them events, and delivers their replies.

pub(crate) mod queue;

use scoped_tls_hkt::scoped_thread_local;

use super::io::ShardIo;
use super::task::{Event, Progress, Task};
use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::protocol::failure::{Cause, Failure, ReplyResult, cause_of, into_reply};
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;

// A future cannot keep a `&mut` across an `await` while other tasks run. So the shard lends itself
// for each poll.
scoped_thread_local!(static mut SHARD: for<'a> (&'a mut Clients, &'a mut Slots, &'a mut ShardEnv));

/// Gives the running task access to its shard. Nothing else runs between two `await`s, so a task
/// can check a condition and act on it. Calls must not be nested.
pub(crate) fn with_shard<R>(access: impl FnOnce(&mut ShardIo<'_>) -> R) -> R {
    with_clients(|clients, slots, env| access(&mut clients.io(slots, env)))
}

/// As [`with_shard`], with the state that features keep in [`Clients`].
pub(crate) fn with_clients<R>(
    access: impl FnOnce(&mut Clients, &mut Slots, &mut ShardEnv) -> R,
) -> R {
    SHARD.with(|(clients, slots, env)| access(clients, slots, env))
}

impl Clients {
    /// Passes events to tasks and sends their next requests, until no task can progress.
    #[inline]
    pub(crate) fn run_tasks(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        while !self.connections.task_queue.events.is_empty() {
            self.run_next_task(slots, env);
        }
    }

    /// Passes the oldest event to its task, then finishes the task or forwards its next requests.
    /// Also charges the answer to the client's budget.
    #[inline(never)]
    fn run_next_task(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Some((id, event)) = self.connections.task_queue.events.pop_front() else { return };
        let (connection_id, reply_seq) = id;
        if let Some(Event::Answer(_, Ok(answer) | Err(Failure { reply: answer, .. }))) = &event {
            self.connections.add_partial_result_bytes(connection_id, answer.len());
        }
        let direct_answers = self.connections.task_queue.direct_answers.remove(&id);
        let events = direct_answers.into_iter().flatten().map(Event::Direct).chain(event);
        let Some((stored, resp3)) = find_task(&mut self.connections, id) else { return };
        let (mut task, now) = (stored.take(), env.context.now);
        self.connections.task_queue.running = id;
        let progress = SHARD.set((self, slots, env), || task.resume(events, now, resp3));
        let Progress { requests, deadline, needs_next_turn, drops_answers, reply } = progress;
        let connections = &mut self.connections;
        if (drops_answers || reply.is_some())
            && let Some(connection) = connections.get_mut(connection_id)
        {
            connection.partial_result_bytes = 0;
        }
        if let Some(reply) = reply {
            return finish_task(connections, &mut env.context, id, reply);
        }
        if let Some((stored, _)) = find_task(connections, id) {
            *stored = task;
        }
        if needs_next_turn {
            connections.task_queue.next_turn.push(id);
        }
        self.io(slots, env).with_timeout(deadline.map(|it| it.since(now.moment)), |io| {
            io.note_forwarded_parts(id, &requests);
            for request in requests {
                let reply_to =
                    ReplyTo { connection_id, reply_seq, task_part_index: request.task_part_id };
                io.forward(request, resp3, reply_to);
            }
        });
    }
}

/// Starts a client's task if all its earlier commands are answered, or else returns `None`. Later
/// commands wait until the task is done.
pub(crate) fn try_begin_task(
    connections: &mut Connections,
    context: &mut Context,
    connection_id: ConnectionId,
    make: impl FnOnce() -> Task,
) -> Option<TaskId> {
    let session = connections.session(connection_id)?;
    if !session.pause_until_answered() {
        return None;
    }
    let state = ReplyState::Task(Box::new(make()));
    let id = (connection_id, connections.reserve_reply(context, connection_id, state, None));
    connections.task_queue.wake(id);
    Some(id)
}

/// As [`try_begin_task`]. Returns false if the command must be dispatched again later.
pub(crate) fn begin_task(
    connections: &mut Connections,
    context: &mut Context,
    connection_id: ConnectionId,
    make: impl FnOnce() -> Task,
) -> bool {
    try_begin_task(connections, context, connection_id, make).is_some()
        || connections.get(connection_id).is_none()
}

/// Delivers a finished task's reply and counts the call. A task without a client is just dropped.
fn finish_task(
    connections: &mut Connections,
    context: &mut Context,
    (connection_id, reply_seq): TaskId,
    result: ReplyResult,
) {
    let Some(connection) = connections.table.get_mut(connection_id) else {
        connections.task_queue.detached.remove(&(connection_id, reply_seq));
        return;
    };
    let session = &mut connection.session;
    let Some(pending) = session.replies.pending(reply_seq) else { return };
    let (cause, bytes) = (cause_of(&result).unwrap_or(Cause::Command), into_reply(result));
    let result = connections.error_counts.record_reply(&bytes).written_by(cause.source());
    pending.record_call(context, result);
    if result != CallResult::Ok {
        connection.is_closing |= session.on_error(context, reply_seq, cause, &bytes);
    }
    session.replies.make_ready(reply_seq, bytes);
    connections.flush_ready_replies(connection_id);
}

/// An unfinished task, and whether its requests ask for RESP3.
#[inline]
pub(crate) fn find_task(connections: &mut Connections, id: TaskId) -> Option<(&mut Task, bool)> {
    let Some(connection) = connections.table.get_mut(id.0) else {
        return connections.task_queue.detached.get_mut(&id).map(|(task, resp3)| (task, *resp3));
    };
    let resp3 = connection.session.resp3;
    match &mut connection.session.replies.pending(id.1)?.state {
        ReplyState::Task(task) => Some((task, resp3)),
        _ => None,
    }
}
