//! One attempt of a transaction: the slots that it has locked, and its two-phase commit.

mod budget;
mod commit;
pub(crate) mod guesses;
pub(super) mod history;
mod members;
mod pages;
mod parallel_commit;
pub(super) mod pass;
mod renewal;
mod rounds;
mod slot_calls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::pubsub::Message;
use piccolo_schema::database::Database;
use piccolo_schema::features::RELEASE_0_8;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{CommitStep, ShardMessage};
use piccolo_schema::time::{Moment, UnixMillis};

use super::retries::EarlierAttempts;
use super::time::{AttemptTime, TimeChoice};
use crate::shard::features::transactions::leader::KEPT_LOCKS_TIME_MIN;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::fields::Leadership;
use crate::shard::protocol::loss::Loss;
use crate::shard::protocol::message;
use crate::shard::protocol::slot_request::{SlotRequest, is_error};
use crate::shard::protocol::step::{
    AttemptId, Commands, Condition, ReplyFormat, Run, RunMode, Step, StepAnswer, TimeReport,
};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use parallel_commit::Staging;
use pass::{Mode, Pass};
use renewal::Renewal;

/// The time between two renewals of the locks of a long attempt.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The same with a [`Renewal`]. The steps then only find lost locks while a retry is possible.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// An attempt lets the shard serve other clients after this many rounds or steps. The shard answers
/// steps for its own slots within the turn.
const ROUNDS_PER_TURN: usize = 64;
const STEPS_PER_TURN: usize = 256;

/// Why an attempt has ended without a known commit.
#[derive(Debug)]
pub(super) enum AttemptError {
    /// Other attempts hold locks in these slots.
    Conflict(Vec<Slot>),
    /// A slot has lost the locks.
    Lost,
    /// A slot's leader has not answered.
    Unreachable,
    /// The slots have not shown their keys as of one time. The next attempt uses this choice.
    Time(TimeChoice),
    /// It could not commit before this moment, because a leader's clock is behind.
    Early(Moment),
    /// A transaction cannot share its batch, or must go back to the node that has forwarded it.
    MustRunAlone,
    /// A member must follow the commit of the earlier ones, which may serve a blocked client.
    BlockedClient,
    /// A member's run cannot go on in this pass. It ends no attempt.
    Interrupted,
    /// The client was closed or paused, or its permissions are not those of its command any more.
    Forbidden,
    /// Another attempt would fail too.
    Refused(Failure),
    /// The attempt may have committed.
    Unknown(Failure),
}

impl AttemptError {
    /// The error for an answer that is not the expected one, to a step that has changed nothing.
    fn of(answer: StepResult) -> Self {
        match answer {
            Err(Failure { cause: Cause::Refused(Reason::Unreachable), .. }) => Self::Unreachable,
            Err(failure) => Self::Refused(failure),
            Ok((StepAnswer::Skipped, _)) => Self::BlockedClient,
            Ok(_) => Self::Lost,
        }
    }
}

impl From<Failure> for AttemptError {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure)
    }
}

pub(super) type StepResult = Result<(StepAnswer, Vec<u8>), Failure>;

/// Sends steps to their slots, and returns the answers in the same order.
pub(super) async fn call_steps(
    steps: Vec<SlotRequest<'static>>,
) -> impl Iterator<Item = StepResult> {
    call::slots(steps).await.into_iter().map(StepAnswer::decode)
}

/// Sends steps to their slots, and fails unless all are done.
pub(super) async fn complete_steps(steps: Vec<SlotRequest<'static>>) -> Result<(), AttemptError> {
    let other = call_steps(steps).await.find(|answer| !matches!(answer, Ok((StepAnswer::Done, _))));
    other.map_or(Ok(()), |answer| Err(AttemptError::of(answer)))
}

fn send_in_background(steps: Vec<SlotRequest<'static>>) {
    with_shard(|shard| shard.tasks().spawn(async || _ = call::slots(steps).await));
}

fn count_round() {
    with_shard(|shard| shard.env.context.own_shared_counters().transactions.rounds.add(1));
}

/// How the slots run the requests of one [`Attempt::run`].
#[derive(Clone, Copy)]
pub(super) struct RunOptions {
    pub(super) mode: RunMode,
    pub(super) format: ReplyFormat,
    /// They run even if memory is full, as the calls of a script that has written do.
    pub(super) ignores_memory: bool,
}

impl RunOptions {
    /// For replies that no client or script gets.
    pub(super) const INTERNAL: Self = Self::for_client(false);

