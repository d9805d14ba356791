//! Runs the members of a batch in their order, under the locks of one attempt. The batch may end
//! early. Its other members have not run then.

use std::collections::BTreeSet;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;

use super::super::attempt::RunOptions;
use super::{Attempts, BATCH_REPLY_BYTES_MAX};
use crate::shard::features::transactions::coordinator::attempt::{Attempt, AttemptError};
use crate::shard::features::transactions::coordinator::executed::Executed;
use crate::shard::features::transactions::coordinator::passes::Passes;
use crate::shard::features::transactions::coordinator::{Coordinator, Program};
use crate::shard::features::transactions::member::Member;
use crate::shard::features::transactions::per_slot::PerSlot;
use crate::simulation::Path;

impl Attempts<'_, '_> {
    /// Runs at least one member, and removes from the batch those that have not run.
    pub(super) async fn run_members(
        &mut self,
        attempt: &mut Attempt,
        guesses: bool,
    ) -> Result<Executed, AttemptError> {
        let (coordinator, batch) = (self.coordinator, &mut *self.batch);
        batch.used_slots.clear();
        let simple =
            batch.members.iter().take_while(|member| member.is_simple(&coordinator.locator));
        let executed = if !guesses && let count @ 1.. = simple.count() {
            batch.members.truncate(count);
            batch.used_slots.extend(batch.members.iter().map(|member| member.slots().collect()));
            run_in_one_round(coordinator, attempt, &batch.members).await?
        } else {
            self.run_in_passes(attempt, guesses).await?
        };
        self.batch.written_slots = attempt.written_slots().collect();
        self.batch.members.truncate(self.batch.used_slots.len());
        Ok(executed)
    }

    async fn run_in_passes(
        &mut self,
        attempt: &mut Attempt,
        guesses: bool,
    ) -> Result<Executed, AttemptError> {
        let (coordinator, members) = (self.coordinator, self.batch.members.clone());
        let prepared: Vec<_> =
            members.into_iter().map_while(|member| self.prepare(member)).collect();
        let members =
            prepared.iter().map(|(own, program)| (own.as_deref().unwrap_or(coordinator), program));
        let members: Vec<_> = members.collect();
        if members.is_empty() {
            self.failed_member = Some(0);
            return Err(AttemptError::MustRunAlone);
        }
        let mut passes = Passes::new(attempt, &members, guesses);
        let (bytes_max, mut executed) = (reply_bytes_max(coordinator), Executed::default());
        for (at, (_, program)) in members.iter().enumerate() {
            // A slot checks a watched key against its committed state.
            let is_written = |slot| attempt.slots_of_earlier_writes.contains(slot);
            if executed.reply_bytes > bytes_max
                || program.watched.iter().any(|watched| is_written(&watched.slot))
            {
                break;
            }
            let result = passes.next(attempt).await;
            self.failed_member = passes.failed_member;
            let Some(next) = result? else { break };
            if next.reply_bytes > bytes_max {
                self.failed_member = Some(at);
                return Err(AttemptError::MustRunAlone);
            }
            executed.append(next);
            let used = std::mem::take(&mut attempt.used_slots);
            let written = used.iter().filter(|(_, has_written)| **has_written);
            attempt.slots_of_earlier_writes.extend(written.map(|(slot, _)| slot));
            self.batch.used_slots.push(used.into_keys().collect());
        }
        attempt.end_passes().await?;
        Ok(executed)
    }

    /// A member's program, and the coordinator for its scripts. `None` if it must run alone.
    fn prepare<'a>(
        &mut self,
        member: &'a Member,
    ) -> Option<(Option<Box<Coordinator>>, Program<'a>)> {
        let program = Program::of(member);
        if program.script().is_none() {
            return Some((None, program));
        }
        if program.calls_function() {
            self.libraries.get_or_insert(self.coordinator.leased_library_version()?);
        }
        Some((Some(Coordinator::for_member(member, self.coordinator.resp3)?.into()), program))
    }
}

fn reply_bytes_max(coordinator: &Coordinator) -> usize {
    BATCH_REPLY_BYTES_MAX.min(coordinator.reply_bytes_max)
}

/// Runs simple transactions with one `Run` for each slot. Passes without guesses would take a
/// round for each member.
async fn run_in_one_round(
    coordinator: &Coordinator,
    attempt: &mut Attempt,
    members: &[&Member],
) -> Result<Executed, AttemptError> {
    Path::BatchWithoutPasses.count();
    attempt.slots_of_earlier_writes = slots_used_after_write(members);
    let commands: Vec<_> = members.iter().flat_map(|member| &member.commands).collect();
    let watched: Vec<_> = members.iter().flat_map(|member| &member.watched).cloned().collect();
    let per_slot = PerSlot::new(&watched, &commands);
    let answers =
        attempt.run(per_slot.requests(), RunOptions::for_client(coordinator.resp3)).await?;
    let fits = answers.iter().map(Vec::len).sum::<usize>() <= reply_bytes_max(coordinator);
    let Some(replies) = per_slot.replies(&answers).ok().filter(|_| fits) else {
        let changed = per_slot
            .slots()
            .zip(&answers)
            .filter(|(_, answer)| value::array_items(answer).is_none());
        attempt.failed_slots.extend(changed.map(|(slot, _)| slot));
        return Err(AttemptError::MustRunAlone);
    };
    let mut executed = Executed::default();
    executed.add_round(&commands, replies);
    Ok(executed)
}

/// The slots that a member uses after an earlier one has written them. A client that is blocked
/// there may have to be served in between. Otherwise the reply to a push would count elements that
/// Redis would already have given to that client.
fn slots_used_after_write(members: &[&Member]) -> BTreeSet<Slot> {
    let (mut written, mut used) = (BTreeSet::new(), BTreeSet::new());
    for member in members {
        used.extend(member.slots().filter(|slot| written.contains(slot)));
        written.extend(member.written_slots());
    }
    used
}
