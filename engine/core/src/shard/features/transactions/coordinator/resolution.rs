//! Finishes an attempt that has stored intents. Its coordinator does that after the commit. A slot
//! does it for an intent or a decision that has been there too long. For a staged intent, the
//! decision slot first finds the outcome.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{CommitStep, ShardMessage};

use super::attempt::{call_steps, complete_steps};
use crate::shard::features::transactions::leader::locks::Locks;
use crate::shard::features::transactions::leader::{Unresolved, stored};
use crate::shard::protocol::step::{AttemptId, Step, StepAnswer};
use crate::shard::protocol::{SlotRequest, message};
use crate::shard::runtime::call;
use crate::shard::runtime::task_runner::with_shard;
use crate::simulation::Path;

impl Unresolved {
    /// Asks for the attempt's outcome, and acts on it. The slot repeats this if it fails.
    pub(crate) async fn resolve(self) {
        match self {
            Self::Intent { id, slot, decision_slot } => {
                Path::ResolvedIntent.count();
                match send(Step::Status(id), decision_slot).await {
                    Some(StepAnswer::Done) => _ = send(Step::Apply(id), slot).await,
                    status @ (Some(StepAnswer::Lost) | None)
                        if with_shard(|shard| shard.env.context.is_cache()) =>
                    {
                        resolve_in_cache(id, slot, decision_slot, status.is_some()).await;
                    }
                    Some(StepAnswer::Lost) => _ = send(Step::Abort(id), slot).await,
                    _ => {}
                }
            }
            Self::Staged { id, slot, other_slots } => {
                Path::ResolvedStagedIntent.count();
                // "Parallel commit", rules 2 and 5: the attempt has committed if every intent is
                // durable, and never can if a slot has neither an intent nor locks. After any other
                // answer, the slot asks again later.
                let checks = other_slots.iter().map(|other| request(id, CommitStep::Check, *other));
                let answers: Vec<_> =
                    call_steps(checks.collect()).await.map(|answer| Some(answer.ok()?.0)).collect();
                if answers.iter().all(|answer| *answer == Some(StepAnswer::Done)) {
                    decide_and_apply(id, slot, other_slots, Vec::new()).await;
                } else if answers.contains(&Some(StepAnswer::Lost)) {
                    _ = call::slot(request(id, CommitStep::Cancel, slot)).await;
                }
            }
            Self::Decision { id, slot, prepared } => {
                Path::ResolvedDecision.count();
                // The answer waits until the decision is committed and durable.
                if send(Step::Status(id), slot).await == Some(StepAnswer::Done) {
                    apply_intents_and_forget(id, slot, prepared).await;
                }
            }
        }
    }
}

/// Ends an intent whose decision slot has no decision, or has not answered. A missing decision
/// proves an abort only if that slot was not recreated.
async fn resolve_in_cache(id: AttemptId, slot: Slot, decision_slot: Slot, has_answered: bool) {
    let (era, has_stalled) = with_shard(|shard| {
        let local_slot = &shard.slots.local_slots[shard.slots.slot_index(slot)];
        let mut holders = Locks::of(local_slot).into_iter().flat_map(|locks| &locks.holders);
        let has_stalled = holders.any(|holder| holder.id == id && holder.has_stalled());
        (stored::decision_era(&local_slot.table, &shard.env.context, id), has_stalled)
    });
    let is_outcome_lost = match era {
        Some(era) if has_answered => {
            let answer = call::slot(request(id, CommitStep::CheckEra(era), decision_slot)).await;
            if StepAnswer::Done.is(&answer) {
                send(Step::Abort(id), slot).await;
            }
            StepAnswer::Lost.is(&answer)
        }
        // Without a failover, as with two nodes, the keys would stay locked.
        _ => has_stalled,
    };
    if is_outcome_lost {
        _ = call::slot(request(id, CommitStep::DeleteKeys, slot)).await;
    }
}

pub(super) fn request(id: AttemptId, step: CommitStep, slot: Slot) -> SlotRequest<'static> {
    message::to(&ShardMessage::CommitStep(id.0, step), slot)
}

/// Commits a staged attempt whose other intents are durable. The `installs` go out first, so that
/// a request that waits for the decision slot finds the other slots unlocked too.
pub(super) async fn decide_and_apply(
    id: AttemptId,
    decision_slot: Slot,
    other_slots: Vec<Slot>,
    mut installs: Vec<SlotRequest<'static>>,
) {
    installs.push(request(id, CommitStep::Decide, decision_slot));
    if matches!(call_steps(installs).await.last(), Some(Ok((StepAnswer::Done, _)))) {
        apply_intents_and_forget(id, decision_slot, other_slots).await;
    }
}

/// Has the prepared slots apply their writes; if all do, deletes the stored decision.
pub(super) async fn apply_intents_and_forget(
    id: AttemptId,
    decision_slot: Slot,
    prepared: Vec<Slot>,
) {
    let requests = prepared.iter().map(|slot| Step::Apply(id).to(*slot, Database::FIRST)).collect();
    if complete_steps(requests).await.is_ok() {
        send(Step::Forget(id), decision_slot).await;
    }
}

async fn send(step: Step<'_>, slot: Slot) -> Option<StepAnswer> {
    StepAnswer::decode(call::slot(step.to(slot, Database::FIRST)).await)
        .ok()
        .map(|(answer, _)| answer)
}
