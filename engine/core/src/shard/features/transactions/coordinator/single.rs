//! The attempts of a single transaction: from its first plan to its commit, or to the error for its
//! client. [`batch`] does the same for several transactions.

use std::ops::ControlFlow;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::attempt::{Attempt, AttemptError};
use super::commit::Conditions;
use super::empty_keys::EmptyKeys;
use super::executed::Executed;
use super::passes::Passes;
use super::permission::is_write_for_pause;
use super::retries::{EarlierAttempts, Ending, Retry, Work};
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

/// The reply to each command. `None` if the client's permissions have changed before the commit.
type Replies = Result<Option<Vec<Vec<u8>>>, Failure>;

/// A transaction that shares its attempts with no other.
struct Single<'a> {
    coordinator: &'a Coordinator,
    program: &'a Program<'a>,
    /// The time for retries counts from here, without the waits that were no failed attempts.
    started_at: Moment,
    /// Set if the next attempt runs on copies of the keys.
    copies: Option<on_copies::Plan<'a>>,
    /// The version of the function libraries that the attempt uses.
    libraries: Option<u64>,
}

impl Coordinator {
    /// Returns the reply of each command.
    pub(super) async fn execute(
        &self,
        program: &Program<'_>,
        earlier: EarlierAttempts,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        match self.execute_if_permitted(program, earlier).await? {
            Some(replies) => Ok(replies),
            None => Box::pin(self.execute_with_new_permissions(program)).await,
        }
    }

    pub(super) async fn execute_if_permitted(
        &self,
        program: &Program<'_>,
        mut earlier: EarlierAttempts,
    ) -> Replies {
        let started_at = task::now().moment;
        let mut single =
            Single { coordinator: self, program, started_at, copies: None, libraries: None };
        let (outcome, result) = match self.make_attempts(&mut single, &mut earlier).await {
            Ending::Committed(replies) => (&self.gauges.committed, replies),
            Ending::Unknown(failure) => (&self.gauges.unknown, Err(failure)),
            Ending::Aborted(error) => (&self.gauges.aborted, Err(failure_for(program, error))),
            Ending::WithoutAttempt(replies) => return replies,
        };
        self.count_outcome(outcome);
        result.map(Some)
    }

    /// Runs the program as one request; `None` if a script in it needs other slots.
    async fn try_in_slot(&self, slot: Slot, program: &Program<'_>) -> Replies {
        self.begin_command();
        let reply = call::slot(Step::try_in_slot(&program.request(slot), self.resp3)).await?;
        match StepAnswer::in_place_of(&reply) {
            Some(_) => Ok(None),
            None if program.is_exec => split_exec_reply(&reply).map(Some),
            None => Ok(Some(vec![reply])),
        }
    }

    /// Executes a program that has scripts, and records whether they are too slow for a batch.
    async fn run_with_scripts(
        &self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
        program: &Program<'_>,
    ) -> Result<Executed, AttemptError> {
        let (started_at, members) = (task::now().moment, [(self, program)]);
        let result = async {
            let executed =
                Passes::new(attempt, &members, earlier.may_guess()).next(attempt).await?;
            attempt.end_passes().await?;
            executed.ok_or(AttemptError::Lost)
        }
        .await;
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
}

impl Work for Single<'_> {
    type Other = Replies;

    async fn next_attempt(
        &mut self,
        earlier: &mut EarlierAttempts,
    ) -> ControlFlow<Replies, Attempt> {
        let Self { coordinator, program, .. } = *self;
        self.copies = loop {
            match coordinator.await_permission(program).await {
                Ok(Some(waited)) => self.started_at = self.started_at + waited,
                ended => return ControlFlow::Break(ended.map(|_| None)),
            }
            // Two plans take no locks here. If they decline the program, nothing has changed.
            match plan_attempt(coordinator, program, earlier) {
                AttemptPlan::InOneSlot(slot) => {
                    let replies = coordinator.try_in_slot(slot, program).await;
                    if !matches!(replies, Ok(None)) {
                        return ControlFlow::Break(replies);
                    }
                    (earlier.has_left_slot, self.started_at) = (true, task::now().moment);
                }
                AttemptPlan::AtLeader(slot) => {
                    if let Some(result) = coordinator.submit(slot, program).await {
                        return ControlFlow::Break(result.map(Some));
                    }
                    earlier.must_run_alone = true;
                    earlier.submission_count += 1;
                    forwarded::renew_own_request().await;
                }
                AttemptPlan::OnCopies(copies) => break Some(copies),
                AttemptPlan::InSlots => break None,
            }
        };
        call::set_deadline(coordinator.forwarded.map(|deadlines| deadlines.execution));
        let mut attempt = Attempt::new(coordinator.ids.next());
        attempt.awaits_apply = coordinator.awaits_apply;
        ControlFlow::Continue(attempt)
    }

