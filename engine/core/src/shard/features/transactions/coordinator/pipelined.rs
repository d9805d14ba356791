//! Runs the members that a connection has [pipelined](super::super::pipeline), in their order.
//!
//! Transactions in several slots commit as one [batch](super::batch). Members in one slot are sent
//! at once as a *sequence* of separate requests, which needs no locks. Other members are submitted
//! to one leader as a sequence.

use std::collections::{BTreeSet, VecDeque};

use piccolo_schema::ids::Slot;

use super::batch::{Batch, Outcome};
use super::permission::{check_again, is_write_for_pause};
use super::retries::EarlierAttempts;
use super::{Coordinator, Program};
use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::Pause;
use crate::shard::context::settings::PipelineOrder;
use crate::shard::features::transactions::dispatch::coordinator;
use crate::shard::features::transactions::member::{BATCH_MEMBERS_MAX, Member};
use crate::shard::features::transactions::pipeline::PipelinedMember;
use crate::shard::features::transactions::plan::{PipelinePlan, plan_pipeline};
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, ReplyResult, cause_of};
use crate::shard::protocol::step::{Condition, SequencePosition, Step, StepAnswer};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence;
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

/// Such a call works only in one slot, so the script must be tried there.
fn may_call_from_callback(script: &QueuedCommand) -> bool {
    let names = ["coroutine", "foreach", "gsub", "metatable", "sort", "xpcall"];
    script.command.calls_function()
        || script.with_args(|args| {
            let source = String::from_utf8_lossy(args.get(1));
            names.iter().any(|name| source.contains(name))
        })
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
        quiescence::end_command();
        if self.members.is_empty()
            && self.connection_is(|connection| {
                connection.session.pause == Pause::No && connection.inbox.len() > 0
            })
        {
            // The rest of the input may have more members.
            wait::for_next_turn().await;
        }
        let is_refilled = self.members.is_empty();
        let coordinator = with_shard(|shard| self.refill(shard))?;
        if is_refilled {
            self.mark_leaving_scripts(|program| coordinator.hot_slot_of_script(program).is_some());
        }
        with_shard(|shard| self.check_members_again(shard, &coordinator));
        let writes =
            || self.members.iter().any(|waiting| is_write_for_pause(&Program::of(&waiting.member)));
        let pause = with_clients(|clients, _, _| clients.backpressure.pause);
        if self.members.is_empty() {
            // All were refused.
        } else if let Some(pause) = pause.filter(|pause| pause.covers(writes())) {
            wait::until_woken(pause.until().min(wait::retry_time(task::now().moment))).await;
        } else if self.connection_is(|connection| connection.outbox.is_full()) {
            wait::until_retry().await;
        } else {
            match self.plan() {
                PipelinePlan::Batch(count) => self.run_batch(&coordinator, count).await,
                PipelinePlan::Sequence(slot) => self.run_sequence(&coordinator, slot).await,
                PipelinePlan::AtLeader(count) => self.run_at_leader(&coordinator, count).await,
                PipelinePlan::Coordinator => self.run_first_alone(&coordinator).await,
            }
        }
        if std::mem::take(&mut self.has_unserved_member) {
            self.refuse_unsent_members();
        }
        // The last reply has resumed the connection, so its batch must end before the next await.
        with_shard(|shard| {
            let batch = &mut shard.connections.session(self.client)?.batch;
            let ended = batch.take_if(|batch| batch.is_empty() && self.members.is_empty());
            if ended.is_some() { None } else { Some(()) }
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

    /// Checks the members that were admitted under earlier users, and refuses the forbidden ones.
    fn check_members_again(&mut self, shard: &mut ShardIo<'_>, coordinator: &Coordinator) {
        let generation = shard.env.context.users.generation;
        let Some(authority) = &coordinator.authority else { return };
        self.members.retain_mut(|waiting| {
            if std::mem::replace(&mut waiting.generation, generation) == generation {
                return true;
            }
            let checked = check_again(shard, authority, self.client, &Program::of(&waiting.member));
            checked
                .map(|commands| waiting.member.commands = commands)
                .map_err(|refusal| waiting.answer(shard, &Err(refusal)))
                .is_ok()
        });
    }

    /// They may announce the result of the member that has failed, and could each time out in turn.
    fn refuse_unsent_members(&mut self) {
        if self.connection_is(|connection| {
            connection.session.pipeline_order == PipelineOrder::Slot && !connection.is_closing
        }) {
            return;
        }
        let refusal = Err(ClusterError::EarlierCommandFailed.into());
        with_shard(|shard| {
            let batch =
                shard.connections.session(self.client).and_then(|session| session.batch.as_mut());
            self.members.extend(batch.map(|batch| batch.take()).unwrap_or_default());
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
            plan_pipeline(
                &env.context,
                self.members.iter().map(|waiting| &waiting.member),
                is_contended,
            )
        })
    }

    async fn run_batch(&mut self, coordinator: &Coordinator, count: usize) {
        let members: Vec<_> =
            self.members.iter().take(count).map(|waiting| &waiting.member).collect();
        let mut batch = Batch { members, ..Batch::default() };
        let outcome = coordinator.execute_batch(&mut batch).await;
        let count = batch.members.len();
        let count_across_slots =
            batch.members.iter().filter(|member| member.slot().is_none()).count() as u64;
        let replies: Vec<_> = match outcome {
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
                let reply = |member: &&Member| {
                    Err(if member.writes() { error.clone() } else { ClusterError::ReadLost.into() })
                };
                batch.members.iter().map(reply).collect()
            }
        };
        for (member, reply) in self.take_first(count).iter().zip(replies) {
            self.reply(member, &reply);
        }
    }

    /// Sends the first members in `slot` at once.
    async fn run_sequence(&mut self, coordinator: &Coordinator, slot: Slot) {
        let count =
            self.sequence_length(self.sequence_members_max, |member| member.slot() == Some(slot));
        let step = |program: &Program<'_>, condition| {
            Step::try_if(condition, &program.request(slot), coordinator.resp3)
        };
        let mut has_left_slot = false;
        let result_of = |_: &Program<'_>, answer: ReplyResult| {
            let instead = answer.as_deref().ok().and_then(StepAnswer::in_place_of);
            has_left_slot |= instead == Some(StepAnswer::NeedsOtherSlots);
            instead.is_none().then_some(answer)
        };
        let members_max = self.sequence_members_max;
        let answered_count = self.send_sequence(coordinator, count, step, result_of).await;
        coordinator.gauges.sequences.count(Path::PipelineSequence, answered_count);
        if has_left_slot {
            // The next calls of that script probably leave their slot too.
            self.members[0].member.leaves_slot = true;
            let script = coordinator.hash_of_script(&Program::of(&self.members[0].member));
            if answered_count == 0 {
                self.mark_leaving_scripts(|program| coordinator.hash_of_script(program) == script);
                let leaving = self.members.iter().take_while(|waiting| waiting.member.leaves_slot);
                self.sequence_members_max = members_max.min(leaving.count());
            }
        }
    }

    fn mark_leaving_scripts(&mut self, leaves_slot: impl Fn(&Program<'_>) -> bool) {
        for PipelinedMember { member, .. } in &mut self.members {
            member.leaves_slot |= member.slot().is_some()
                && member.script().is_some_and(|script| {
                    leaves_slot(&Program::of(member)) && !may_call_from_callback(script)
                });
        }
    }

    /// Submits up to `count` of the first members at once.
    async fn run_at_leader(&mut self, coordinator: &Coordinator, count: usize) {
        let count = count.min(self.sequence_members_max.max(2));
        let count =
            self.sequence_length(count, |member| coordinator.may_join_batch(&Program::of(member)));
        if count < 2 {
            return self.run_first_alone(coordinator).await;
        }
        Path::PipelineAtLeader.count();
        let slot =
            coordinator.slot_for_sequence(&[0, 1].map(|at| Program::of(&self.members[at].member)));
        let step =
            |program: &Program<'_>, condition| coordinator.submit_step(slot, program, condition);
        let sent_at = task::now().moment;
        let result_of = |program: &Program<'_>, answer| {
            let result = coordinator.on_submitted(slot, program, sent_at, answer)?;
            Some(result.and_then(|replies| program.reply(replies)))
        };
        let scripts = &coordinator.gauges.submitted_scripts;
        scripts.add(1);
        let answered_count = self.send_sequence(coordinator, count, step, result_of).await;
        scripts.set(scripts.get() - 1);
        if answered_count == 0 {
            self.run_first_alone(coordinator).await;
        }
    }

    /// How many of the first members form a sequence. One that only reads ends it, since the
    /// forwarder may repeat that member.
    fn sequence_length(&self, count_max: usize, can_join: impl Fn(&Member) -> bool) -> usize {
        let members = self.members.iter().map(|waiting| &waiting.member).take(count_max);
        let count_max =
            members.clone().position(|member| !member.writes()).map_or(members.len(), |at| at + 1);
        members.take(count_max).take_while(|member| can_join(member)).count()
    }

    /// Sends the first members at once, and keeps those without a result, which have not run.
    /// Returns the number of the others.
    async fn send_sequence(
        &mut self,
        coordinator: &Coordinator,
        count: usize,
        step: impl Fn(&Program<'_>, Condition) -> SlotRequest<'static>,
        mut result_of: impl FnMut(&Program<'_>, ReplyResult) -> Option<ReplyResult>,
    ) -> usize {
        let (sent, id) = (self.take_first(count), coordinator.ids.next());
        quiescence::begin_command();
        call::send((0..).zip(&sent).map(|(index, member)| {
            let position = SequencePosition { id, index, count: count as u32 };
            let step = step(&Program::of(&member.member), Condition::InSequence(position));
            SlotRequest { task_part_id: index, ..step }
        }));
        let mut answered = BTreeSet::new();
        while let Some((index, answer)) = call::next_answer().await {
            let one = &sent[index as usize];
            if let Some(result) = result_of(&Program::of(&one.member), answer) {
                self.reply(one, &result);
                answered.insert(index as usize);
            }
        }
        let base = if answered.len() < count { answered.len() } else { self.sequence_members_max };
        self.sequence_members_max = (2 * base).clamp(1, BATCH_MEMBERS_MAX);
        let unanswered = sent.into_iter().enumerate().filter(|(at, _)| !answered.contains(at));
        unanswered.rev().for_each(|(_, member)| self.members.push_front(member));
        answered.len()
    }

    async fn run_first_alone(&mut self, coordinator: &Coordinator) {
        let Some(first) = self.members.pop_front() else { return };
        Path::PipelineMemberAlone.count();
        let program = Program::of(&first.member);
        let earlier = EarlierAttempts { has_left_slot: true, ..EarlierAttempts::default() };
        let result =
            coordinator.execute(&program, earlier).await.and_then(|replies| program.reply(replies));
        wait::for_spawned_tasks().await;
        self.reply(&first, &result);
    }

    fn take_first(&mut self, count: usize) -> Vec<PipelinedMember> {
        self.members.drain(..count).collect()
    }

    fn reply(&mut self, member: &PipelinedMember, result: &ReplyResult) {
        self.has_unserved_member |= cause_of(result).is_some_and(Cause::is_unserved);
        with_shard(|shard| member.answer(shard, result));
    }
}
