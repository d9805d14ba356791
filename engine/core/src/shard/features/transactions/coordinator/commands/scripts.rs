//! Runs a script at the coordinator, and each command that it calls as part of the attempt.

use std::time::Duration;

use piccolo_command::Place;
use piccolo_command::script::repetition::Certainty;
use piccolo_command::script::{CrossSlotScript, ScriptCall, ScriptProgress};
use piccolo_command::spec::Flags;

use super::super::attempt::AttemptError;
use super::super::attempt::guesses::ScriptKeys;
use super::super::attempt::pass::{Mode, Pass};
use super::super::executed::Executed;
use super::deferred::{self, DeferredCalls};
use super::{Call, Outcome};
use crate::shard::features::pubsub::counting::count_subscribers;
use crate::shard::protocol::error_reply;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::step::ReplyFormat;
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

impl Call<'_> {
    /// Runs EVAL, and adds what it publishes and reads to `executed`.
    pub(in super::super) async fn run_script(&mut self, executed: &mut Executed) -> Outcome {
        let Self { coordinator, command, ref args, database, format, .. } = *self;
        let mut script =
            match CrossSlotScript::new(&coordinator.scripts, command, args, database, format.resp3)
            {
                Ok(script) => script,
                Err(text) => return Ok(error_reply(&text)),
            };
        let keys = ScriptKeys::new(coordinator.hasher, coordinator.scripts.user_name(), args);
        let credit = with_clients(|clients, _, _| clients.guesses.credit_of(&keys));
        self.attempt.pass.begin_script(keys, credit);
        let outcome = self.continue_script(&mut script, executed).await;
        self.attempt.pass.end_script();
        script.recycle();
        self.attempt.ignores_memory = false;
        outcome
    }

    /// Runs a script to its end, executing each command that it calls as part of the attempt.
    async fn continue_script(
        &mut self,
        script: &mut CrossSlotScript,
        executed: &mut Executed,
    ) -> Outcome {
        let coordinator = self.coordinator;
        task::drop_answers();
        let (started_at, mut reply) = (task::now().moment, None::<Vec<u8>>);
        let (mut deferred, mut call_count, mut sweep_count) = (DeferredCalls::default(), 0, 0);
        loop {
            // The script gets the reply to its last call, and runs until its next one.
            let ScriptCall { command, args, database, resp3, ignores_memory } =
                match resume(&mut self.attempt.pass, script, reply.as_deref(), call_count)? {
                    ScriptProgress::Called(call) => call,
                    ScriptProgress::Aborted(error) => return Err(Failure::of_command(error).into()),
                    ScriptProgress::Finished(reply, published) => {
                        deferred.send(self.attempt).await?;
                        executed.messages.extend(published);
                        return Ok(reply);
                    }
                };
            match task::now().moment.since(started_at) {
                duration if duration > SCRIPT_DURATION_MAX => break,
                duration if duration > KILLABLE_AFTER => script.allow_kill(),
                _ => {}
            }
            if command.messaging().is_some() {
                // A count of subscribers cannot be guessed, and must not follow a wrong guess.
                if !self.attempt.pass.is_exact {
                    return Err(AttemptError::Interrupted);
                }
                self.attempt.pass.stop_guessing();
                self.attempt.begin_round().await?;
                if !count_subscribers(script.subscribers_to_look_up()).await {
                    let cause = Cause::Refused(Reason::Unreachable);
                    return Err(Failure { cause, reply: NOT_COUNTED_ERROR.into() }.into());
                }
                reply = None;
                continue;
            }
            let (args, format) = (args.args(), ReplyFormat { resp3, is_for_script: true });
            if coordinator.tracks_reads && command.flags.contains(Flags::READONLY) {
                let keys = command.keys(&args).map(|index| (database, args.get(index).to_vec()));
                executed.read_keys.extend(keys);
            }

            // A call that cannot fail, and whose reply the script ignores, waits to share a round
            // with others. Any other call must follow those, since it may read their keys.
            let attempt = &mut *self.attempt;
            call_count += 1;
            let is_deferrable = call_count > CALLS_BEFORE_DEFERRING.get()
                && ignores_memory
                && deferred::cannot_fail(command, &args)
                && script.ignores_replies_of(command, &self.args);
            attempt.pass.set_deferrable(is_deferrable);
            if is_deferrable && attempt.pass.mode() != Mode::Guesses {
                if deferred.add(coordinator.locator.slot(database, args.get(1)), database, &args) {
                    deferred.send(attempt).await?;
                }
                reply = Some(b":0\r\n".into());
                continue;
            }
            deferred.send(attempt).await?;
            attempt.ignores_memory = ignores_memory;
            let mut call = Call { coordinator, attempt, command, args, database, format };
            reply = Some(if let Place::Sweep(sweep) = command.place {
                sweep_count += 1;
                call.sweep_once(sweep, sweep_count).await?
            } else {
                call.run().await?
            });
        }
        Err(Cause::Command.with(SCRIPT_DURATION_ERROR).into())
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
