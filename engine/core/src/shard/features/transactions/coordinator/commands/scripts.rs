//! Runs a script at the coordinator, and each command that it calls as part of the attempt.

use std::time::Duration;

use piccolo_command::Executor;
use piccolo_command::script::gauges::ScriptOrigin;
use piccolo_command::script::repetition::Certainty;
use piccolo_command::script::{CrossSlotScript, ScriptCall, ScriptProgress};
use piccolo_command::spec::Flags;

use super::super::attempt::guesses::ScriptKeys;
use super::super::attempt::history::Entry;
use super::super::attempt::pass::{Mode, Pass};
use super::super::attempt::{AttemptError, RunOptions};
use super::super::executed::Executed;
use super::deferred::{self, DeferredCalls};
use super::{Call, Outcome};
use crate::shard::features::pubsub::counting::count_subscribers;
use crate::shard::protocol::error_reply;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::runtime::task;
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::slots::subscriber_lookups::NOT_COUNTED_ERROR;
use crate::simulation::Threshold;

/// How long a script may hold locks. Its CPU time has a limit of its own.
const SCRIPT_DURATION_MAX: Duration = Duration::from_mins(1);
const SCRIPT_DURATION_ERROR: &str = "LIMIT Script aborted: with keys in several slots it may take \
    at most 60 s. Nothing was changed.";
/// SCRIPT KILL spares younger scripts, of which any number may be suspended.
const KILLABLE_AFTER: Duration = Duration::from_secs(1);

/// The most CPU time of a run that may be repeated, and what each call adds to that.
const REPEATED_TIME_MAX: Duration = Duration::from_millis(100);
const REPEATED_TIME_PER_CALL: Duration = Duration::from_micros(50);

/// After this many calls, it is worth finding out which replies a script ignores.
const CALLS_BEFORE_DEFERRING: Threshold = Threshold { normal: 16, low: 1 };

/// The state of one run of a script.
#[derive(Default)]
struct ScriptRun {
    call_count: usize,
    sweep_count: usize,
    deferred: DeferredCalls,
}

