//! The transactions that wait at a hot slot's leader for its next batch, and those that were
//! forwarded to the leader of all their slots.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::forwarded::{Forwarded, common_leader};
use super::group_commit;
use super::submission::Submission;
use super::submit::HOT_TIME;
use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connections;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::scripts::kill;
use crate::shard::features::transactions::leader::submissions::Submissions;
use crate::shard::features::transactions::member::MEMBER_BYTES_MAX;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::runtime::quiescence;
use crate::shard::runtime::task_runner::with_clients;

/// The most transactions that wait for one slot: eight full batches. Without a limit, an overloaded
/// leader would work for clients that have given up.
pub(crate) const QUEUED_TRANSACTIONS_MAX: usize = 2048;
/// The most bytes of all waiting transactions in a shard.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// The queues of a shard. A slot has a queue exactly as long as a task runs its batches.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    waiting: BTreeMap<Slot, VecDeque<Submission>>,
    /// The queue whose recent batches have used a slot, and until when that counts. Transactions
    /// on the same keys may be sent to different slots, whose batches would wait for each other.
    queue_by_slot: BTreeMap<Slot, (Slot, Moment)>,
    pub(crate) forwarded: Forwarded,
    bytes: usize,
}

impl Queues {
    /// Queues a transaction, starts its coordinator, or refuses it.
    fn add(
        &mut self,
        connections: &mut Connections,
        replicas: &Replicas,
        env: &mut ShardEnv,
        submission: Submission,
    ) {
        // If this node leads all its slots, it was sent to save round trips, and needs no batch.
        let is_forwarded = submission.requester.is_remote()
            && submission.position.is_none()
            && common_leader(replicas, &submission.slots) == Some(env.context.me);
        if is_forwarded {
            self.add_forwarded(connections, env, submission);
        } else {
            self.queue(connections, env, submission);
        }
        self.publish(env);
    }

    fn queue(&mut self, connections: &mut Connections, env: &mut ShardEnv, submission: Submission) {
        if submission.member.bytes() > MEMBER_BYTES_MAX {
            return submission.send_back(env);
        }
        // A sequence stays in one queue.
        let slots = submission.slots.iter().filter(|_| submission.position.is_none());
        let slots = slots.chain([&submission.slot]);
        let queues = slots.filter_map(|slot| self.queue_by_slot.get(slot));
        let lowest = queues.filter(|(_, until)| env.context.now.moment < *until).min();
        let slot = lowest.map_or(submission.slot, |(queue, _)| *queue);
        if self.count(slot) >= QUEUED_TRANSACTIONS_MAX
            || self.bytes + submission.bytes > QUEUED_BYTES_MAX
        {
            return env.refuse(submission.requester, ClusterError::Busy);
        }
        let queue = self.waiting.entry(slot).or_insert_with(|| {
            group_commit::start(connections, slot);
            VecDeque::new()
        });
        self.bytes += submission.bytes;
        queue.push_back(submission);
    }

    /// Directs the next transactions on `slots` to `queue`, unless a lower queue gets them.
    pub(crate) fn attract(&mut self, queue: Slot, slots: impl Iterator<Item = Slot>, now: Moment) {
        for slot in slots {
            let entry = self.queue_by_slot.entry(slot).or_insert((queue, now));
            if queue <= entry.0 || entry.1 <= now {
                *entry = (queue, now + HOT_TIME);
            }
        }
    }

    /// Leaves half of the bytes to the queues, which a forwarded transaction may join next.
    fn add_forwarded(
        &mut self,
        connections: &mut Connections,
        env: &mut ShardEnv,
        submission: Submission,
    ) {
        if self.forwarded.count() >= QUEUED_TRANSACTIONS_MAX
            || self.bytes + submission.bytes > QUEUED_BYTES_MAX / 2
        {
            return submission.send_back(env);
        }
        self.bytes += submission.bytes;
        self.forwarded.start(connections, submission, env.context.now.moment);
    }

    pub(crate) fn end_forwarded(&mut self, env: &ShardEnv, task: TaskId, submission: &Submission) {
        self.bytes -= submission.bytes;
        self.forwarded.remove(task);
        self.publish(env);
    }

    pub(crate) fn count(&self, slot: Slot) -> usize {
        self.waiting.get(&slot).map_or(0, VecDeque::len)
    }

    /// Takes the oldest transaction of a slot that has not expired.
    pub(crate) fn take(&mut self, env: &mut ShardEnv, slot: Slot) -> Option<Submission> {
        loop {
            let oldest = self.waiting.get_mut(&slot)?.pop_front()?;
            self.bytes -= oldest.bytes;
            if env.context.now.moment < oldest.expires_at {
                return Some(oldest);
            }
            oldest.send_back(env);
        }
    }

    /// Puts transactions that were taken back at the front of their queue.
    pub(crate) fn put_back(&mut self, slot: Slot, taken: Vec<Submission>) {
        for submission in taken.into_iter().rev() {
            self.bytes += submission.bytes;
            self.waiting.entry(slot).or_default().push_front(submission);
        }
    }

    /// Removes the empty queue of a task that ends.
    pub(crate) fn close(&mut self, env: &ShardEnv, slot: Slot) {
        debug_assert_eq!(self.count(slot), 0);
        self.waiting.remove(&slot);
        self.publish(env);
    }

    fn publish(&self, env: &ShardEnv) {
        let gauges = &env.context.own_shared_counters().transactions;
        gauges.hot_slots.set(self.waiting.len() as u64);
        gauges.forwarded.set(self.forwarded.count() as u64);
    }

    /// Returns the transactions that have expired behind a slow batch to their senders.
    pub(crate) fn return_expired(&mut self, env: &mut ShardEnv) {
        self.queue_by_slot.retain(|_, (_, until)| env.context.now.moment < *until);
        for queue in self.waiting.values_mut() {
            queue.retain(|submission| {
                let has_expired = submission.expires_at <= env.context.now.moment;
                if has_expired {
                    self.bytes -= submission.bytes;
                    submission.send_back(env);
                }
                !has_expired
            });
        }
    }
}

/// Starts the task that takes the [`Submissions`] of this turn.
#[cold]
pub(crate) fn admit_arrivals(connections: &mut Connections) {
    connections.task_queue.spawn(|| async {
        with_clients(|Clients { connections, submissions, forwarder, .. }, slots, env| {
            let Submissions { steps, messages } = std::mem::take(&mut *slots.submissions);
            for arrival in steps {
                if let Some(submission) = Submission::decode(env, arrival) {
                    submissions.add(connections, &slots.replicas, env, submission);
                }
            }
            for (message, from, requester) in messages {
                match message {
                    ShardMessage::RenewRequest(id) => {
                        let now = env.context.now.moment;
                        let is_renewed = forwarder.renew(from, id, now);
                        env.reply(requester, &ShardMessage::RequestRenewed(is_renewed).encode());
                    }
                    ShardMessage::KillScripts { functions } => {
                        connections
                            .task_queue
                            .spawn(move || kill::serve(functions, from, requester));
                    }
                    ShardMessage::Quiesce(nodes) => {
                        connections.task_queue.spawn(move || quiescence::serve(nodes, requester));
                    }
                    _ => env.reply(requester, MALFORMED_REQUEST),
                }
            }
        });
    });
}

/// Gives the running task access to its shard's queues.
pub(super) fn with_queues<R>(access: impl FnOnce(&mut Queues, &mut ShardEnv) -> R) -> R {
    with_clients(|clients, _, env| access(&mut clients.submissions, env))
}
