//! Runs the members of a batch in their order, under the locks of one attempt.
//!
//! Consecutive simple transactions run in one round, and any other member by itself. Between them
//! the batch may end early. Its other members have not run then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::BlockedClients;

use super::{BATCH_REPLY_BYTES_MAX, Batch, blocked_clients};
use crate::shard::features::transactions::coordinator::attempt::{Attempt, AttemptError};
use crate::shard::features::transactions::coordinator::executed::Executed;
use crate::shard::features::transactions::coordinator::{Coordinator, Program, on_copies};
use crate::shard::features::transactions::member::Member;
use crate::shard::features::transactions::per_slot::PerSlot;
use crate::shard::protocol::step::{ReplyFormat, RunMode};
use crate::shard::runtime::{task, wait};

/// No member starts after this time, since the earlier ones and all commands on their keys wait.
const TIME_BUDGET: Duration = Duration::from_millis(25);

/// The progress of one attempt of a batch.
#[derive(Default)]
pub(super) struct Execution {
    /// The members that are running; empty before the first and after the last.
    pub(super) running: Range<usize>,
    /// The version of the function libraries that members have used.
    pub(super) libraries: Option<u64>,
    step_counts: BTreeMap<Slot, u32>,
    /// A client that blocks there later is concurrent with all members.
    slots_without_waiters: BTreeSet<Slot>,
}

impl Execution {
    /// Runs at least one member, and removes from `batch` those that have not run.
    pub(super) async fn run(
        &mut self,
        coordinator: &Coordinator,
        attempt: &mut Attempt,
        batch: &mut Batch<'_>,
    ) -> Result<Executed, AttemptError> {
        let (ends_at, mut executed) = (task::now().moment + TIME_BUDGET, Executed::default());
        attempt.slots_used_since(&mut self.step_counts);
        batch.used_slots.clear();
        loop {
            let (start, rest) = (self.running.end, &batch.members[self.running.end..]);
            let round = &rest[..round_length(coordinator, rest, &batch.awaited_slots)];
            self.running = start..start + round.len().max(1);
            // A slot checks a watched key against its committed state.
            let mut watched = rest[..self.running.len()].iter().flat_map(|it| &it.watched);
            if watched.any(|key| attempt.has_written(key.slot)) {
                break;
            }
            executed.append(if round.is_empty() {
                self.run_member(coordinator, attempt, rest[0]).await?
            } else {
                run_round(coordinator, attempt, round).await?
            });
            let used = attempt.slots_used_since(&mut self.step_counts);
            batch.used_slots.extend(round.iter().map(|it| it.slots().collect()));
            batch.used_slots.extend(round.is_empty().then(|| used.iter().copied().collect()));
            // The keyspace events of a later member would precede these messages.
            let must_publish =
                !executed.messages.is_empty() && coordinator.event_classes.publishes();
            if self.running.end == batch.members.len()
                || task::now().moment >= ends_at
                || executed.reply_bytes > BATCH_REPLY_BYTES_MAX
                || must_publish
                || self.must_serve_blocked_client(attempt, batch, used).await
            {
                break;
            }
        }
        self.running = 0..0;
        batch.written_slots =
            self.step_counts.keys().copied().filter(|it| attempt.has_written(*it)).collect();
        batch.members.truncate(batch.used_slots.len());
        Ok(executed)
    }

    /// Runs a member as its own coordinator would.
    async fn run_member(
        &mut self,
        of_batch: &Coordinator,
        attempt: &mut Attempt,
        member: &Member,
    ) -> Result<Executed, AttemptError> {
        let coordinator = Coordinator::for_member(member, of_batch.resp3);
        let (coordinator, program) =
            (coordinator.ok_or(AttemptError::MustRunAlone)?, Program::of(member));
        if program.calls_function() {
            self.libraries.get_or_insert(coordinator.leased_libraries()?);
        }
        attempt.slots_without_waiters.clear();
        let copies = on_copies::Plan::of(&program.commands);
        let executed = coordinator.run_program(attempt, &program, copies).await?;
        // The shard reads its clock once per turn, so the budget would miss a script's CPU time.
        wait::for_next_turn().await;
        if executed.reply_bytes > BATCH_REPLY_BYTES_MAX {
            return Err(AttemptError::MustRunAlone);
        }
        Ok(executed)
    }

    /// Lets the clients that are blocked in these slots pop from the writes so far. Returns whether
    /// one remains that only the commit can serve.
    async fn must_serve_blocked_client(
        &mut self,
        attempt: &Attempt,
        batch: &mut Batch<'_>,
        mut slots: Vec<Slot>,
    ) -> bool {
        slots.retain(|it| attempt.has_written(*it) && !self.slots_without_waiters.contains(it));
        let mut must_serve = false;
        for (slot, clients) in blocked_clients::ask(attempt.id(), slots).await {
            if clients == BlockedClients::None {
                self.slots_without_waiters.insert(slot);
                batch.awaited_slots.remove(&slot);
            } else {
                must_serve |= clients != BlockedClients::Waiting;
            }
        }
        must_serve
    }
}

/// How many of the first members can run in one round.
fn round_length(coordinator: &Coordinator, members: &[&Member], awaited: &BTreeSet<Slot>) -> usize {
    let mut simple = members.iter().take_while(|it| it.is_simple(&coordinator.locator));
    let all = simple.clone();
    let last = simple.position(|it| it.written_slots().any(|slot| awaited.contains(&slot)));
    last.map_or_else(|| all.count(), |at| at + 1)
}

/// Runs simple transactions, with one request to each slot.
async fn run_round(
    coordinator: &Coordinator,
    attempt: &mut Attempt,
    members: &[&Member],
) -> Result<Executed, AttemptError> {
    attempt.slots_without_waiters = slots_used_after_write(members);
    let commands: Vec<_> = members.iter().flat_map(|it| &it.commands).collect();
    let watched: Vec<_> = members.iter().flat_map(|it| &it.watched).cloned().collect();
    let per_slot = PerSlot::new(&watched, &commands);
    let format = ReplyFormat { resp3: coordinator.resp3, is_for_script: false };
    let answers = attempt.run(per_slot.requests(), RunMode::Keep, format).await?;
    attempt.slots_without_waiters.clear();
    let bytes_max = BATCH_REPLY_BYTES_MAX.min(coordinator.reply_bytes_max);
    let fits = answers.iter().map(Vec::len).sum::<usize>() <= bytes_max;
    let Some(replies) = per_slot.replies(&answers).ok().filter(|_| fits) else {
        let changed =
            per_slot.slots().zip(&answers).filter(|it| value::array_items(it.1).is_none());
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
