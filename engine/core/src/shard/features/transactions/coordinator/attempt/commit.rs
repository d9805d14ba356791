//! The two-phase commit of an attempt.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use super::parallel_commit::Staging;
use super::{Attempt, AttemptError, Participant, call_steps};
use crate::shard::features::transactions::coordinator::resolution;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::step::{Step, StepAnswer};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};
use crate::simulation::Path;

/// How long an attempt waits for votes that are not durable yet, such as a large intent.
pub(super) const PREPARE_TIME_MAX: Duration = Duration::from_secs(30);

impl Attempt {
    /// The lowest slot with writes holds the decision.
    pub(super) fn decision_and_prepared_slots(&self) -> (Option<Slot>, Vec<Slot>) {
        let decision_slot = self.written_slots().next();
        let prepared = self.participants.iter().filter(|(slot, participant)| {
            Some(**slot) != decision_slot && self.stores_intent(participant)
        });
        (decision_slot, prepared.map(|(slot, _)| *slot).collect())
    }

    fn stores_intent(&self, participant: &Participant) -> bool {
        participant.has_writes || self.staging != Staging::NotTried
    }

    /// Commits the writes, in parallel if it can. [`Self::finish`] must follow.
    pub(crate) async fn commit(&mut self) -> Result<(), AttemptError> {
        self.try_parallel_commit().await?;
        if matches!(self.staging, Staging::Committed { .. }) {
            Ok(())
        } else {
            self.commit_serially().await
        }
    }

    /// Prepares or validates the other slots, and then commits in the decision slot.
    async fn commit_serially(&self) -> Result<(), AttemptError> {
        let (id, (decision_slot, prepared)) = (self.id, self.decision_and_prepared_slots());
        let mut votes = Vec::new();
        for (&slot, participant @ &Participant { step_count, .. }) in &self.participants {
            match decision_slot.filter(|_| self.stores_intent(participant)) {
                Some(decision_slot) if decision_slot == slot => {}
                Some(decision_slot) => {
                    votes.push((slot, Step::Prepare { id, step_count, decision_slot }));
                }
                None => {
                    let syncs = decision_slot.is_some();
                    votes.push((slot, Step::Validate { id, step_count, syncs }));
                }
            }
        }
        self.collect_votes(votes, decision_slot).await?;
        let Some(slot) = decision_slot else { return Ok(()) };
        Path::SerialCommit.count_if(!prepared.is_empty());
        let step_count = self.participants[&slot].step_count;
        let commit = Step::Commit { id, step_count, prepared };
        call::set_deadline(self.commit_deadline);
        let answer = StepAnswer::decode(call::slot(commit.to(slot, Database::FIRST)).await);
        match answer {
            Ok((StepAnswer::Done, _)) => Ok(()),
            Ok((StepAnswer::Lost, _)) => Err(AttemptError::Lost),
            Err(Failure { cause: Cause::Refused(_), .. }) => Err(AttemptError::of(answer)),
            Err(failure) => Err(AttemptError::Unknown(failure)),
            Ok(_) => Err(AttemptError::Unknown(ClusterError::OutcomeUnknown.into())),
        }
    }

    /// Releases the remaining locks after the commit. Unless it `awaits_apply`, the prepared slots
    /// apply their writes after this has returned.
    pub(crate) async fn finish(self) {
        let (decision_slot, prepared) = self.decision_and_prepared_slots();
        self.release_kept_locks();
        let Some(slot) = decision_slot.filter(|_| !prepared.is_empty()) else { return };
        let awaits_apply = self.awaits_apply;
        let apply = async move || match &self.staging {
            Staging::Committed { unsynced } => self.finish_staged(slot, prepared, unsynced).await,
            _ => resolution::apply_intents_and_forget(self.id, slot, prepared).await,
        };
        if awaits_apply { apply().await } else { with_shard(|shard| shard.tasks().spawn(apply)) }
    }

    /// Sends the steps of the first phase, and fails unless all answer `Done`. Asks a slot again if
    /// it answers `Running`, and meanwhile renews the locks of the decision slot.
    async fn collect_votes(
        &self,
        mut votes: Vec<(Slot, Step<'static>)>,
        decision_slot: Option<Slot>,
    ) -> Result<(), AttemptError> {
        let started_at = task::now().moment;
        while !votes.is_empty() {
            if task::now().moment.since(started_at) >= PREPARE_TIME_MAX {
                return Err(AttemptError::Unreachable);
            }
            let steps = votes.iter().map(|(slot, step)| step.to(*slot, Database::FIRST)).collect();
            let answers = call_steps(steps).await;
            for ((slot, _), answer) in std::mem::take(&mut votes).into_iter().zip(answers) {
                match answer {
                    Ok((StepAnswer::Done, _)) => {}
                    Ok((StepAnswer::Running, _)) => votes.push((slot, Step::AwaitVote(self.id))),
                    other => return Err(AttemptError::of(other)),
                }
            }
            if let Some(slot) = decision_slot.filter(|_| !votes.is_empty()) {
                votes.push((slot, Step::Renew(self.id)));
            }
        }
        Ok(())
    }
}