    pub(super) const fn for_client(resp3: bool) -> Self {
        let format = ReplyFormat { resp3, is_for_script: false };
        Self { mode: RunMode::Keep, format, ignores_memory: false }
    }

    pub(super) const fn for_script(resp3: bool, ignores_memory: bool) -> Self {
        let format = ReplyFormat { resp3, is_for_script: true };
        Self { mode: RunMode::Keep, format, ignores_memory }
    }
}

/// What the coordinator knows of a slot in which it may hold locks.
#[derive(Debug, Default)]
struct Participant {
    /// The number of steps that have taken locks in the slot, which checks that it has lost none.
    step_count: u32,
    /// It has writes that no `Replace` can roll back.
    has_writes: bool,
    /// It has had a step that no `Replace` can roll back.
    is_needed: bool,
}

/// One try of a transaction, from its first lock to its commit or abort.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    id: AttemptId,
    /// The slots in which it may hold locks.
    participants: BTreeMap<Slot, Participant>,
    /// When it last renewed its locks, or else when it started.
    renewed_at: Moment,
    /// Renews its locks once a round may outlast them.
    renewal: Option<Renewal>,
    /// How many batches of requests it has sent.
    round_count: usize,
    /// How many calls and `Run` steps it has had since it last waited for a turn.
    steps_in_turn: usize,
    /// It has written a large value, whose pages must not make its later commands fail.
    has_hidden_key: bool,
    /// `None` if each slot uses its own clock.
    time: Option<AttemptTime>,
    /// Set once it has asked its slots to keep their locks until these messages are published.
    messages: Option<Loss>,
    /// It has committed, but those messages may not have been delivered.
    has_unconfirmed_messages: bool,
    pub(super) pass: Pass,
    /// A slot has not taken a `Replace`, which a guess may have caused.
    pub(super) is_guessing_refused: bool,
    /// How long it has waited for rounds that other members could have shared.
    pub(super) shared_wait: Duration,
    /// The slots of the running member's steps and confirmed calls, and whether each was written.
    pub(super) used_slots: BTreeMap<Slot, bool>,
    /// The slots that earlier members have written. There, a member's first `Run` step is refused
    /// while a blocked client comes first.
    pub(super) slots_of_earlier_writes: BTreeSet<Slot>,
    /// The slots that have not run its commands.
    pub(super) failed_slots: BTreeSet<Slot>,
    /// It must not commit later.
    pub(super) commit_deadline: Option<Moment>,
    /// Its client's reply waits until every slot has applied the writes.
    pub(super) awaits_apply: bool,
    staging: Staging,
}

impl Attempt {
    pub(super) fn new(id: AttemptId) -> Self {
        Self { id, renewed_at: task::now().moment, ..Self::default() }
    }

    /// Waits for the slots in which earlier attempts have found locks, and then fixes the time of
    /// all commands. An earlier time would lag behind by that wait, and show expired keys.
    pub(super) async fn begin(&mut self, earlier: &EarlierAttempts) -> Result<(), AttemptError> {
        // A batch may have locked its hot slot before it formed.
        if self.participants.is_empty() {
            self.wait_for_slots(&earlier.contended_slots).await?;
        }
        self.time = AttemptTime::new(earlier.time, task::now());
        Ok(())
    }

    /// Locks whole slots, before any other step. Only here does an attempt wait for one that may
    /// need further locks. It waits in ascending order of slots, so attempts cannot deadlock.
    pub(super) async fn wait_for_slots(
        &mut self,
        slots: &BTreeSet<Slot>,
    ) -> Result<(), AttemptError> {
        debug_assert!(self.participants.is_empty(), "an attempt that waits holds no other lock");
        for &slot in slots {
            self.renew_locks_if_due().await?;
            self.participants
                .insert(slot, Participant { step_count: 1, has_writes: false, is_needed: true });
            complete_steps(vec![Step::Lock(self.id).to(slot, Database::FIRST)]).await?;
        }
        Ok(())
    }

    /// The time for commands that the coordinator runs itself.
    pub(super) fn time(&self) -> UnixMillis {
        self.time.as_ref().map_or_else(|| task::now().wall, |clock| clock.time)
    }

