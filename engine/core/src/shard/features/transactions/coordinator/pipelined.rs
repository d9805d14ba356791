//! Runs the members that a connection has [pipelined](super::super::pipeline), in their order.
//!
//! Transactions in several slots commit as one [batch](super::batch). Members in one slot are sent
//! at once as a *sequence* of separate requests, which needs no locks.

use std::collections::{BTreeSet, VecDeque};

use piccolo_schema::ids::Slot;

use super::batch::{Batch, Outcome};
use super::{Coordinator, Program, command_request};
use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::Pause;
use crate::shard::context::settings::PipelineOrder;
use crate::shard::features::transactions::dispatch::coordinator;
use crate::shard::features::transactions::exec::unit_request;
use crate::shard::features::transactions::member::{BATCH_MEMBERS_MAX, Member};
use crate::shard::features::transactions::pipeline::PipelinedMember;
use crate::shard::features::transactions::plan::{EarlierAttempts, PipelinePlan, plan_pipeline};
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, ReplyResult, cause_of};
use crate::shard::protocol::step::{Condition, SequencePosition, Step, StepAnswer};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// The task that runs a connection's members until none is left.
pub(in crate::shard::features::transactions) fn task(client: ConnectionId) -> Task {
    Task::new(OnDisconnect::Continue, async move {
        let mut runner = Runner {
            client,
            members: VecDeque::new(),
            failed_slots: BTreeSet::new(),
            sequence_members_max: BATCH_MEMBERS_MAX,
            has_unserved_member: false,
        };
        while runner.run_next().await.is_some() {}
        Ok(Vec::new())
    })
}

/// A pause of writes spares the scripts that declare `no-writes`.
fn is_write_for_pause(member: &Member) -> bool {
    let Some(script) = member.script().filter(|_| member.writes()) else { return member.writes() };
    with_shard(|shard| {
        let (scripts, now) = (&shard.slots.scripts, shard.now());
        script.with_args(|args| scripts.declares_no_writes(script.command, args.get(1), true, now))
    }) != Ok(true)
}

struct Runner {
    client: ConnectionId,
    /// The members that were taken from the connection, and are not answered.
    members: VecDeque<PipelinedMember>,
    /// A batch of these members has failed in these slots.
    failed_slots: BTreeSet<Slot>,
    /// Shrinks when a sequence ends early, so that members are not sent many times.
    sequence_members_max: usize,
    has_unserved_member: bool,
}

impl Runner {
    /// Runs some of the first members. `None` if none is left, or the client was killed.
    async fn run_next(&mut self) -> Option<()> {
        if self.members.is_empty()
            && self.connection_is(|it| it.session.pause == Pause::No && it.inbox.len() > 0)
        {
            // The rest of the input may have more members.
            wait::for_next_turn().await;
        }
        let coordinator = with_shard(|shard| self.refill(shard))?;
        let writes = || self.members.iter().any(|it| is_write_for_pause(&it.member));
        let pause = with_clients(|clients, _, _| clients.backpressure.pause);
        if let Some(pause) = pause.filter(|it| it.covers(writes())) {
            wait::until_woken(pause.until().min(wait::retry_time(task::now().moment))).await;
        } else if self.connection_is(|it| it.outbox.is_full()) {
            wait::until_retry().await;
        } else {
            match self.plan() {
                PipelinePlan::Batch(count) => self.run_batch(&coordinator, count).await,
                PipelinePlan::Sequence(slot) => self.run_sequence(&coordinator, slot).await,
                PipelinePlan::Coordinator => {
                    let first = self.members.pop_front()?;
                    self.run_across_slots(&coordinator, &first).await;
                }
            }
        }
        if std::mem::take(&mut self.has_unserved_member) {
            self.refuse_unsent_members();
        }
        // The last reply has resumed the connection, so its batch must end before the next await.
        with_shard(|shard| {
            let batch = &mut shard.connections.session(self.client)?.batch;
            batch.take_if(|it| it.is_empty() && self.members.is_empty()).is_none().then_some(())
        })
    }

    /// Takes the connection's members once the earlier ones are answered. Returns a coordinator
    /// with the client's current permissions.
    fn refill(&mut self, shard: &mut ShardIo<'_>) -> Option<Coordinator> {
        let connection = shard.connections.get_mut(self.client)?;
        if self.members.is_empty() {
            self.members = connection.session.batch.as_mut()?.take().into();
            self.failed_slots.clear();
        }
        Some(coordinator(shard, self.client))
    }

    /// They may announce the result of the member that has failed, and could each time out in turn.
    fn refuse_unsent_members(&mut self) {
        if self
            .connection_is(|it| it.session.pipeline_order == PipelineOrder::Slot && !it.is_closing)
        {
            return;
        }
        let refusal = Err(ClusterError::EarlierCommandFailed.into());
        with_shard(|shard| {
            let batch = shard.connections.session(self.client).and_then(|it| it.batch.as_mut());
            self.members.extend(batch.map(|it| it.take()).unwrap_or_default());
            for member in self.members.drain(..) {
                member.answer(shard, &refusal);
            }
        });
    }

