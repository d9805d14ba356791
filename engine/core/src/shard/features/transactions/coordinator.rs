//! The coordinator of a transaction across slots. It runs at the client's shard: it executes the
//! commands under locks, commits in two phases, and starts again after a conflict.
//!
//! | part | what it does |
//! |---|---|
//! | [`attempt`] | the locks and the commit of one attempt |
//! | [`commit`], [`retries`] | what precedes every commit; what a failed attempt passes on |
//! | [`batch`] | commits several transactions as one |
//! | [`submit`], [`group_commit`] | the batches of a hot slot: at the sender, and at its leader |
//! | [`forwarded`] | the transactions of other nodes' clients, if this node leads all their slots |
//! | [`queues`] | the submitted transactions that wait or run in this shard |
//! | [`pipelined`] | the batches of one connection |
//! | [`passes`] | runs scripts on guessed replies, so that their calls share rounds |
//! | [`permission`] | checks that no administrator has stopped the client meanwhile |
//! | [`commands`] | splits a command or a script into commands on single slots |
//! | [`empty_keys`] | spares a pop or a read of many streams the locks of its empty keys |
//! | [`executed`] | the replies and the Pub/Sub messages of an attempt |
//! | [`on_copies`] | runs many commands on few keys at the coordinator |
//! | [`time`] | the time at which all slots run an attempt |
//! | [`values`] | reads and writes values, in pages if they are large |
//! | [`resolution`] | finishes an attempt after its commit point, also without its coordinator |

pub(crate) mod attempt;
pub(super) mod batch;
mod commands;
mod commit;
mod empty_keys;
mod executed;
pub(crate) mod forwarded;
mod group_commit;
pub(super) mod on_copies;
mod passes;
mod permission;
pub(super) mod pipelined;
pub(crate) mod queues;
pub(crate) mod resolution;
pub(super) mod retries;
pub(crate) mod submit;
mod time;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::cross_slot::CrossSlotPlan;
use piccolo_command::script::gauges::ScriptOrigin;
use piccolo_command::script::{Caller, CrossSlotScripts};
use piccolo_command::spec::Flags;
use piccolo_command::{Place, cross_slot};
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;
use piccolo_store::KeyHasher;
use piccolo_store::keyspace::EventClasses;
use piccolo_store::keyspace::settings::CommandSettings;

use super::dispatch::{coordinator, coordinator_as};
use super::exec::{QueueIndexAndReply, unit_request};
use super::member::Member;
use super::per_slot::PerSlot;
use super::plan::{AttemptPlan, plan_attempt};
use super::queue::{QueuedCommand, WatchedKey, exec_task};
use crate::shard::features::keyspace::sweep::SweepSettings;
use crate::shard::features::users::authority::Authority;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult, into_reply};
use crate::shard::protocol::step::{AttemptIds, ReplyFormat, RunMode, Step, StepAnswer};
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;
use crate::stats::gauge::Gauge;
use crate::stats::transactions::TransactionGauges;
use attempt::{Attempt, AttemptError};
use commands::Call;
use commit::Conditions;
use empty_keys::EmptyKeys;
use executed::Executed;
use passes::Passes;
use permission::is_write_for_pause;
use retries::EarlierAttempts;
use time::TimeChoice;

/// How long a transaction is repeated while a slot has no leader. A failover takes less.
const UNREACHABLE_RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// The same in a cache, whose clients do not wait for a failover. A step fails only after this.
const CACHE_RETRY_TIME_MAX: Duration = Duration::from_millis(150);
/// How long a transaction is repeated after conflicts and lost locks.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
/// A script that a batch has sent back joins another after a conflict. Otherwise the members of one
/// late batch would take the locks one by one, and so make the next batch late too.
const SUBMISSIONS_MAX: usize = 3;

pub(crate) const REPLIES_TOO_LONG_ERROR: &str = "LIMIT the replies of the transaction exceed the \
    memory for clients. Nothing was changed; read less at once.";