    /// After the last command: checks the attempt's time, and waits until it has come.
    /// If the caller `can_wait` without locks, that is left to it while a leader's clock is behind.
    pub(super) async fn confirm_time(&mut self, can_wait: bool) -> Result<(), AttemptError> {
        let Some(time @ &AttemptTime { commits_from, .. }) = self.time.as_ref() else {
            return Ok(());
        };
        time.check(task::now().moment).map_err(AttemptError::Time)?;
        if time.check_lag(task::now().wall).is_err()
            && self.participants.values().any(|participant| participant.has_writes)
        {
            // This shard reads its clock once per turn, so a long turn looks like a lag.
            wait::for_next_turn().await;
            time.check_lag(task::now().wall).map_err(AttemptError::Time)?;
        }
        if let Some(moment) = time.leaders_catch_up_at.filter(|_| can_wait) {
            return Err(AttemptError::Early(moment));
        }
        while task::now().moment < commits_from {
            wait::until_woken(commits_from.min(self.renewed_at + self.renew_interval())).await;
            self.renew_locks_if_due().await?;
        }
        Ok(())
    }

    /// Runs requests in their slots, and returns their replies. In a pass, those may be guesses.
    pub(super) async fn run(
        &mut self,
        requests: Vec<SlotRequest<'_>>,
        mut options: RunOptions,
    ) -> Result<Vec<Vec<u8>>, AttemptError> {
        debug_assert_eq!(self.staging, Staging::NotTried, "no command runs after the first vote");
        options.ignores_memory |= self.has_hidden_key;
        if self.pass.mode() != Mode::Steps {
            if options.mode == RunMode::Keep && self.can_call(&requests) {
                return self.call(requests, options).await;
            }
            self.switch_to_steps().await?;
        }
        self.run_steps(requests, options).await
    }

    async fn run_steps(
        &mut self,
        requests: Vec<SlotRequest<'_>>,
        RunOptions { mode, format, ignores_memory }: RunOptions,
    ) -> Result<Vec<Vec<u8>>, AttemptError> {
        self.begin_round().await?;
        if !requests.is_empty() {
            count_round();
        }

        // Each step that takes locks gets the next number in its slot. The commit states their
        // count, by which a leader finds that a failover has lost one.
        let time = self.time.as_ref().filter(|_| mode != RunMode::Unlocked).map(|clock| clock.time);
        let (slots, mut steps) =
            (requests.iter().map(|request| request.slot).collect::<Vec<_>>(), Vec::new());
        for SlotRequest { slot, database, kind, body, .. } in requests {
            let follows_member = self.slots_of_earlier_writes.contains(&slot)
                && !self.used_slots.contains_key(&slot);
            let mut number = 0;
            if mode != RunMode::Unlocked {
                let participant = self.participants.entry(slot).or_default();
                (number, participant.step_count) =
                    (participant.step_count, participant.step_count + 1);
                participant.is_needed = true;
                self.used_slots.entry(slot).or_default();
            }
            let condition =
                if follows_member { Condition::NoBlockedClient } else { Condition::Always };
            let commands = Commands { kind, format, body: &body, condition };
            let run = Run { id: self.id, number, mode, ignores_memory, time, commands };
            steps.push(Step::Run(run).to(slot, database));
        }
        self.steps_in_turn += steps.len();
        if self.renewal.is_none() {
            self.renewal = Renewal::start(self.id, self.participants.len(), format);
        }

        // All answers are read, to learn every slot that has failed or has a conflict. A failure
        // takes precedence.
        let (mut replies, mut conflicts, mut failure) = (Vec::new(), Vec::new(), None);
        let sent_at = task::now().wall;
        for (slot, answer) in slots.into_iter().zip(call_steps(steps).await) {
            match answer {
                Ok((StepAnswer::Wrote, reply)) => {
                    self.participants.entry(slot).or_default().has_writes = true;
                    self.used_slots.insert(slot, true);
                    replies.push(reply);
                }
                Ok((StepAnswer::Read, reply)) => replies.push(reply),
                Ok((StepAnswer::Conflict, _)) => conflicts.push(slot),
                other => {
                    self.failed_slots.insert(slot);
                    failure.get_or_insert(AttemptError::of(other));
                }
            }
        }

        // Each reply ends with its leader's clock and expiry times, for `confirm_time`.
        if let Some(own) = self.time.as_mut().filter(|_| time.is_some()) {
            let answered_at = task::now();
            for reply in &mut replies {
                own.add(
                    TimeReport::take_from(reply).ok_or(AttemptError::Lost)?,
                    sent_at,
                    answered_at,
                );
            }
        }
        let conflict = (!conflicts.is_empty()).then_some(AttemptError::Conflict(conflicts));
        failure.or(conflict).map_or(Ok(replies), Err)
    }

