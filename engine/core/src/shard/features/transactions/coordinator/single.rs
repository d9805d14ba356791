//! The attempts of a single transaction: from its first plan to its commit, or to the error for its
//! client. [`batch`] does the same for several transactions.

use std::time::Duration;

use piccolo_schema::ids::Slot;

use super::attempt::{Attempt, AttemptError};
use super::commit::Conditions;
use super::empty_keys::EmptyKeys;
use super::executed::Executed;
use super::passes::Passes;
use super::permission::is_write_for_pause;
use super::retries::EarlierAttempts;
use super::time::TimeChoice;
use super::{Coordinator, Program, batch, forwarded, on_copies, split_exec_reply};
use crate::shard::features::transactions::plan::{AttemptPlan, plan_attempt};
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::step::{Step, StepAnswer};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};

/// How long a transaction is repeated while a slot has no leader. A failover takes less.
const UNREACHABLE_RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// The same in a cache, whose clients do not wait for a failover. A step fails only after this.
const CACHE_RETRY_TIME_MAX: Duration = Duration::from_millis(150);
/// How long a transaction is repeated after conflicts and lost locks.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
/// A script that a batch has sent back joins another after a conflict. Otherwise the members of one
/// late batch would take the locks one by one, and so make the next batch late too.
const SUBMISSIONS_MAX: usize = 3;

const NOT_LOCKED_ERROR: &str = "CLUSTERDOWN the transaction could not lock its keys in time: a \
    slot has no leader, or other transactions hold its keys. Nothing was changed; try again.";
const SCRIPT_LOST_LOCKS_ERROR: &str = "CLUSTERDOWN the script has lost its locks: a leader has \
    changed, or a script has computed for over 3 s between two calls. Nothing was changed; try \
    again, or compute less.";

impl Coordinator {
    /// Returns the reply of each command.
    pub(super) async fn execute(
        &self,
        program: &Program<'_>,
        earlier: EarlierAttempts,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        match self.make_attempts(program, earlier).await? {
            Some(replies) => Ok(replies),
            None => Box::pin(self.execute_with_new_permissions(program)).await,
        }
    }

    /// Makes attempts until one commits. `None` if the client's permissions have changed before.
    pub(super) async fn make_attempts(
        &self,
        program: &Program<'_>,
        mut earlier: EarlierAttempts,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        // The time for retries counts from here, without the waits that were no failed attempts.
        let mut started_at = task::now().moment;
        loop {
            let Some(waited) = self.await_permission(program).await? else { return Ok(None) };
            started_at = started_at + waited;

            // Two plans take no locks here. If they decline the program, nothing has changed.
            let copies = match plan_attempt(self, program, &earlier) {
                AttemptPlan::InOneSlot(slot) => {
                    if let Some(replies) = self.try_in_slot(slot, program).await? {
                        return Ok(Some(replies));
                    }
                    (earlier.has_left_slot, started_at) = (true, task::now().moment);
                    continue;
                }
                AttemptPlan::AtLeader(slot) => {
                    if let Some(result) = self.submit(slot, program).await {
                        return result.map(Some);
                    }
                    earlier.must_run_alone = true;
                    earlier.submission_count += 1;
                    forwarded::renew_own_request().await;
                    continue;
                }
                AttemptPlan::OnCopies(copies) => Some(copies),
                AttemptPlan::InSlots => None,
            };

            let mut attempt = Attempt::new(self.ids.next());
            attempt.awaits_apply = self.awaits_apply;
            call::set_deadline(self.forwarded.map(|deadlines| deadlines.execution));
            let result = self.make_attempt(&mut attempt, &earlier, program, copies).await;
            call::set_deadline(None);
            let error = match result {
                Ok(executed) => {
                    self.count_outcome(&self.gauges.committed);
                    return self.publish_and_finish(attempt, executed).await.map(Some);
                }
                // An abort could undo a part of the commit, and a retry could write twice.
                Err(AttemptError::Unknown(failure)) => {
                    self.count_outcome(&self.gauges.unknown);
                    return Err(failure);
                }
                Err(error) => error,
            };

            let elapsed = task::now().moment.since(started_at);
            if !self.may_retry(&attempt, &error, &earlier, elapsed) {
                return Err(self.give_up(attempt, program, error));
            }
            if matches!(error, AttemptError::Conflict(_)) && program.script().is_some() {
                earlier.must_run_alone &= earlier.submission_count >= SUBMISSIONS_MAX;
            }
            let waits_for_clock = matches!(error, AttemptError::Early(_));
            earlier.is_guessing_refused |= attempt.is_guessing_refused;
            abort_for_retry(attempt, &error).await;
            self.prepare_retry(&mut earlier, error).await;
            if waits_for_clock {
                started_at = task::now().moment;
            }
        }
    }

