//! The one loop that makes attempts until one commits, for a single transaction or a batch.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use piccolo_schema::ids::Slot;

use super::Coordinator;
use super::attempt::{Attempt, AttemptError};
use super::commit::{Conditions, confirm_awaited};
use super::executed::Executed;
use super::time::TimeChoice;
use crate::shard::protocol::failure::Failure;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, wait};

/// What commits as one: a [single](super::single) transaction, or a [batch](super::batch).
pub(super) trait Work {
    /// The result if it ends without an attempt here, as when a leader runs it.
    type Other;

    /// Creates the next attempt, and sets the deadline of its steps.
    async fn next_attempt(
        &mut self,
        earlier: &mut EarlierAttempts,
    ) -> ControlFlow<Self::Other, Attempt>;

    /// Takes the locks, and executes the commands.
    async fn execute(
        &mut self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
    ) -> Result<Executed, AttemptError>;

    /// What the attempt that has just executed it must confirm.
    fn conditions(&self, earlier: &EarlierAttempts) -> Conditions<'_>;

    /// Whether a pause of writes applies to it.
    fn writes(&self) -> bool;

    /// Decides what follows an attempt that has changed nothing.
    fn on_failure(
        &mut self,
        attempt: &Attempt,
        error: &AttemptError,
        earlier: &mut EarlierAttempts,
    ) -> Retry;
}

/// Whether and when another attempt follows a failed one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    /// Once the slots have released the locks, for which the next attempt would wait.
    AfterAbort,
    /// Without waiting for slots that may not answer.
    AtOnce,
}

/// How the attempts have ended.
pub(super) enum Ending<Other> {
    /// Has the reply to each command, unless the messages may not have been published.
    Committed(Result<Vec<Vec<u8>>, Failure>),
    /// The last attempt may have committed.
    Unknown(Failure),
    /// Nothing was changed. Has the error of the last attempt.
    Aborted(AttemptError),
    WithoutAttempt(Other),
}

/// What a coordinator has learned from its earlier attempts.
#[derive(Default)]
pub(in crate::shard::features::transactions) struct EarlierAttempts {
    /// The slots in which they have found locks. The transaction is then submitted to the leader of
    /// the lowest one, or else its next attempt first waits for each of them.
    pub(crate) contended_slots: BTreeSet<Slot>,
    pub(super) time: TimeChoice,
    /// The coordinator has waited once, without locks, for a leader's clock.
    pub(super) has_awaited_clock: bool,
    /// An attempt has failed in a way that a wrong guess may have caused.
    pub(super) is_guessing_refused: bool,
    /// A script has needed other slots than that of its declared keys.
    pub(crate) has_left_slot: bool,
    /// A leader has sent the transaction back, so the next attempt runs here. If that of a script
    /// has a conflict, the script is submitted again.
    pub(crate) must_run_alone: bool,
    pub(super) submission_count: usize,
}

impl EarlierAttempts {
    /// Whether the next attempt runs its scripts on guessed replies.
    pub(super) fn may_guess(&self) -> bool {
        !self.is_guessing_refused && !with_shard(|shard| shard.env.context.switches.no_guesses)
    }
}

impl Coordinator {
    /// Makes attempts until one commits, or until `work` allows no further one.
    pub(super) async fn make_attempts<W: Work>(
        &self,
        work: &mut W,
        earlier: &mut EarlierAttempts,
    ) -> Ending<W::Other> {
        loop {
            let mut attempt = match work.next_attempt(earlier).await {
                ControlFlow::Continue(attempt) => attempt,
                ControlFlow::Break(other) => return Ending::WithoutAttempt(other),
            };
            let result = async {
                // The commit would fail, for example after a handover of the submission's slot.
                confirm_awaited(work.conditions(earlier).origins)?;
                let mut executed = work.execute(&mut attempt, earlier).await?;
                let conditions = work.conditions(earlier);
                self.commit(&mut attempt, &mut executed, conditions, || work.writes()).await?;
                Ok(executed)
            }
            .await;
            call::set_deadline(None);
            let error = match result {
                Ok(executed) => {
                    return Ending::Committed(self.publish_and_finish(attempt, executed).await);
                }
                // An abort could undo a part of the commit, and a retry could write twice.
                Err(AttemptError::Unknown(failure)) => return Ending::Unknown(failure),
                Err(error) => error,
            };

            // The attempt can never commit, so its locks are released before anything else runs.
            let retry = work.on_failure(&attempt, &error, earlier);
            earlier.is_guessing_refused |= attempt.is_guessing_refused;
            if retry == Retry::AfterAbort {
                attempt.abort().await;
            } else {
                attempt.abort_in_background();
                wait::for_spawned_tasks().await;
            }
            if retry == Retry::Never {
                return Ending::Aborted(error);
            }
            self.prepare_retry(earlier, error).await;
        }
    }

    /// Keeps the next attempt from failing with the same error. The failed attempt must be aborted
    /// already, since this may wait.
    async fn prepare_retry(&self, earlier: &mut EarlierAttempts, error: AttemptError) {
        match error {
            AttemptError::Conflict(slots) => {
                self.gauges.conflict_retries.add(1);
                earlier.contended_slots.extend(slots);
            }
            AttemptError::Time(next) => earlier.time = next,
            AttemptError::Early(moment) => {
                wait::until(moment).await;
                earlier.has_awaited_clock = true;
            }
            AttemptError::Lost | AttemptError::Unreachable => {
                self.gauges.lost_lock_retries.add(1);
                // A slot of this shard fails within the turn, and would do so again at once.
                wait::for_next_turn().await;
            }
            // The next attempt waits for its permission first, or has fewer members.
            AttemptError::Forbidden | AttemptError::BlockedClient => {}
            error => debug_assert!(false, "no retry follows {error:?}"),
        }
    }
}
