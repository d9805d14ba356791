//! A shard's queue of task events, and the tasks whose client has disconnected. Such a task runs to
//! completion if it writes: otherwise only some of its slots would apply the write.

use std::collections::{BTreeMap, VecDeque};

use crate::shard::clients::reply_order::{ReplyOrder, ReplyState, ReplyTo};
use crate::shard::features::keyspace::migrate::connections::TargetConnections;
use crate::shard::features::keyspace::migrate::target::TargetCall;
use crate::shard::features::messaging::owner::{Answered, Answers, Owner};
use crate::shard::runtime::task::{Event, OnDisconnect, ReadKeys, Task};
use crate::shard::transport::ConnectionId;
use piccolo_schema::link::ReplySource;

/// An event for the task with this connection and reply sequence number. `None` starts the task.
pub(super) type TaskEvent = (ConnectionId, u64, Option<Event>);

/// The input of the [`TaskRunner`](super::TaskRunner), which delivery fills.
#[derive(Debug, Default)]
pub(crate) struct TaskQueue {
    /// The events that tasks have yet to be given, oldest first.
    pub(super) events: VecDeque<TaskEvent>,
    /// Tasks without a client, by the original connection and reply sequence number, which their
    /// answers carry.
    pub(super) tasks_of_closed_clients: BTreeMap<(ConnectionId, u64), Box<Task>>,
    /// The answers to the requests of messaging, which belong to no client either.
    pub(crate) messaging_answers: Answers,
    /// Tasks that wait until messaging tracks the keys that their scripts have read.
    pub(crate) keys_to_track: Vec<(ReplyTo, ReadKeys)>,
    /// Tasks that wait for the shard's lease on the function libraries.
    pub(super) library_waiters: Vec<ReplyTo>,
    /// The connections of MIGRATE.
    pub(crate) targets: Box<TargetConnections>,
    /// The number of tasks that were started without a client.
    spawned_count: u64,
    /// Who gets the replies of such tasks, by their number.
    owner_by_spawned_task: BTreeMap<u64, Owner>,
}

/// Stands for the connection of the tasks that never had a client. No [`Owner`] has this id.
fn spawned_tasks_connection_id() -> ConnectionId {
    ConnectionId::internal(u32::MAX)
}

impl TaskQueue {
    /// Empties the `replies` of a client that has disconnected, and keeps only its writing tasks.
    pub(crate) fn adopt_orphans(&mut self, connection_id: ConnectionId, replies: &mut ReplyOrder) {
        for (reply_seq, state) in replies.take_pending() {
            if let ReplyState::Task(task) = state
                && task.on_disconnect() == OnDisconnect::Continue
                && !self.targets.cancel_wait(connection_id)
            {
                self.events.push_back((connection_id, reply_seq, Some(Event::Disconnect)));
                self.tasks_of_closed_clients.insert((connection_id, reply_seq), task);
            }
        }
    }

    /// Starts a task that has no client. Its reply goes to `owner`, if there is one.
    pub(crate) fn spawn(&mut self, task: Task, owner: Option<Owner>) {
        self.spawned_count += 1;
        let (id, number) = (spawned_tasks_connection_id(), self.spawned_count);
        self.tasks_of_closed_clients.insert((id, number), Box::new(task));
        self.owner_by_spawned_task.extend(owner.map(|owner| (number, owner)));
        self.events.push_back((id, number, None));
    }

    /// Removes a finished task that has no client, and passes its reply to its owner.
    pub(super) fn finish_orphan(
        &mut self,
        connection_id: ConnectionId,
        reply_seq: u64,
        reply: Vec<u8>,
    ) {
        if self.tasks_of_closed_clients.remove(&(connection_id, reply_seq)).is_some()
            && connection_id == spawned_tasks_connection_id()
            && let Some(owner) = self.owner_by_spawned_task.remove(&reply_seq)
        {
            let answer = Some(reply.into());
            self.messaging_answers.push_back(Answered { owner, request: 0, answer });
        }
    }

