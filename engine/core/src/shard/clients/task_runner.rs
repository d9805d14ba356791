//! Runs [tasks](crate::shard::task), which build a reply from several answers: starts them, passes
//! them answers, and delivers their replies.

pub(super) mod queue;

use super::Clients;
use super::reply_order::{ReplyState, ReplyTo};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::task::{Broadcast, ReplyFormat, ScriptTexts, Task, TextOperation};
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;

impl Clients {
    /// Starts a task if all earlier commands are answered, or else returns false. Later commands
    /// wait until the task is done.
    pub(crate) fn begin_task(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        make: impl FnOnce() -> Task,
    ) -> bool {
        let Some(session) = self.connections.session(connection_id) else { return true };
        if !session.pause_until_answered() {
            return false;
        }
        let reply_seq =
            self.reserve_reply(context, connection_id, ReplyState::Task(Box::new(make())), None);
        self.tasks.events.push_back((connection_id, reply_seq, None));
        true
    }

    /// Starts a task that collects an answer from every shard of the node. Returns the request id
    /// for each shard; `None` if the command must wait.
    pub(crate) fn begin_broadcast(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        format: ReplyFormat,
    ) -> Option<Vec<usize>> {
        self.connections.session(connection_id)?.pause_until_answered().then(|| {
            let task = Task::Broadcast(Broadcast::new(context.shards.into(), format));
            let reply_seq =
                self.reserve_reply(context, connection_id, ReplyState::Task(Box::new(task)), None);
            let to = ReplyTo { connection_id, reply_seq, part: 0 };
            (0..context.shards).map(|_| self.tasks.shard_requests.insert(to)).collect()
        })
    }

    pub(crate) fn on_shard_answer(&mut self, request_id: usize, answer: &[u8]) {
        if let Some(to) = self.tasks.shard_requests.try_remove(request_id) {
            self.tasks.push_answer(to, answer);
        }
    }

    /// Passes answers to tasks and sends their next requests, until no task can progress.
    #[inline]
    pub(crate) fn run_tasks(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        while !self.tasks.events.is_empty() {
            self.run_next_task(slots, env);
        }
    }

    fn run_next_task(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Some((connection_id, reply_seq, input)) = self.tasks.events.pop_front() else { return };
        if let Some((_, answer)) = &input {
            self.connections.add_gathered_bytes(connection_id, answer.len());
        }
        let Some((task, resp3)) = self.task(connection_id, reply_seq) else { return };
        match input {
            Some((part, answer)) => task.on_answer(part, &answer),
            None => task.begin_turn(),
        }
        if let Task::ScriptTexts(ScriptTexts {
            operation: TextOperation::Fetch(name, Some(text)),
            ..
        }) = task
        {
            slots.scripts.cache_script(*name, text);
        }
        let requests = task.poll();
        let (needs_next_turn, done) = (task.needs_next_turn(), task.is_done());
        if !task.keeps_answers()
            && let Some(connection) = self.connections.get_mut(connection_id)
        {
            connection.gathered_bytes = 0;
        }
        if needs_next_turn {
            self.tasks.yielded.push((connection_id, reply_seq, None));
        }
        if done {
            self.finish_task(&mut env.context, connection_id, reply_seq);
            return;
        }
        for request in requests {
            let reply_to = ReplyTo { connection_id, reply_seq, part: request.part };
            self.request(slots, env, request, resp3, reply_to);
        }
    }

    fn finish_task(&mut self, context: &mut Context, connection_id: ConnectionId, reply_seq: u64) {
        self.tasks.orphans.remove(&(connection_id, reply_seq));
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        connection.gathered_bytes = 0;
        let session = &mut connection.session;
        let resp3 = session.resp3;
        let Some(pending) = session.replies.pending(reply_seq) else { return };
        let ReplyState::Task(task) = &mut pending.state else { return };
        let bytes = task.take_reply(resp3);
        if let Task::Exec(exec) = &**task {
            session.database = exec.selected().unwrap_or(session.database);
        }
        let watched = match &mut **task {
            Task::Watch(watch) if watch.error.is_none() => std::mem::take(&mut watch.keys),
            _ => Vec::new(),
        };
        pending.count(context, CallResult::from_reply(&bytes));
        session.replies.make_ready(reply_seq, bytes);
        if !watched.is_empty() {
            session.watched.add(watched);
            self.connections.update_charge(connection_id);
        }
        self.flush_ready_replies(connection_id);
    }

    /// A running task, and whether its client speaks RESP3.
    fn task(&mut self, connection_id: ConnectionId, reply_seq: u64) -> Option<(&mut Task, bool)> {
        if let Some(task) = self.tasks.orphans.get_mut(&(connection_id, reply_seq)) {
            return Some((task, false));
        }
        let session = self.connections.session(connection_id)?;
        let resp3 = session.resp3;
        match &mut session.replies.pending(reply_seq)?.state {
            ReplyState::Task(task) => Some((task, resp3)),
            _ => None,
        }
    }
}