    fn connection_is(&self, check: impl FnOnce(&Connection) -> bool) -> bool {
        with_shard(|shard| shard.connections.get(self.client).is_some_and(check))
    }

    fn plan(&self) -> PipelinePlan {
        with_clients(|clients, _, env| {
            let is_hot = |slot| clients.hot_slots.contains(slot, env.context.now.moment);
            let is_contended = |slot| self.failed_slots.contains(&slot) || is_hot(slot);
            plan_pipeline(&env.context, self.members.iter().map(|it| &it.member), is_contended)
        })
    }

    async fn run_batch(&mut self, coordinator: &Coordinator, count: usize) {
        let members: Vec<_> = self.members.iter().take(count).map(|it| &it.member).collect();
        let count_across_slots = members.iter().filter(|it| it.slot().is_none()).count() as u64;
        let mut batch = Batch { members, ..Batch::default() };
        let replies: Vec<_> = match coordinator.execute_batch(&mut batch).await {
            Outcome::Failed(slots) => return self.failed_slots.extend(slots),
            Outcome::Rejected(at, _) => return self.failed_slots.extend(batch.members[at].slots()),
            Outcome::Committed(replies) => {
                coordinator.gauges.committed.add(count_across_slots);
                coordinator.gauges.pipeline_batches.count(Path::PipelineBatch, count);
                replies.into_iter().map(Ok).collect()
            }
            Outcome::Unknown(error) => {
                coordinator.gauges.unknown.add(count_across_slots);
                // A repeated read could see the writes of later members.
                let reply = |it: &&Member| {
                    Err(if it.writes() { error.clone() } else { ClusterError::ReadLost.into() })
                };
                batch.members.iter().map(reply).collect()
            }
        };
        for (member, reply) in self.take_first(count).iter().zip(replies) {
            self.reply(member, &reply);
        }
    }

    /// Sends the first members in `slot` at once, and keeps those that its leader has skipped. A
    /// member that only reads ends a sequence, since the forwarder may repeat it.
    async fn run_sequence(&mut self, coordinator: &Coordinator, slot: Slot) {
        let members = self.members.iter().map(|it| &it.member).take(self.sequence_members_max);
        let mut in_slot = members.take_while(|it| it.slot() == Some(slot));
        let count = in_slot.clone().count();
        let count = in_slot.position(|it| !it.writes()).map_or(count, |at| at + 1);
        let (sent, id) = (self.take_first(count), coordinator.ids.next());
        call::send((0..).zip(&sent).map(|(index, PipelinedMember { member, .. })| {
            let request = match member.script() {
                Some(script) => command_request(script, slot),
                None => unit_request(slot, member.watched.iter(), member.commands.iter()),
            };
            let position = SequencePosition { id, index, count: count as u32 };
            let step = Step::try_if(Condition::InSequence(position), &request, coordinator.resp3);
            SlotRequest { task_part_id: index, ..step }
        }));
        let (mut unanswered, mut restarted) =
            (sent.into_iter().map(Some).collect::<Vec<_>>(), None);
        let mut answered_count = 0;
        while let Some((index, answer)) = call::next_answer().await {
            let instead = answer.as_deref().ok().and_then(StepAnswer::in_place_of);
            let member =
                unanswered[index as usize].take_if(|_| instead != Some(StepAnswer::Skipped));
            if instead == Some(StepAnswer::NeedsOtherSlots) {
                restarted = member;
            } else if let Some(member) = member {
                self.reply(&member, &answer);
                answered_count += 1;
            }
        }
        coordinator.gauges.sequences.count(Path::PipelineSequence, answered_count);
        let base = if answered_count < count { answered_count } else { self.sequence_members_max };
        self.sequence_members_max = (2 * base).clamp(1, BATCH_MEMBERS_MAX);
        unanswered.into_iter().flatten().rev().for_each(|it| self.members.push_front(it));
        if let Some(member) = restarted {
            self.run_across_slots(coordinator, &member).await;
        }
    }

    async fn run_across_slots(&mut self, coordinator: &Coordinator, one: &PipelinedMember) {
        Path::PipelineMemberAlone.count();
        let (commands, is_exec) =
            (one.member.commands.iter().collect(), one.member.script().is_none());
        let program = Program { commands, watched: &[], is_exec };
        let earlier = EarlierAttempts { has_left_slot: true, ..EarlierAttempts::default() };
        let result = coordinator.execute(&program, earlier).await.and_then(|it| program.reply(it));
        wait::for_spawned_tasks().await;
        self.reply(one, &result);
    }

    fn take_first(&mut self, count: usize) -> Vec<PipelinedMember> {
        self.members.drain(..count).collect()
    }

    fn reply(&mut self, member: &PipelinedMember, result: &ReplyResult) {
        self.has_unserved_member |= cause_of(result).is_some_and(Cause::is_unserved);
        with_shard(|shard| member.answer(shard, result));
    }
}