impl Call<'_> {
    /// Runs EVAL, and adds what it publishes and reads to `executed`.
    pub(in super::super) async fn run_script(&mut self, executed: &mut Executed) -> Outcome {
        let Self { coordinator, command, ref args, database, options, .. } = *self;
        let resp3 = options.format.resp3;
        let mut script =
            match CrossSlotScript::new(&coordinator.scripts, command, args, database, resp3) {
                Ok(script) => script,
                Err(text) => return Ok(error_reply(&text)),
            };
        let keys = ScriptKeys::new(coordinator.hasher, coordinator.scripts.user_name(), args);
        let credit = with_clients(|clients, _, _| clients.guesses.credit_of(&keys));
        self.attempt.pass.begin_script(keys, credit);
        let outcome = self.continue_script(&mut script, executed).await;
        self.attempt.pass.end_script();
        script.recycle();
        outcome
    }

    /// Runs a script to its end.
    async fn continue_script(
        &mut self,
        script: &mut CrossSlotScript,
        executed: &mut Executed,
    ) -> Outcome {
        task::drop_answers();
        let is_submitted = self.coordinator.scripts.origin != ScriptOrigin::OwnClient;
        let (started_at, mut run, mut reply) =
            (task::now().moment, ScriptRun::default(), None::<Vec<u8>>);
        loop {
            // The script gets the reply to its last call, and runs until its next one.
            let progress = resume(&mut self.attempt.pass, script, reply.as_deref(), run.call_count);
            let call = match progress? {
                ScriptProgress::Called(call) => call,
                // The script may have been submitted without a try in the slot of its keys.
                ScriptProgress::Aborted(_) if is_submitted && script.has_called_from_callback() => {
                    return Err(AttemptError::MustRunAlone);
                }
                ScriptProgress::Aborted(error) => return Err(Failure::of_command(error).into()),
                ScriptProgress::Finished(reply, published) => {
                    run.deferred.send(self.attempt).await?;
                    executed.messages.extend(published);
                    return Ok(reply);
                }
            };
            match task::now().moment.since(started_at) {
                duration if duration > SCRIPT_DURATION_MAX => break,
                duration if duration > KILLABLE_AFTER => script.allow_kill(),
                _ => {}
            }

            // After a count of subscribers, the script makes its call again.
            if call.command.messaging().is_some() {
                self.count_subscribers(script).await?;
                reply = None;
                continue;
            }
            if self.coordinator.tracks_reads && call.command.flags.contains(Flags::READONLY) {
                let args = call.args.args();
                let keys = call.command.keys(&args).map(|at| (call.database, args.get(at).into()));
                executed.read_keys.extend(keys);
            }
            reply = Some(self.run_call(script, &mut run, call).await?);
        }
        Err(Cause::Command.with(SCRIPT_DURATION_ERROR).into())
    }

    /// The count cannot be guessed, and must not follow a wrong guess.
    async fn count_subscribers(
        &mut self,
        script: &mut CrossSlotScript,
    ) -> Result<(), AttemptError> {
        if !self.attempt.pass.is_exact {
            return Err(AttemptError::Interrupted);
        }
        self.attempt.pass.stop_guessing();
        self.attempt.begin_round().await?;
        if count_subscribers(script.subscribers_to_look_up()).await {
            return Ok(());
        }
        let cause = Cause::Refused(Reason::Unreachable);
        Err(Failure { cause, reply: NOT_COUNTED_ERROR.into() }.into())
    }

    async fn run_call(
        &mut self,
        script: &mut CrossSlotScript,
        run: &mut ScriptRun,
        call: ScriptCall,
    ) -> Outcome {
        let (coordinator, attempt) = (self.coordinator, &mut *self.attempt);
        let ScriptCall { command, database, resp3, ignores_memory, .. } = call;
        let args = call.args.args();
        run.call_count += 1;
        run.sweep_count += usize::from(matches!(command.executor, Executor::Sweep(_)));
        if let Some(reply) = attempt.repeat_final_call(Entry::Call(&call)).await? {
            return Ok(reply);
        }

        // A call that cannot fail, and whose reply the script ignores, waits to share a round with
        // others. Any other call must follow those, since it may read their keys.
        let guesses = attempt.pass.mode() == Mode::Guesses;
        let is_deferrable = run.call_count > CALLS_BEFORE_DEFERRING.get()
            && ignores_memory
            && deferred::cannot_fail(command, &args)
            && script.ignores_replies_of(command, &self.args);
        attempt.pass.set_deferrable(is_deferrable);
        if is_deferrable && !guesses {
            if run.deferred.add(coordinator.locator.slot(database, args.get(1)), database, &args) {
                run.deferred.send(attempt).await?;
            }
            return Ok(b":0\r\n".into());
        }
        run.deferred.send(attempt).await?;

        let options = RunOptions::for_script(resp3, ignores_memory);
        let mut inner = Call { coordinator, attempt, command, args, database, options };
        let reply = match command.executor {
            Executor::Sweep(sweep) => inner.sweep(sweep, run.sweep_count).await?,
            _ => inner.run().await?,
        };
        if guesses {
            attempt.pass.record_and_resume_guessing([(Entry::Call(call), &reply[..])]);
        }
        Ok(reply)
    }
}

/// Continues a script after `call_count` calls. One that is too slow to repeat, or does what cannot
/// be repeated, gets no more guesses.
fn resume(
    pass: &mut Pass,
    script: &mut CrossSlotScript,
    reply: Option<&[u8]>,
    call_count: usize,
) -> Result<ScriptProgress, AttemptError> {
    let (certainty, member) = (pass.certainty(), pass.member());
    let progress = with_shard(|shard| {
        let (repetition, now) = (&mut member.repetition, task::now().wall);
        shard.connections.lend(shard.env, |_| script.resume_as(certainty, repetition, reply, now))
    });
    let time_max = REPEATED_TIME_MAX + REPEATED_TIME_PER_CALL * call_count as u32;
    let is_slow = member.repetition.duration > time_max
        && matches!(progress, Some(ScriptProgress::Called(_)));
    if certainty == Certainty::Exact && (is_slow || progress.is_none()) {
        member.mode = Mode::Waits;
    }
    progress
        .filter(|_| !is_slow || certainty != Certainty::Guessed)
        .ok_or(AttemptError::Interrupted)
}
