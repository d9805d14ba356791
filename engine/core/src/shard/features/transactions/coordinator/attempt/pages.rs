//! Sends the pages of a large value to the hidden key that the commit renames.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{CommitStep, ValuePage};

use super::commit::PREPARE_TIME_MAX;
use super::{Attempt, AttemptError, count_round};
use crate::shard::features::transactions::coordinator::resolution::request;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::step::{Step, StepAnswer};
use crate::shard::runtime::{call, task};

impl Attempt {
    /// Returns once the slot has replicated the page. Sets the page's `step_count`.
    pub(crate) async fn write_page(
        &mut self,
        slot: Slot,
        page: ValuePage,
    ) -> Result<(), AttemptError> {
        self.begin_round().await?;
        count_round();
        self.has_hidden_key = true;
        let step_count =
            self.participants.get(&slot).map_or(0, |participant| participant.step_count);
        let page = CommitStep::WritePage(ValuePage { step_count, ..page });
        let (mut step, started_at) = (request(self.id, page, slot), task::now().moment);
        let error = loop {
            match StepAnswer::decode(call::slot(step).await) {
                Ok((StepAnswer::Done, _)) => return Ok(()),
                Ok((StepAnswer::Running, _))
                    if task::now().moment.since(started_at) < PREPARE_TIME_MAX => {}
                // No client can see the page, so its outcome does not matter.
                Ok((StepAnswer::Running, _)) | Err(Failure { cause: Cause::Unknown, .. }) => {
                    break AttemptError::Unreachable;
                }
                other => break AttemptError::of(other),
            }
            self.renew_locks_if_due().await?;
            step = Step::AwaitVote(self.id).to(slot, Database::FIRST);
        };
        self.failed_slots.insert(slot);
        Err(error)
    }
}