    /// Whether an answer is for a task without a client, or for messaging.
    pub(crate) fn is_orphan(&self, to: ReplyTo) -> bool {
        to.connection_id.is_internal()
            || self.tasks_of_closed_clients.contains_key(&(to.connection_id, to.reply_seq))
    }

    /// Lets the tasks that wait for the lease on the function libraries check it again.
    pub(crate) fn wake_library_waiters(&mut self) {
        for task in std::mem::take(&mut self.library_waiters) {
            self.push_answer(task, b"");
        }
    }

    /// Handles a task's use of a connection for MIGRATE.
    pub(super) fn call_target(&mut self, task: ReplyTo, call: TargetCall) {
        for ready in self.targets.on_call(task, call).into_iter().flatten() {
            self.push_answer(ready, b"");
        }
    }

    /// Queues an answer of this node for its task.
    pub(crate) fn push_answer(&mut self, to: ReplyTo, answer: &[u8]) {
        self.push_answer_from(ReplySource::Cluster, to, answer);
    }

    pub(crate) fn push_answer_from(&mut self, source: ReplySource, to: ReplyTo, answer: &[u8]) {
        if to.connection_id != spawned_tasks_connection_id()
            && let Some(owner) = Owner::of_reply(to)
        {
            let answer = Some(answer.into());
            return self.messaging_answers.push_back(Answered { owner, request: 0, answer });
        }
        self.events.push_back((
            to.connection_id,
            to.reply_seq,
            Some(Event::Answer(to.task_part_index, answer.to_vec(), source)),
        ));
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use crate::shard::testing::{connect, exchange, leader, pair};
    use crate::shard::{Shard, protocol};

    const KEYS: usize = 20_000;

    fn on_all(name: &str, values: bool) -> Vec<u8> {
        let names: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
        let words = names.iter().flat_map(|key| std::iter::repeat_n(key, 1 + usize::from(values)));
        let words: Vec<&[u8]> = words.map(String::as_bytes).collect();
        protocol::encode_command(&[&[name.as_bytes()], &words[..]].concat())
    }

    /// A client sends `command` and disconnects once it has started. Returns whether it continues.
    fn begin(shard: &mut Shard, command: &[u8]) -> bool {
        let client = connect(shard);
        shard.received(client, command);
        (0..3).for_each(|_| shard.turn());
        shard.closed(client);
        !shard.clients.connections.task_queue.tasks_of_closed_clients.is_empty()
    }

    fn finish(shard: &mut Shard) -> usize {
        while shard.deadline() <= shard.env.context.now.moment {
            shard.turn();
        }
        assert!(shard.clients.connections.task_queue.tasks_of_closed_clients.is_empty());
        shard.env.context.counters.entry_and_byte_totals.led()
    }

    #[test]
    fn a_write_completes_in_all_slots_after_its_client_disconnects() {
        let mut shard = leader(Now::default());
        let transaction = [b"MULTI\r\n", &on_all("DEL", false)[..], b"SET key:0 1\r\nEXEC\r\n"];
        assert!(begin(&mut shard, &on_all("MSET", true)));
        assert_eq!(finish(&mut shard), KEYS);
        assert!(!begin(&mut shard, &on_all("MGET", false)), "a read is abandoned");
        assert!(begin(&mut shard, &transaction.concat()));
        assert_eq!(finish(&mut shard), 1);
    }

    #[test]
    fn a_write_completes_on_siblings_after_its_client_disconnects() {
        let mut shards = pair(Now::default());
        assert!(begin(&mut shards[0], &on_all("MSET", true)));
        while !shards[0].clients.connections.task_queue.tasks_of_closed_clients.is_empty() {
            exchange(&mut shards);
        }
        assert_eq!(
            shards
                .map(|shard| shard.env.context.counters.entry_and_byte_totals.led())
                .iter()
                .sum::<usize>(),
            KEYS
        );
    }
}