const NOT_LOCKED_ERROR: &str = "CLUSTERDOWN the transaction could not lock its keys in time: a \
    slot has no leader, or other transactions hold its keys. Nothing was changed; try again.";
const SCRIPT_LOST_LOCKS_ERROR: &str = "CLUSTERDOWN the script has lost its locks: a leader has \
    changed, or a script has computed for over 3 s between two calls. Nothing was changed; try \
    again, or compute less.";

/// Runs one transaction across slots, with locks, two-phase commit and retries.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) ids: AttemptIds,
    pub(crate) gauges: Arc<TransactionGauges>,
    /// The shard's handle for running Lua scripts whose keys are in several slots.
    pub(crate) scripts: CrossSlotScripts,
    /// The settings for commands on all slots, such as KEYS and FLUSHDB.
    pub(crate) sweeps: SweepSettings,
    pub(crate) hasher: KeyHasher,
    pub(crate) locator: Locator,
    /// The limit for the reply to one command.
    pub(crate) reply_bytes_max: usize,
    pub(crate) command_settings: CommandSettings,
    /// The keyspace events that are on.
    pub(crate) event_classes: EventClasses,
    pub(crate) resp3: bool,
    /// The keys that scripts read are tracked for the client.
    pub(crate) tracks_reads: bool,
    /// The client's reply waits until every slot has applied the writes. Locks hide the old values
    /// from commands, but not from the client's own cache or from the key counts of INFO.
    pub(crate) awaits_apply: bool,
    pub(crate) client: ConnectionId,
    /// The login under which the commands were admitted. Without it, they are not checked again.
    pub(crate) authority: Option<Authority>,
    /// A change of permissions has restarted the transaction. Further changes wait for the running
    /// attempt, or else a series of them could keep it from ever committing.
    pub(crate) has_restarted: bool,
    /// Set if another node has forwarded the transaction.
    pub(crate) forwarded: Option<forwarded::Deadlines>,
}

/// The commands of a transaction that need keys.
pub(super) struct Program<'a> {
    pub(super) commands: Vec<&'a QueuedCommand>,
    pub(super) watched: &'a [WatchedKey],
    /// Otherwise it is one command or script.
    is_exec: bool,
}

impl<'a> Program<'a> {
    fn of(Member { commands, watched, is_bare, .. }: &'a Member) -> Self {
        Self { commands: commands.iter().collect(), watched, is_exec: !is_bare }
    }

    fn script(&self) -> Option<&'a QueuedCommand> {
        self.scripts().next()
    }

    fn scripts(&self) -> impl Iterator<Item = &'a QueuedCommand> {
        self.commands.iter().copied().filter(|it| matches!(it.command.place, Place::Script(_)))
    }

    fn calls_function(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.calls_function())
    }

    /// Whether it has more than one command or watched key.
    fn has_several_parts(&self) -> bool {
        self.commands.len() + self.watched.len() > 1
    }

    /// The request that sends all of it to one slot.
    fn request(&self, slot: Slot) -> SlotRequest<'a> {
        if self.is_exec {
            unit_request(slot, self.watched.iter(), self.commands.iter().copied())
        } else {
            command_request(self.commands[0], slot)
        }
    }

    /// The reply to the client, from the reply of each command.
    fn reply(&self, mut replies: Vec<Vec<u8>>) -> ReplyResult {
        if self.is_exec {
            Ok(batch::exec_reply(replies.iter()))
        } else {
            Cause::Command.result(replies.swap_remove(0))
        }
    }
}

impl Coordinator {
    /// The coordinator for the running task, which has no client.
    fn without_client() -> Self {
        with_shard(|shard| {
            let no_client = shard.tasks().running.0;
            coordinator(shard, no_client)
        })
    }

    /// The coordinator for a submitted transaction, with the permissions that its scripts carry.
    /// `None` if this node cannot read them.
    fn for_member(member: &Member, resp3: bool) -> Option<Self> {
        let script = Program::of(member).script();
        with_shard(|shard| {
            let caller = match script {
                Some(script) => script.with_args(|args| shard.slots.scripts.caller_of(args))?,
                None => Caller::default(),
            };
            let no_client = shard.tasks().running.0;
            let mut coordinator = Self { resp3, ..coordinator_as(shard, no_client, caller) };
            coordinator.scripts.origin = ScriptOrigin::Batch;
            Some(coordinator)
        })
    }