    /// Whether another attempt may follow one that has failed, `elapsed` after the first began.
    fn may_retry(
        &self,
        attempt: &Attempt,
        error: &AttemptError,
        earlier: &EarlierAttempts,
        elapsed: Duration,
    ) -> bool {
        let is_overdue = self.forwarded.is_some_and(|limits| call::has_passed(limits.execution));
        let has_time = elapsed < RETRY_TIME_MAX && !is_overdue;
        // A wrong guess may have led to the slot that does not answer, so a cache also retries
        // without guesses.
        let stops_guessing = attempt.is_guessing_refused && !earlier.is_guessing_refused;
        match error {
            AttemptError::Conflict(_) | AttemptError::Lost => has_time,
            // However long the first attempt has taken, one with a better time follows.
            AttemptError::Time(_) => has_time || earlier.time == TimeChoice::NOW,
            // `Early` happens only once. After `Forbidden`, `await_permission` waits or ends the
            // loop.
            AttemptError::Early(_) | AttemptError::Forbidden => true,
            // Its sender has more time to wait for a failover.
            AttemptError::Unreachable if self.is_forwarded() => false,
            AttemptError::Unreachable if is_cache() && !stops_guessing => {
                elapsed < CACHE_RETRY_TIME_MAX
            }
            AttemptError::Unreachable => elapsed < UNREACHABLE_RETRY_TIME_MAX,
            AttemptError::MustRunAlone
            | AttemptError::BlockedClient
            | AttemptError::Interrupted
            | AttemptError::Refused(_)
            | AttemptError::Unknown(_) => false,
        }
    }

    /// Aborts the last attempt, and returns the failure for the client.
    fn give_up(&self, attempt: Attempt, program: &Program<'_>, error: AttemptError) -> Failure {
        self.count_outcome(&self.gauges.aborted);
        attempt.abort_in_background();
        match error {
            AttemptError::Refused(failure) if program.is_exec => failure.for_exec(),
            AttemptError::Refused(failure) => failure,
            AttemptError::Lost if program.script().is_some() => {
                Cause::Refused(Reason::Unreachable).with(SCRIPT_LOST_LOCKS_ERROR)
            }
            _ => Cause::Refused(Reason::Unreachable).with(NOT_LOCKED_ERROR),
        }
    }

    /// Runs the program as one request; `None` if a script in it needs other slots.
    async fn try_in_slot(
        &self,
        slot: Slot,
        program: &Program<'_>,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        self.begin_command();
        let reply = call::slot(Step::try_in_slot(&program.request(slot), self.resp3)).await?;
        match StepAnswer::in_place_of(&reply) {
            Some(_) => Ok(None),
            None if program.is_exec => split_exec_reply(&reply).map(Some),
            None => Ok(Some(vec![reply])),
        }
    }