    /// Runs writes that earlier checks have allowed. Should one fail, the attempt fails.
    pub(super) async fn write_all(
        &mut self,
        requests: Vec<SlotRequest<'_>>,
        options: RunOptions,
    ) -> Result<(), AttemptError> {
        let replies = self.run(requests, options).await?;
        let error = replies.into_iter().find(|reply| is_error(reply));
        error.map_or(Ok(()), |error| Err(Failure::of_command(error).into()))
    }

    pub(super) async fn begin_round(&mut self) -> Result<(), AttemptError> {
        self.round_count += 1;
        self.pause_if_due(self.round_count.is_multiple_of(ROUNDS_PER_TURN)).await
    }

    /// Lets the shard serve other clients, and renews the locks, if either is due.
    pub(super) async fn pause_if_due(&mut self, ends_turn: bool) -> Result<(), AttemptError> {
        if ends_turn || self.steps_in_turn >= STEPS_PER_TURN {
            self.steps_in_turn = 0;
            wait::for_next_turn().await;
        }
        self.renew_locks_if_due().await
    }

    fn renew_interval(&self) -> Duration {
        if self.renewal.is_some() { LOCK_CHECK_INTERVAL } else { RENEW_INTERVAL }
    }

    async fn renew_locks_if_due(&mut self) -> Result<(), AttemptError> {
        if task::now().moment.since(self.renewed_at) < self.renew_interval() {
            return Ok(());
        }
        self.renewed_at = task::now().moment;
        complete_steps(self.requests(&Step::Renew(self.id))).await
    }

    /// Waits for the earlier messages of its slots, and keeps all locks until [`Self::finish`].
    /// Returns the terms in which it holds them.
    pub(super) async fn keep_locks_until_published(
        &mut self,
        messages: &[Message],
    ) -> Result<Vec<Leadership>, AttemptError> {
        let loss = Loss::of_messages(messages.iter(), task::now().moment);
        let step = ShardMessage::CommitStep(self.id.0, CommitStep::KeepLocks(loss.channels()));
        let steps = self.participants.keys().map(|slot| message::to(&step, *slot)).collect();
        self.messages = Some(loss);
        let decode = |answer: StepResult| match answer {
            Ok((StepAnswer::Done, rest)) => Leadership::decode(&rest).ok_or(AttemptError::Lost),
            other => Err(AttemptError::of(other)),
        };
        call_steps(steps).await.map(decode).collect()
    }

    /// Has the subscribers of its messages closed if those are unconfirmed, or may have been
    /// overtaken because the kept locks of a slot have timed out.
    pub(super) async fn check_messages(&mut self, are_confirmed: bool) {
        self.has_unconfirmed_messages = !are_confirmed;
        let Some(messages) = &self.messages else { return };
        let at = if !are_confirmed {
            messages.at
        } else if task::now().moment.since(messages.at) >= KEPT_LOCKS_TIME_MIN
            && complete_steps(self.requests(&Step::Renew(self.id))).await.is_err()
        {
            // Even a new subscriber may have got them out of order.
            task::now().moment
        } else {
            return;
        };
        let loss = Loss::new(messages.channels(), at);
        with_shard(|shard| {
            shard.slots.observers.publications.report_lost_messages(&mut shard.env.context, loss);
        });
    }

    fn release_kept_locks(&self) {
        if self.has_unconfirmed_messages
            && with_shard(|shard| shard.env.context.members.supports(RELEASE_0_8))
        {
            // This node may crash before it has reported the loss, so the marker must stay.
            let step = ShardMessage::CommitStep(self.id.0, CommitStep::ReleaseUnconfirmed);
            send_in_background(
                self.participants.keys().map(|it| message::to(&step, *it)).collect(),
            );
        } else if self.messages.is_some() {
            send_in_background(self.requests(&Step::Release(self.id)));
        }
    }

    /// Releases all locks. The attempt must be known not to have committed.
    pub(super) async fn abort(self) {
        self.release_kept_locks();
        call::slots(self.requests(&Step::Abort(self.id))).await;
    }

    /// As [`Self::abort`], without waiting for slots that may be unreachable.
    pub(super) fn abort_in_background(self) {
        self.release_kept_locks();
        send_in_background(self.requests(&Step::Abort(self.id)));
    }

    /// The requests that send `step` to all of its slots.
    fn requests(&self, step: &Step<'_>) -> Vec<SlotRequest<'static>> {
        debug_assert!(
            !matches!((step, &self.staging), (Step::Abort(_), Staging::Committed { .. })),
            "a committed attempt is never aborted"
        );
        self.participants.keys().map(|slot| step.to(*slot, Database::FIRST)).collect()
    }
}
