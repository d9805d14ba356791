//! Commits several transactions as one, and splits the replies. A batch never reports a refusal to
//! a client: the members that may have caused it run alone, and get their own replies.

mod execution;

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;

use super::Coordinator;
use super::attempt::{Attempt, AttemptError};
use super::commit::Conditions;
use super::executed::Executed;
use super::retries::EarlierAttempts;
use crate::shard::features::transactions::member::Member;
use crate::shard::mesh::work::PeerWrite;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::write_reply;
use crate::shard::runtime::{call, task, wait};
use execution::Execution;

/// How long a batch may take until its `Commit`, so that a slot without a leader does not use up
/// the time of the members that do not need it.
pub(super) const FIRST_PHASE_TIME_MAX: Duration = Duration::from_secs(1);
/// Far below the limits at which a slot replaces replies with errors.
pub(super) const BATCH_REPLY_BYTES_MAX: usize = 8 << 20;

/// Transactions of one database and RESP version, in the order in which they take effect.
#[derive(Default)]
pub(super) struct Batch<'a> {
    /// The batch may drop the last ones, which its outcome then does not concern.
    pub(super) members: Vec<&'a Member>,
    /// If the batch starts without a contended slot, a conflict ends it.
    pub(super) earlier: EarlierAttempts,
    /// The earliest time at which a member's client is told that the outcome is unknown.
    pub(super) deadline: Option<Moment>,
    /// The requests of members that their senders can cancel.
    pub(super) origins: Vec<PeerWrite>,
    /// The first attempt, if that has locked the contended slots already.
    pub(super) locked: Option<Attempt>,
    /// The slots of each member that has run.
    pub(super) used_slots: Vec<BTreeSet<Slot>>,
    pub(super) written_slots: BTreeSet<Slot>,
}

pub(super) enum Outcome {
    /// Has the reply to each member's EXEC.
    Committed(Vec<Vec<u8>>),
    /// Nothing was changed. The members that may use these slots must run alone: at least one.
    Failed(BTreeSet<Slot>),
    /// Nothing was changed, because of the member at this position, which is not simple. It gets
    /// this error of its own, or else must run alone.
    Rejected(usize, Option<Failure>),
    /// The batch may have committed, so no write may run again. Has the error for the clients.
    Unknown(Failure),
}

impl Coordinator {
    /// Makes attempts until one commits, or the members should rather run alone.
    pub(super) async fn execute_batch(&self, batch: &mut Batch<'_>) -> Outcome {
        // A member that goes back needs half of its time for attempts of its own.
        let now = task::now().moment;
        let time_left = batch.deadline.map_or(Duration::MAX, |deadline| deadline.since(now));
        let gives_up_at = now + FIRST_PHASE_TIME_MAX.min(time_left / 2);
        let is_group_commit = !batch.earlier.contended_slots.is_empty();
        loop {
            let mut execution = Execution::default();
            let mut attempt = batch.locked.take().unwrap_or_else(|| Attempt::new(self.ids.next()));
            attempt.commit_deadline = batch.deadline;
            call::set_deadline(Some(gives_up_at));
            let result = self.attempt_batch(&mut attempt, batch, &mut execution).await;
            call::set_deadline(None);
            let error = match result {
                Ok(executed) => return self.finish_batch(attempt, batch, executed).await,
                Err(AttemptError::Unknown(error)) => return Outcome::Unknown(error),
                Err(error) => error,
            };

            // If a simple member has failed, the slots whose watched keys have changed count as
            // failed too.
            let failed_member = execution.failed_member;
            let mut failed_slots = std::mem::take(&mut attempt.failed_slots);
            if failed_member.is_some_and(|at| batch.members[at].is_simple(&self.locator)) {
                failed_slots.extend(attempt.pass.slots_with_changed_watch());
            }
            batch.earlier.is_guessing_refused |= attempt.is_guessing_refused;
            attempt.abort_in_background();
            // Lets the abort precede the next attempt.
            wait::for_spawned_tasks().await;

            let may_retry = task::now().moment < gives_up_at;
            if let Some(at @ 1..) = failed_member {
                // The earlier members commit first, and may serve that blocked client.
                if matches!(error, AttemptError::BlockedClient) && may_retry {
                    batch.members.truncate(at);
                    continue;
                }
                // Otherwise the first members could run again for each later one.
                if !batch.members[at].is_simple(&self.locator) {
                    batch.members.truncate(at + 1);
                }
            }
            match error {
                // A pipeline's members on these slots join the group commit there instead.
                AttemptError::Conflict(slots) if may_retry && !is_group_commit => {
                    self.gauges.conflict_retries.add(1);
                    return Outcome::Failed(slots.into_iter().collect());
                }
                AttemptError::Conflict(_) | AttemptError::Time(_) | AttemptError::Lost
                    if may_retry =>
                {
                    self.prepare_retry(&mut batch.earlier, error).await;
                }
                _ => return batch.outcome_of(&self.locator, error, failed_member, failed_slots),
            }
        }
    }

    async fn attempt_batch(
        &self,
        attempt: &mut Attempt,
        batch: &mut Batch<'_>,
        execution: &mut Execution,
    ) -> Result<Executed, AttemptError> {
        attempt.begin(&batch.earlier).await?;
        let mut executed = execution.run(self, attempt, batch).await?;
        let conditions = Conditions {
            may_await_clock: false,
            may_await_libraries: false,
            libraries: execution.libraries,
            origins: &batch.origins,
            writes: || batch.members.iter().any(|member| member.writes()),
        };
        self.commit(attempt, &mut executed, conditions).await?;
        Ok(executed)
    }

    async fn finish_batch(
        &self,
        attempt: Attempt,
        batch: &Batch<'_>,
        executed: Executed,
    ) -> Outcome {
        let replies = self.publish_and_finish(attempt, executed).await;
        // The next batch would conflict with the intents unless it follows `Apply`.
        wait::for_spawned_tasks().await;
        let mut replies = match replies {
            Ok(replies) => replies.into_iter(),
            Err(error) => return Outcome::Unknown(error),
        };
        let reply = |it: &&Member| exec_reply(replies.by_ref().take(it.commands.len()));
        Outcome::Committed(batch.members.iter().map(reply).collect())
    }
}

impl Batch<'_> {
    /// The outcome after an error, which may be that of one member.
    fn outcome_of(
        &self,
        locator: &Locator,
        error: AttemptError,
        member: Option<usize>,
        failed_slots: BTreeSet<Slot>,
    ) -> Outcome {
        match member {
            Some(at) if !self.members[at].is_simple(locator) => {
                Outcome::Rejected(at, own_error(error, &failed_slots))
            }
            _ if !failed_slots.is_empty() => Outcome::Failed(failed_slots),
            _ => self.failed(),
        }
    }

    /// The outcome with which all members run alone.
    pub(super) fn failed(&self) -> Outcome {
        Outcome::Failed(self.members.iter().flat_map(|it| it.slots()).collect())
    }
}

/// The error of a script that was killed or has exceeded a limit, and so must not run again. The
/// limits of a slot count the writes of all members, so its refusal is no such error.
fn own_error(error: AttemptError, failed_slots: &BTreeSet<Slot>) -> Option<Failure> {
    let AttemptError::Refused(failure) = error else { return None };
    (failure.cause == Cause::Command && failed_slots.is_empty()).then_some(failure)
}

/// The reply to an EXEC whose commands have these replies.
pub(crate) fn exec_reply(replies: impl ExactSizeIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    write_reply(false, |reply| {
        reply.array(replies.len());
        replies.for_each(|one| reply.raw(one.as_ref()));
    })
}