    /// Takes the locks, executes the program, and commits it.
    async fn make_attempt(
        &self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
        program: &Program<'_>,
        copies: Option<on_copies::Plan<'_>>,
    ) -> Result<Executed, AttemptError> {
        // These two steps may wait for other nodes, so they precede the first lock.
        let libraries = self.version_of_libraries(program).await?;
        let contended = &earlier.contended_slots;
        let empty_keys =
            match EmptyKeys::command_of(program, contended).filter(|_| copies.is_none()) {
                Some(command) => Box::pin(EmptyKeys::find(&self.locator, command, contended)).await,
                None => None,
            };
        let reduced =
            empty_keys.as_ref().map(|keys| Program { commands: vec![&keys.reduced], ..*program });
        let program = reduced.as_ref().unwrap_or(program);

        attempt.begin(earlier).await?;
        let mut executed = if program.script().is_some() {
            Box::pin(self.run_with_scripts(attempt, earlier, program)).await?
        } else {
            self.run_program(attempt, program, copies).await?
        };

        if let Some(keys) = &empty_keys {
            Box::pin(keys.confirm()).await?;
        }
        if self.is_forwarded() && executed.reply_bytes > batch::BATCH_REPLY_BYTES_MAX {
            return Err(AttemptError::MustRunAlone);
        }
        self.await_lease().await;
        // If it were set earlier, the rounds of a script would extend their time, as in a batch.
        attempt.commit_deadline = self.forwarded.map(|deadlines| deadlines.commit);
        let origin = self.forwarded.and_then(|deadlines| deadlines.origin);
        let conditions = Conditions {
            may_await_clock: !earlier.has_awaited_clock,
            may_await_libraries: !self.is_forwarded(),
            libraries,
            origins: origin.as_slice(),
            writes: || is_write_for_pause(program),
        };
        self.commit(attempt, &mut executed, conditions).await?;
        Ok(executed)
    }

    /// Executes a program that has scripts, and records whether they are too slow for a batch.
    async fn run_with_scripts(
        &self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
        program: &Program<'_>,
    ) -> Result<Executed, AttemptError> {
        let started_at = task::now().moment;
        let result = self.run_in_passes(attempt, program, earlier.may_guess()).await;
        // A run without guesses says nothing about the script's time in a batch, unless it fails.
        let is_typical = !earlier.is_guessing_refused || result.is_err();
        if is_typical && !matches!(result, Err(AttemptError::Conflict(_))) {
            if self.is_forwarded() || earlier.must_run_alone || self.is_slow(program) {
                // The script's CPU time must count, and the clock is read once per turn.
                wait::for_next_turn().await;
            }
            let duration = task::now().moment.since(started_at + attempt.shared_wait);
            self.record_duration(program, duration, result.is_ok());
        }
        result
    }

    async fn run_in_passes(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
        guesses: bool,
    ) -> Result<Executed, AttemptError> {
        let executed = Passes::new(attempt, &[(self, program)], guesses).next(attempt).await?;
        attempt.end_passes().await?;
        executed.ok_or(AttemptError::Lost)
    }

    /// The current version of the function libraries, if the program calls a function.
    async fn version_of_libraries(
        &self,
        program: &Program<'_>,
    ) -> Result<Option<u64>, AttemptError> {
        if !program.calls_function() {
            return Ok(None);
        }
        let version = self.library_version(!self.is_forwarded()).await?;
        version.map(Some).ok_or(AttemptError::MustRunAlone)
    }
}

/// Releases the locks of a failed attempt, for which the next attempt would wait.
async fn abort_for_retry(attempt: Attempt, error: &AttemptError) {
    // The next attempt may not need a slot that does not answer: a wrong guess may have led there.
    // And the client of a cache does not wait for such a slot.
    let skips_answers = match error {
        AttemptError::Lost => attempt.is_guessing_refused,
        AttemptError::Unreachable => attempt.is_guessing_refused || is_cache(),
        _ => false,
    };
    if skips_answers { attempt.abort_in_background() } else { attempt.abort().await }
}

fn is_cache() -> bool {
    with_shard(|shard| shard.env.context.is_cache())
}