    fn is_forwarded(&self) -> bool {
        self.forwarded.is_some()
    }

    /// Only the client's shard counts the outcome of a transaction.
    fn count_outcome(&self, outcome: &Gauge) {
        outcome.add((!self.is_forwarded()).into());
    }

    /// Runs one command or script. If it has a slot, it is first tried there.
    pub(crate) fn run_command(self, queued: QueuedCommand) -> Task {
        Task::new(OnDisconnect::Continue, async move { self.execute_command(queued).await })
    }

    /// The work of [`Self::run_command`], for a caller that is a task already.
    pub(crate) async fn execute_command(&self, queued: QueuedCommand) -> ReplyResult {
        let program = Program { commands: vec![&queued], watched: &[], is_exec: false };
        program.reply(self.execute(&program, EarlierAttempts::default()).await?)
    }

    /// Runs EXEC. `known` has the replies that need no slot, and `info` the tasks of INFO commands,
    /// which run after the commit.
    pub(crate) fn run_exec(
        mut self,
        queue: Vec<QueuedCommand>,
        watched: Vec<WatchedKey>,
        known: Vec<QueueIndexAndReply>,
        info: BTreeMap<usize, Task>,
        database_to_select: Option<Database>,
    ) -> Task {
        self.awaits_apply |= !info.is_empty();
        exec_task(OnDisconnect::Continue, database_to_select, || async move {
            let mut replies = BTreeMap::from_iter(known);
            let is_open = |at: &usize| !replies.contains_key(at) && !info.contains_key(at);
            let positions: Vec<usize> = (0..queue.len()).filter(is_open).collect();
            let commands = positions.iter().map(|at| &queue[*at]).collect();
            let program = Program { commands, watched: &watched, is_exec: true };
            let executed = self.execute(&program, EarlierAttempts::default()).await?;
            replies.extend(positions.into_iter().zip(executed));
            for (position, task) in info {
                replies.insert(position, into_reply(task.run().await));
            }
            Ok(batch::exec_reply(replies.into_values()))
        })
    }