    async fn execute(
        &mut self,
        attempt: &mut Attempt,
        earlier: &EarlierAttempts,
    ) -> Result<Executed, AttemptError> {
        let (coordinator, program, copies) = (self.coordinator, self.program, self.copies.take());

        // These two steps may wait for other nodes, so they precede the first lock.
        if program.calls_function() {
            let version = coordinator.library_version(!coordinator.is_forwarded()).await?;
            self.libraries = Some(version.ok_or(AttemptError::MustRunAlone)?);
        }
        let contended = &earlier.contended_slots;
        let empty_keys = match EmptyKeys::command_of(program, contended) {
            Some(command) => {
                Box::pin(EmptyKeys::find(&coordinator.locator, command, contended)).await
            }
            None => None,
        };
        let reduced =
            empty_keys.as_ref().map(|keys| Program { commands: vec![&keys.reduced], ..*program });
        let program = reduced.as_ref().unwrap_or(program);

        attempt.begin(earlier).await?;
        let executed = if program.script().is_some() {
            Box::pin(coordinator.run_with_scripts(attempt, earlier, program)).await?
        } else {
            coordinator.run_program(attempt, program, copies).await?
        };
        if let Some(keys) = &empty_keys {
            Box::pin(keys.confirm()).await?;
        }
        if coordinator.is_forwarded() && executed.reply_bytes > batch::BATCH_REPLY_BYTES_MAX {
            return Err(AttemptError::MustRunAlone);
        }
        coordinator.await_lease().await;
        // If it were set earlier, the rounds of a script would extend their time, as in a batch.
        attempt.commit_deadline = coordinator.forwarded.map(|deadlines| deadlines.commit);
        Ok(executed)
    }

    fn conditions(&self, earlier: &EarlierAttempts) -> Conditions<'_> {
        let forwarded = self.coordinator.forwarded.as_ref();
        Conditions {
            may_await_clock: !earlier.has_awaited_clock,
            may_await_libraries: forwarded.is_none(),
            libraries: self.libraries,
            origins: forwarded.map_or(&[], |deadlines| deadlines.origin.as_slice()),
            // Its commands have run in time, so the votes may take the rest of its sender's time.
            vote_deadline: forwarded.map(|deadlines| deadlines.commit),
        }
    }

    fn writes(&self) -> bool {
        is_write_for_pause(self.program)
    }

    fn on_failure(
        &mut self,
        attempt: &Attempt,
        error: &AttemptError,
        earlier: &mut EarlierAttempts,
    ) -> Retry {
        if !self.may_retry(attempt, error, earlier) {
            return Retry::Never;
        }
        match error {
            AttemptError::Conflict(_)
                if self.program.script().is_some()
                    && earlier.submission_count < SUBMISSIONS_MAX =>
            {
                earlier.must_run_alone = false;
            }
            AttemptError::Early(moment) => self.started_at = *moment,
            // The next attempt may not need a slot to which a wrong guess has led.
            AttemptError::Lost | AttemptError::Unreachable if attempt.is_guessing_refused => {
                return Retry::AtOnce;
            }
            AttemptError::Unreachable if is_cache() => return Retry::AtOnce,
            _ => {}
        }
        Retry::AfterAbort
    }
}

impl Single<'_> {
    fn may_retry(
        &self,
        attempt: &Attempt,
        error: &AttemptError,
        earlier: &EarlierAttempts,
    ) -> bool {
        let (forwarded, elapsed) =
            (self.coordinator.forwarded, task::now().moment.since(self.started_at));
        let is_overdue = forwarded.is_some_and(|limits| call::has_passed(limits.execution));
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
            AttemptError::Unreachable if forwarded.is_some() => false,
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
}

/// The failure for the client, after the last attempt.
fn failure_for(program: &Program<'_>, error: AttemptError) -> Failure {
    match error {
        AttemptError::Refused(failure) if program.is_exec => failure.for_exec(),
        AttemptError::Refused(failure) => failure,
        AttemptError::Lost if program.script().is_some() => {
            Cause::Refused(Reason::Unreachable).with(SCRIPT_LOST_LOCKS_ERROR)
        }
        _ => Cause::Refused(Reason::Unreachable).with(NOT_LOCKED_ERROR),
    }
}

fn is_cache() -> bool {
    with_shard(|shard| shard.env.context.is_cache())
}
