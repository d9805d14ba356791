//! The parallel commit of an attempt. The client gets its reply once all slots have committed their
//! intents, and the locks are released once those are durable. The numbered rules are those of
//! "Parallel commit" in `docs/internals/two-phase-commit.md`.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::CommitStep;
use piccolo_wal::SyncPolicy;

use super::commit::PREPARE_TIME_MAX;
use super::{Attempt, AttemptError, StepResult, call_steps, complete_steps};
use crate::shard::features::transactions::coordinator::resolution::{decide_and_apply, request};
use crate::shard::features::transactions::leader::parallel_commit::{
    is_only_being_read, is_supported,
};
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::step::{Step, StepAnswer};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};
use crate::simulation::Path;

/// With more slots, the additional steps take longer than the fsyncs that they save.
const SLOTS_MAX: usize = 1024;

/// The most transactions that a shard has answered but not finished. Further ones commit serially,
/// and so wait for the disks.
const UNFINISHED_MAX: u64 = 1024;

/// How far the parallel commit of an attempt has come.
#[derive(PartialEq, Eq, Debug, Default)]
pub(super) enum Staging {
    #[default]
    NotTried,
    /// The other slots may have intents. If the decision slot declines, a serial commit follows.
    Tried,
    /// All intents are committed, but those in these slots are not known to be durable.
    Committed { unsynced: Vec<Slot> },
}

impl Attempt {
    /// Sets [`Attempt::staging`]. After any error but `Unknown`, the attempt can never commit.
    pub(super) async fn try_parallel_commit(&mut self) -> Result<(), AttemptError> {
        debug_assert_eq!(self.staging, Staging::NotTried, "`Stage` is never repeated");
        let (Some(decision_slot), written) = self.decision_and_prepared_slots() else {
            return Ok(());
        };
        if !with_shard(|shard| self.gains_from_staging(shard, !written.is_empty())) {
            return Ok(());
        }
        self.staging = Staging::Tried;
        let mut answers = self.stage(decision_slot).await;
        // Rule 4: `Stage` is never repeated, so a slot that has refused it will never have an
        // intent.
        if let Some(at) = answers.iter().position(|(_, answer)| is_refusal(answer)) {
            return Err(AttemptError::of(answers.swap_remove(at).1));
        }
        // The decision slot has declined to stage its writes, so a serial commit follows.
        if answers.iter().any(|(_, answer)| matches!(answer, Ok((StepAnswer::Skipped, _)))) {
            return Ok(());
        }
        // Rule 1: the reply waits for every intent. Rule 6: from here on, all intents may be
        // stored, so only the decision slot can abort.
        let unsynced = match self.await_intents(answers).await {
            Ok(unsynced) => unsynced,
            Err(error) => return self.cancel(decision_slot, error).await,
        };
        self.staging = Staging::Committed { unsynced };
        Path::ParallelCommit.count();
        Ok(())
    }

    fn gains_from_staging(
        &self,
        ShardIo { slots, env, .. }: &ShardIo<'_>,
        writes_several: bool,
    ) -> bool {
        let context = &env.context;
        // A lone shard's WAL keeps the changes of all slots in order.
        let needs_fsyncs =
            slots.feed.disk.as_ref().is_some_and(|disk| disk.wal.policy != SyncPolicy::Never)
                && (context.shards > 1 || !context.members.peers.is_empty());
        let is_durable = |slot| is_only_being_read(slots, context, slot);
        let saves_time = if writes_several {
            needs_fsyncs || !context.members.peers.is_empty()
        } else {
            needs_fsyncs
                && self
                    .participants
                    .iter()
                    .any(|(slot, participant)| !participant.has_writes && !is_durable(*slot))
        };
        let unfinished_count = context.own_shared_counters().transactions.unfinished.get();
        let is_within_limits =
            self.participants.len() <= SLOTS_MAX && unfinished_count < UNFINISHED_MAX;
        // A subscriber must not hear of a transaction that a power cut can still abort. Nor may
        // events and invalidations fall behind the client's next command.
        let notifies_clients = self.messages.is_some()
            || self.awaits_apply
            || context.settings.event_classes.publishes();
        // With a disk in trouble, writes wait for fsyncs anyway, and a serial commit is easier to
        // refuse.
        saves_time
            && is_supported(context)
            && is_within_limits
            && !notifies_clients
            && !slots.knows_of_disk_trouble(context)
    }

