//! A node that leads all known slots of a transaction coordinates it for another node's client.
//! Its steps then need no round trips.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_command::script::gauges::ScriptOrigin;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::batch::exec_reply;
use super::queues::with_queues;
use super::retries::EarlierAttempts;
use super::submission::Submission;
use super::{Coordinator, Program};
use crate::shard::clients::connection::Connections;
use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::mesh::work::PeerWrite;
use crate::shard::mesh::work::SlotRequestHeader;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult};
use crate::shard::protocol::message::decode_answer;
use crate::shard::protocol::step::Commands;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};
use crate::simulation::Path;

/// So many slots stand for the unknown keys of a script.
const SAMPLED_SLOTS: usize = 32;
/// So often that each step has nearly as much time as the first.
const RENEWALS_PER_TIMEOUT: u32 = 20;

/// The time that a forwarded transaction has. Each renewal of its request extends both deadlines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    /// If its commands have not run by then, it goes back to its sender.
    pub(super) execution: Moment,
    /// Its sender then reports an unknown outcome.
    pub(super) commit: Moment,
    /// Its sender may report that earlier, by canceling this request.
    pub(super) origin: Option<PeerWrite>,
}

impl Deadlines {
    fn new(
        &Submission { expires_at, deadline, origin, .. }: &Submission,
        program: &Program<'_>,
    ) -> Self {
        let (now, mut execution) = (task::now().moment, expires_at);
        if program.script().is_some() {
            // While a script computes, its shard renews nothing.
            let cpu_time = with_shard(|shard| shard.slots.scripts.timer.time_limit.max);
            execution = execution.max(now + (cpu_time * 5 / 4).min(deadline.since(now) * 9 / 10));
        }
        Self { execution, commit: deadline, origin }
    }
}

/// The node that leads all `known` slots. With fewer than two, the transaction needs unknown ones,
/// so the node must lead nearly all others too.
pub(super) fn common_leader(replicas: &Replicas, known: &[Slot]) -> Option<NodeId> {
    let leader_of = |slot| replicas.routes.get(slot).leader;
    let first = known.first().copied().unwrap_or_default();
    let node = leader_of(first);
    let leads_nearly_all = || {
        let step = Slot::COUNT as usize / SAMPLED_SLOTS;
        let sample = (0..SAMPLED_SLOTS).filter_map(|at| Slot::new((at * step) as u16));
        sample.filter(|slot| leader_of(*slot) != node).count() <= SAMPLED_SLOTS / 8
    };
    let leads_all = known.iter().all(|slot| leader_of(*slot) == node)
        && (known.iter().any(|slot| *slot != first) || leads_nearly_all());
    (leads_all && node.is_some()).then_some(node)
}

/// The forwarded transactions that a shard has not answered, by their tasks.
#[derive(Debug, Default)]
pub(crate) struct Forwarded(BTreeMap<TaskId, Request>);

/// The request in which a transaction was forwarded.
#[derive(Clone, Copy, Debug)]
struct Request {
    sender: ShardAddress,
    id: u64,
    arrived_at: Moment,
    timeout: Duration,
    renewed_at: Moment,
}

impl Forwarded {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Starts the task that coordinates a transaction.
    #[cold]
    pub(super) fn start(
        &mut self,
        connections: &mut Connections,
        submission: Submission,
        now: Moment,
    ) {
        let request = Request {
            sender: ShardAddress { node: submission.source.node, shard: submission.source.shard },
            id: submission.requester.address.request_id(),
            arrived_at: now,
            timeout: submission.deadline.since(now),
            renewed_at: now,
        };
        let task = Task::new(OnDisconnect::Continue, coordinate_and_answer(submission));
        self.0.insert(connections.task_queue.spawn_task(task, false), request);
    }

    pub(super) fn remove(&mut self, task: TaskId) {
        self.0.remove(&task);
    }