    /// Returns the reply of each command.
    async fn execute(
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
    async fn make_attempts(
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
            attempt.commit_deadline = self.forwarded.map(|deadlines| deadlines.commit);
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
        // Only a wrong guess may have led to the slot that does not answer.
        let stops_guessing = attempt.is_guessing_refused && !earlier.is_guessing_refused;
        match error {
            AttemptError::Conflict(_) | AttemptError::Lost => has_time,
            // However long the first attempt has taken, one with a better time follows.
            AttemptError::Time(_) => has_time || earlier.time == TimeChoice::NOW,
            // The first happens only once, and `await_permission` ends the second.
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

    /// Executes the program, on `copies` of its keys unless they are too large.
    async fn run_program(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
        copies: Option<on_copies::Plan<'_>>,
    ) -> Result<Executed, AttemptError> {
        if let Some(plan) = copies {
            let only_watched = Program { commands: Vec::new(), ..*program };
            self.run_in_slots(attempt, &only_watched).await?;
            if let Some(executed) = plan.run(self, attempt).await? {
                return Ok(executed);
            }
        }
        self.run_in_slots(attempt, program).await
    }

    /// Executes the program in its slots. Consecutive commands on single slots are sent at once,
    /// and the watched keys are checked with the first of them.
    async fn run_in_slots(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
    ) -> Result<Executed, AttemptError> {
        let mut executed = Executed::default();
        let (mut rest, mut watched) = (&program.commands[..], program.watched);
        let format = ReplyFormat { resp3: self.resp3, is_for_script: false };
        loop {
            let round;
            (round, rest) = rest.split_at(
                rest.iter()
                    .take_while(|it| is_single_slot_command(&self.locator, it) || is_publish(it))
                    .count(),
            );
            let simple: Vec<_> = round.iter().copied().filter(|it| !is_publish(it)).collect();
            let per_slot = PerSlot::new(std::mem::take(&mut watched), &simple);
            let answers = attempt.run(per_slot.requests(), RunMode::Keep, format).await?;
            let replies = per_slot.replies(&answers).map_err(Failure::of_transaction)?;
            executed.add_round(round, replies);
            if executed.reply_bytes > self.reply_bytes_max {
                return Err(Cause::Command.with(REPLIES_TOO_LONG_ERROR).into());
            }
            let Some(queued) = rest.split_off_first() else { break };
            let reply =
                self.run_script_or_multi_slot(attempt, program, queued, &mut executed).await?;
            executed.add(reply);
        }
        Ok(executed)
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

    /// Runs a script, or a command on several slots. A script is first tried in its slot.
    async fn run_script_or_multi_slot(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
        queued: &QueuedCommand,
        executed: &mut Executed,
    ) -> Result<Vec<u8>, AttemptError> {
        let format = ReplyFormat { resp3: self.resp3, is_for_script: false };
        // A script that is alone has been tried there already.
        if let Some(slot) = only_slot(&self.locator, queued).filter(|_| program.has_several_parts())
        {
            // The slot must not run a script twice.
            attempt.switch_to_steps().await?;
            let request = command_request(queued, slot);
            let reply = attempt.run(vec![request], RunMode::Keep, format).await?.swap_remove(0);
            if StepAnswer::in_place_of(&reply).is_none() {
                return Ok(reply);
            }
        }
        let (command, database) = (queued.command, queued.database);
        let args = queued.with_args(|args| args.owned(&Lender::default()));
        let mut call =
            Call { coordinator: self, attempt, command, args: args.args(), database, format };
        match command.place {
            Place::Script(_) => call.run_script(executed).await,
            _ if !program.is_exec => call.run_as(call.plan(true)).await,
            _ => call.run().await,
        }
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

fn all_support(feature: u64) -> bool {
    with_shard(|shard| shard.env.context.members.supports(feature))
}

/// Whether a queued command has the Pub/Sub flag, as PUBLISH and SPUBLISH do.
pub(super) fn is_publish(queued: &QueuedCommand) -> bool {
    queued.command.flags.contains(Flags::PUBSUB)
}

/// The slot of a command's keys, unless it is known to need others too.
pub(crate) fn only_slot(locator: &Locator, queued: &QueuedCommand) -> Option<Slot> {
    let QueuedCommand { command, database, slot, .. } = *queued;
    slot.filter(|_| {
        command.cross_slot() != Some(CrossSlotPlan::Sort)
            || !queued
                .with_args(|it| cross_slot::sorts_across_slots(locator, command, it, database))
    })
}

/// The one slot of all these commands and watched keys; `None` if they have none, or several.
pub(crate) fn shared_slot<'a>(
    locator: &Locator,
    commands: impl Iterator<Item = &'a QueuedCommand>,
    watched: &[WatchedKey],
) -> Option<Slot> {
    let mut slots =
        commands.map(|it| only_slot(locator, it)).chain(watched.iter().map(|key| Some(key.slot)));
    slots.next()?.filter(|slot| slots.all(|other| other == Some(*slot)))
}

/// Whether a command runs in one slot, and is no script.
pub(crate) fn is_single_slot_command(locator: &Locator, queued: &QueuedCommand) -> bool {
    only_slot(locator, queued).is_some() && !matches!(queued.command.place, Place::Script(_))
}

/// The request that runs one queued command in `slot`.
fn command_request(queued: &QueuedCommand, slot: Slot) -> SlotRequest<'_> {
    let body = queued.encoded_resp[..].into();
    SlotRequest::command(slot, queued.database, queued.command.is_write(), body)
}

/// The reply to each command of a transaction, unless it was discarded.
fn split_exec_reply(reply: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
    let items = value::array_items(reply).ok_or_else(|| Failure::of_transaction(reply))?;
    Ok(items.map(<[u8]>::to_vec).collect())
}