    async fn stage(&self, decision_slot: Slot) -> Vec<(Slot, StepResult)> {
        let slots = || self.participants.keys().copied();
        let steps = self.participants.iter().map(|(&slot, participant)| {
            let other_slots = if slot == decision_slot {
                slots().filter(|other| *other != slot).collect()
            } else {
                Vec::new()
            };
            let step_count = participant.step_count;
            request(self.id, CommitStep::Stage { step_count, decision_slot, other_slots }, slot)
        });
        slots().zip(call_steps(steps.collect()).await).collect()
    }

    /// Waits until all intents are committed, and returns the slots where they may not be durable.
    async fn await_intents(
        &self,
        mut answers: Vec<(Slot, StepResult)>,
    ) -> Result<Vec<Slot>, AttemptError> {
        let (started_at, mut unsynced) = (task::now().moment, Vec::new());
        while task::now().moment.since(started_at) < PREPARE_TIME_MAX {
            let mut slow = Vec::new();
            for (slot, answer) in answers {
                match answer {
                    Ok((StepAnswer::Done, _)) => {}
                    Ok((StepAnswer::Wrote, _)) => unsynced.push(slot),
                    Ok((StepAnswer::Running, _)) => slow.push(slot),
                    Err(Failure { cause: Cause::Unknown, .. }) => {
                        return Err(AttemptError::Unreachable);
                    }
                    other => return Err(AttemptError::of(other)),
                }
            }
            if slow.is_empty() {
                return Ok(unsynced);
            }
            let steps = slow.iter().map(|slot| Step::AwaitVote(self.id).to(*slot, Database::FIRST));
            answers = slow.iter().copied().zip(call_steps(steps.collect()).await).collect();
        }
        Err(AttemptError::Unreachable)
    }

    /// Aborts an attempt of which every intent may be stored. Rule 7: a recovery may have committed
    /// it, and even deleted the decision, so it is safe to retry only if this step has ended it.
    async fn cancel(
        &mut self,
        decision_slot: Slot,
        error: AttemptError,
    ) -> Result<(), AttemptError> {
        Path::CanceledCommit.count();
        call::set_deadline(self.commit_deadline);
        match StepAnswer::decode(
            call::slot(request(self.id, CommitStep::Cancel, decision_slot)).await,
        ) {
            Ok((StepAnswer::Skipped, _)) => Err(error),
            Ok((StepAnswer::Done, _)) => {
                self.staging = Staging::Committed { unsynced: Vec::new() };
                Ok(())
            }
            _ => Err(AttemptError::Unknown(ClusterError::OutcomeUnknown.into())),
        }
    }

    /// Runs after the reply, so it never aborts. If a step fails, the decision slot takes over.
    pub(super) async fn finish_staged(
        &self,
        decision_slot: Slot,
        other_slots: Vec<Slot>,
        unsynced: &[Slot],
    ) {
        let (gauges, has_disk) = with_shard(|shard| {
            (
                shard.env.context.own_shared_counters().transactions.clone(),
                shard.slots.feed.disk.is_some(),
            )
        });
        gauges.unfinished.add(1);
        // Rule 2: no slot applies its writes until every intent is durable.
        let checks = unsynced.iter().map(|slot| request(self.id, CommitStep::Check, *slot));
        if complete_steps(checks.collect()).await.is_ok() {
            // Rule 8: only this coordinator sends `Install`, because it has replied and so will not
            // cancel. Without disks, `Apply` follows soon enough.
            let written =
                other_slots.iter().filter(|slot| has_disk && self.participants[slot].has_writes);
            let installs =
                written.map(|slot| request(self.id, CommitStep::Install, *slot)).collect();
            decide_and_apply(self.id, decision_slot, other_slots, installs).await;
        }
        gauges.unfinished.set(gauges.unfinished.get() - 1);
    }
}

fn is_refusal(answer: &StepResult) -> bool {
    matches!(answer, Ok((StepAnswer::Lost, _)) | Err(Failure { cause: Cause::Refused(_), .. }))
}