    /// Asks the senders of long transactions to keep waiting.
    pub(crate) fn renew_due(&mut self, connections: &mut Connections, context: &Context) {
        for (&task, request) in &mut self.0 {
            if request.is_due(context, request.renewed_at) {
                request.renewed_at = context.now.moment;
                let request = *request;
                connections.task_queue.spawn(move || async move {
                    let extension = request.renew().await;
                    with_shard(|shard| shard.tasks().extend_deadlines(task, extension));
                });
            }
        }
    }
}

impl Request {
    /// A node that is about to stop renews nothing, so that its long transactions go back.
    fn is_due(&self, context: &Context, since: Moment) -> bool {
        context.pops_paused_at.is_none()
            && context.now.moment >= since + self.timeout / RENEWALS_PER_TIMEOUT
    }

    /// Returns by how much the sender has at least extended its first deadline.
    async fn renew(self) -> Duration {
        let (body, sent_at) = (ShardMessage::RenewRequest(self.id).encode(), task::now().moment);
        let mut extension = Duration::ZERO;
        call::shards(&[self.sender], &body, sent_at + self.timeout / 2, |_, answer| {
            if decode_answer(answer) == Ok(ShardMessage::RequestRenewed(true)) {
                extension = sent_at.since(self.arrived_at);
            }
        })
        .await;
        extension
    }
}

/// Gives the running task, if it has a forwarded transaction, its whole time again. A slow script
/// that a batch has given up on would otherwise block the shard before the next renewal.
pub(super) async fn renew_own_request() {
    let task = with_shard(|shard| shard.tasks().running);
    let request = with_queues(|queues, env| {
        queues
            .forwarded
            .0
            .get(&task)
            .copied()
            .filter(|request| request.is_due(&env.context, request.arrived_at))
    });
    if let Some(request) = request {
        task::extend_deadlines(request.renew().await);
    }
}

/// Submits a forwarded transaction to this shard's queue for a hot slot, even if another shard
/// leads that slot. Only this shard learns of the transaction's cancellation.
pub(super) async fn queue_here(
    &Deadlines { commit, origin, .. }: &Deadlines,
    slot: Slot,
    database: Database,
    commands: Commands<'_>,
) -> ReplyResult {
    Path::ForwardedToBatch.count();
    let deadline = call::extended(commit);
    call::own_shard(|requester| {
        with_shard(|shard| {
            let head = SlotRequestHeader {
                deadline,
                ..shard.env.direct_request(slot, database, &[]).head
            };
            shard.slots.submissions.add(shard.env, &head, &commands, requester, origin);
            shard.deliver_same_shard_answers();
        });
    })
    .await
}

async fn coordinate_and_answer(submission: Submission) -> ReplyResult {
    let outcome = coordinate(&submission).await;
    let task = with_shard(|shard| shard.tasks().running);
    with_queues(|queues, env| {
        match outcome {
            Some(Ok((hot_slot, reply))) => submission.reply(env, hot_slot.as_slice(), &reply),
            Some(Err(failure)) => submission.fail(env, &failure),
            None => submission.send_back(env),
        }
        queues.end_forwarded(env, task, &submission);
    });
    Ok(Vec::new())
}

/// The transaction's hot slot and its replies. `None` if it has changed nothing, and its sender,
/// which has more time, is to run it.
async fn coordinate(submission: &Submission) -> Option<Result<(Option<Slot>, Vec<u8>), Failure>> {
    let Submission { ref member, resp3, .. } = *submission;
    let (mut coordinator, program) = (Coordinator::for_member(member, resp3)?, Program::of(member));
    coordinator.forwarded = Some(Deadlines::new(submission, &program));
    coordinator.scripts.origin = ScriptOrigin::Forwarded(submission.source.node);
    let earlier = EarlierAttempts { has_left_slot: true, ..EarlierAttempts::default() };
    match coordinator.execute(&program, earlier).await {
        Ok(replies) => {
            let hot_slot = coordinator.hot_slot(&program, &submission.slots, &BTreeSet::new());
            Some(Ok((hot_slot, exec_reply(replies.iter()))))
        }
        Err(Failure { cause: Cause::Refused(Reason::Unreachable | Reason::Busy), .. }) => None,
        Err(failure) => Some(Err(failure)),
    }
}
