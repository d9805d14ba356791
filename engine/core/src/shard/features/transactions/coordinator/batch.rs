//! Commits several transactions as one, and splits the replies. A batch never reports a refusal to
//! a client: the members that may have caused it run alone, and get their own replies.

mod execution;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::Coordinator;
use super::attempt::{Attempt, AttemptError};
use super::commit::Conditions;
use super::executed::Executed;
use super::retries::{EarlierAttempts, Ending, Retry, Work};
use crate::shard::features::transactions::member::Member;
use crate::shard::mesh::work::PeerWrite;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::write_reply;
use crate::shard::runtime::{call, task, wait};

/// How long a batch may take for its commands, and then again for its votes. A slot without a
/// leader must not use up the time of the members that do not need it.
pub(super) const FIRST_PHASE_TIME_MAX: Duration = Duration::from_secs(1);
/// Far below the limits at which a slot replaces replies with errors.
pub(super) const BATCH_REPLY_BYTES_MAX: usize = 8 << 20;

/// Transactions of one database and RESP version, in the order in which they take effect.
#[derive(Default)]
pub(super) struct Batch<'a> {
    /// The batch may drop the last ones, which its outcome then does not concern.
    pub(super) members: Vec<&'a Member>,
    /// The slots that it waits for: its hot slot, and after the commit also those with conflicts.
    /// A pipeline's batch has none, and a conflict ends it.
    pub(super) contended_slots: BTreeSet<Slot>,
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

/// A batch while its coordinator makes attempts.
struct Attempts<'a, 'm> {
    coordinator: &'a Coordinator,
    batch: &'a mut Batch<'m>,
    /// The deadline of its commands.
    gives_up_at: Moment,
    /// A member that goes back by then has half of its time left for attempts of its own.
    returns_by: Moment,
    /// The version of the function libraries that the attempt uses.
    libraries: Option<u64>,
    /// The member whose own error has ended the attempt.
    failed_member: Option<usize>,
    /// The slots that have not run the attempt's commands.
    failed_slots: BTreeSet<Slot>,
}

impl Coordinator {
    /// Makes attempts until one commits, or the members should rather run alone.
    pub(super) async fn execute_batch(&self, batch: &mut Batch<'_>) -> Outcome {
        let now = task::now().moment;
        let returns_by = batch.deadline.map_or(Moment::NEVER, |end| now + end.since(now) / 2);
        let contended_slots = batch.contended_slots.clone();
        let mut earlier = EarlierAttempts { contended_slots, ..EarlierAttempts::default() };
        let mut attempts = Attempts {
            coordinator: self,
            batch,
            gives_up_at: returns_by.min(now + FIRST_PHASE_TIME_MAX),
            returns_by,
            libraries: None,
            failed_member: None,
            failed_slots: BTreeSet::new(),
        };
        match self.make_attempts(&mut attempts, &mut earlier).await {
            Ending::Committed(Ok(replies)) => {
                // The next batch would conflict with the intents unless it follows `Apply`.
                wait::for_spawned_tasks().await;
                batch.contended_slots = earlier.contended_slots;
                let mut replies = replies.into_iter();
                let counts = batch.members.iter().map(|member| member.commands.len());
                Outcome::Committed(counts.map(|n| exec_reply(replies.by_ref().take(n))).collect())
            }
            Ending::Committed(Err(failure)) | Ending::Unknown(failure) => Outcome::Unknown(failure),
            Ending::Aborted(error) => attempts.outcome_of(error),
        }
    }
}

impl Work for Attempts<'_, '_> {
    type Other = Infallible;

    async fn next_attempt(&mut self, _: &mut EarlierAttempts) -> ControlFlow<Infallible, Attempt> {
        (self.libraries, self.failed_member) = (None, None);
        call::set_deadline(Some(self.gives_up_at));
        let locked = self.batch.locked.take();
        let mut attempt = locked.unwrap_or_else(|| Attempt::new(self.coordinator.ids.next()));
        attempt.commit_deadline = self.batch.deadline;
        ControlFlow::Continue(attempt)
    }

    async fn execute(
        &mut self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
    ) -> Result<Executed, AttemptError> {
        attempt.begin(earlier).await?;
        self.run_members(attempt, earlier.may_guess()).await
    }

    fn conditions(&self, _: &EarlierAttempts) -> Conditions<'_> {
        // A `Stage` that times out can leave the outcome unknown, so the votes get their own time.
        let vote_deadline = self.returns_by.min(task::now().moment + FIRST_PHASE_TIME_MAX);
        Conditions {
            may_await_clock: false,
            may_await_libraries: false,
            libraries: self.libraries,
            origins: &self.batch.origins,
            // Rounds of guesses may have extended the deadline further.
            vote_deadline: call::deadline().max(Some(vote_deadline)),
        }
    }

    fn writes(&self) -> bool {
        self.batch.members.iter().any(|member| member.writes())
    }

    fn on_failure(
        &mut self,
        attempt: &Attempt,
        error: &AttemptError,
        _: &mut EarlierAttempts,
    ) -> Retry {
        let has_time = task::now().moment < self.gives_up_at;
        self.failed_slots.clone_from(&attempt.failed_slots);
        match self.failed_member {
            // The earlier members commit first, and may serve that blocked client.
            Some(at @ 1..) if has_time && matches!(error, AttemptError::BlockedClient) => {
                self.batch.members.truncate(at);
                return Retry::AtOnce;
            }
            Some(at) if self.is_simple(at) => {
                self.failed_slots.extend(attempt.pass.slots_with_changed_watch());
            }
            // Otherwise the first members could run again for each later one.
            Some(at @ 1..) => self.batch.members.truncate(at + 1),
            _ => {}
        }
        match error {
            AttemptError::Conflict(_) if self.batch.contended_slots.is_empty() => Retry::Never,
            AttemptError::Conflict(_) | AttemptError::Time(_) | AttemptError::Lost if has_time => {
                Retry::AtOnce
            }
            _ => Retry::Never,
        }
    }
}

impl Attempts<'_, '_> {
    fn is_simple(&self, member: usize) -> bool {
        self.batch.members[member].is_simple(&self.coordinator.locator)
    }

    /// The outcome after the last attempt has failed, possibly because of one member.
    fn outcome_of(self, error: AttemptError) -> Outcome {
        match (error, self.failed_member) {
            // A pipeline's members on these slots join the group commit there instead.
            (AttemptError::Conflict(slots), _) if self.batch.contended_slots.is_empty() => {
                self.coordinator.gauges.conflict_retries.add(1);
                Outcome::Failed(slots.into_iter().collect())
            }
            (error, Some(at)) if !self.is_simple(at) => {
                Outcome::Rejected(at, own_error(error, &self.failed_slots))
            }
            _ if self.failed_slots.is_empty() => self.batch.failed(),
            _ => Outcome::Failed(self.failed_slots),
        }
    }
}

impl Batch<'_> {
    /// The outcome with which all members run alone.
    pub(super) fn failed(&self) -> Outcome {
        Outcome::Failed(self.members.iter().flat_map(|member| member.slots()).collect())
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
