//! Executes the commands of a transaction in their order, under the locks of an attempt.

use piccolo_command::Place;
use piccolo_schema::lender::Lender;

use super::attempt::RunOptions;
use super::attempt::{Attempt, AttemptError};
use super::commands::Call;
use super::executed::Executed;
use super::{
    Coordinator, Program, REPLIES_TOO_LONG_ERROR, command_request, is_publish,
    is_single_slot_command, on_copies, only_slot,
};
use crate::shard::features::transactions::per_slot::PerSlot;
use crate::shard::features::transactions::queue::QueuedCommand;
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
    /// and the watched keys are checked with the first of them.
    async fn run_in_slots(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
    ) -> Result<Executed, AttemptError> {
        let mut executed = Executed::default();
        let (mut rest, mut watched) = (&program.commands[..], program.watched);
        if let Some(result) = attempt.final_result_before_script() {
            let is_script =
                |queued: &&QueuedCommand| matches!(queued.command.place, Place::Script(_));
            (executed, rest, watched) =
                (result, &rest[rest.iter().position(is_script).unwrap_or(0)..], &[]);
        }
        let options = RunOptions::for_client(self.resp3);
        loop {
            let round;
            (round, rest) = rest.split_at(
                rest.iter()
                    .take_while(|queued| {
                        is_single_slot_command(&self.locator, queued) || is_publish(queued)
                    })
                    .count(),
            );
            let simple: Vec<_> =
                round.iter().copied().filter(|queued| !is_publish(queued)).collect();
            let per_slot = PerSlot::new(std::mem::take(&mut watched), &simple);
            let answers = attempt.run(per_slot.requests(), options).await?;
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

    /// Runs a script, or a command on several slots. A script is first tried in its slot.
    async fn run_script_or_multi_slot(
        &self,
        attempt: &mut Attempt,
        program: &Program<'_>,
        queued: &QueuedCommand,
        executed: &mut Executed,
    ) -> Result<Vec<u8>, AttemptError> {
        let options = RunOptions::for_client(self.resp3);
        // A script that is alone has been tried there already.
        if let Some(slot) = only_slot(&self.locator, queued).filter(|_| program.has_several_parts())
        {
            // The slot must not run a script twice.
            attempt.switch_to_steps().await?;
            let request = command_request(queued, slot);
            let reply = attempt.run(vec![request], options).await?.swap_remove(0);
            if StepAnswer::in_place_of(&reply).is_none() {
                return Ok(reply);
            }
        }
        let (command, database) = (queued.command, queued.database);
        let args = queued.with_args(|args| args.owned(&Lender::default()));
        let mut call =
            Call { coordinator: self, attempt, command, args: args.args(), database, options };
        match command.place {
            Place::Script(_) => {
                let is_first = program.script().is_some_and(|first| std::ptr::eq(first, queued));
                if is_first {
                    call.attempt.keep_result_before_script(executed);
                }
                call.run_script(executed, is_first).await
            }
            _ if !program.is_exec => call.run_as(call.plan(true)).await,
            _ => call.run().await,
        }
    }
}
