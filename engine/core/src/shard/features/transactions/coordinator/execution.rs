//! Executes the commands of a transaction in their order, under the locks of an attempt.

use piccolo_schema::lender::Lender;

use super::attempt::history::Entry;
use super::attempt::pass::Mode;
use super::attempt::{Attempt, AttemptError, RunOptions};
use super::commands::Call;
use super::executed::Executed;
use super::{
    Coordinator, Program, REPLIES_TOO_LONG_ERROR, command_request, is_publish,
    is_single_slot_command, on_copies, only_slot,
};
use crate::shard::features::transactions::per_slot::PerSlot;
use crate::shard::features::transactions::queue::{QueuedCommand, WatchedKey};
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::step::StepAnswer;

impl Coordinator {
    /// Executes the program, on `copies` of its keys unless they are too large.
    pub(super) async fn run_program(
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
    /// and the watched keys are checked with the first of them. [Passes](super::passes) call this
    /// again after a wrong guess, and the final calls then get their replies from the history.
    async fn run_in_slots(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
    ) -> Result<Executed, AttemptError> {
        let mut executed = Executed::default();
        let (mut rest, mut watched) = (&program.commands[..], program.watched);
        // Only a command that a script follows joins the history.
        let count_after_scripts = rest.iter().rev().position(|queued| queued.is_script());
        let has_history = |rest: &[_]| count_after_scripts.is_some_and(|count| count < rest.len());
        let is_simple = |queued: &&&QueuedCommand| {
            is_single_slot_command(&self.locator, queued) || is_publish(queued)
        };
        loop {
            let simple;
            (simple, rest) = rest.split_at(rest.iter().take_while(is_simple).count());
            let watched = std::mem::take(&mut watched);
            self.run_simple(attempt, simple, watched, has_history(rest), &mut executed).await?;
            if executed.reply_bytes > self.reply_bytes_max {
                return Err(Cause::Command.with(REPLIES_TOO_LONG_ERROR).into());
            }
            let Some(queued) = rest.split_off_first() else { break };
            let reply = self
                .run_script_or_multi_slot(
                    attempt,
                    program,
                    queued,
                    has_history(rest),
                    &mut executed,
                )
                .await?;
            executed.add(reply);
        }
        Ok(executed)
    }

    /// Checks the watched keys, and runs commands that each have one slot or publish.
    async fn run_simple(
        &self,
        attempt: &mut Attempt,
        commands: &[&QueuedCommand],
        watched: &[WatchedKey],
        has_history: bool,
        executed: &mut Executed,
    ) -> Result<(), AttemptError> {
        let simple: Vec<_> =
            commands.iter().copied().filter(|queued| !is_publish(queued)).collect();
        if has_history && attempt.pass.member().history.is_repeating() {
            let mut replies = Vec::new();
            for _ in &simple {
                replies.extend(attempt.repeat_final_call(Entry::QueuedCommand).await?);
            }
            debug_assert_eq!(replies.len(), simple.len(), "they have become final together");
            executed.add_round(commands, replies.iter().map(Vec::as_slice).collect());
            return Ok(());
        }
        let guesses = attempt.pass.mode() == Mode::Guesses;
        let per_slot = PerSlot::new(watched, &simple);
        let answers = attempt.run(per_slot.requests(), RunOptions::for_client(self.resp3)).await?;
        let replies = per_slot.replies(&answers).map_err(Failure::of_transaction)?;
        if guesses && has_history {
            let entries = replies.iter().map(|reply| (Entry::QueuedCommand, *reply));
            attempt.pass.record_and_resume_guessing(entries);
        }
        executed.add_round(commands, replies);
        Ok(())
    }

    /// Runs a script, or a command on several slots. A script is first tried in its slot.
    async fn run_script_or_multi_slot(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
        queued: &QueuedCommand,
        has_history: bool,
        executed: &mut Executed,
    ) -> Result<Vec<u8>, AttemptError> {
        let options = RunOptions::for_client(self.resp3);
        // A script that is alone has been tried there already.
        if let Some(slot) = only_slot(&self.locator, queued).filter(|_| program.has_several_parts())
        {
            // The slot runs the whole script, and must not run it again after a wrong guess.
            attempt.switch_to_steps().await?;
            let request = command_request(queued, slot);
            let reply = attempt.run(vec![request], options).await?.swap_remove(0);
            if StepAnswer::in_place_of(&reply).is_none() {
                return Ok(reply);
            }
        }
        let (command, database) = (queued.command, queued.database);
        let args = queued.with_args(|args| args.owned(&Lender::default()));
        let guesses = attempt.pass.mode() == Mode::Guesses;
        let mut call =
            Call { coordinator: self, attempt, command, args: args.args(), database, options };
        if queued.is_script() {
            let reply = call.run_script(executed).await?;
            // The history marks the script's end, so a run that leaves out a final call fails here.
            let is_new = attempt.repeat_final_call(Entry::ScriptEnd).await?.is_none();
            if is_new && has_history && attempt.pass.mode() == Mode::Guesses {
                attempt.pass.record_and_resume_guessing([(Entry::ScriptEnd, &[][..])]);
            }
            return Ok(reply);
        }
        if !program.is_exec {
            return call.run_as(call.plan(true)).await;
        }
        if has_history
            && let Some(reply) = call.attempt.repeat_final_call(Entry::QueuedCommand).await?
        {
            return Ok(reply);
        }
        let reply = call.run().await?;
        if guesses && has_history {
            attempt.pass.record_and_resume_guessing([(Entry::QueuedCommand, &reply[..])]);
        }
        Ok(reply)
    }
}
