//! Group commit: the leader of a hot slot coordinates the transactions that were
//! [submitted](super::submit) to it, one [batch](super::batch) at a time. Those that arrive
//! meanwhile form the next batch.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_schema::ids::Slot;

use super::Coordinator;
use super::attempt::{Attempt, AttemptError};
use super::batch::{Batch, FIRST_PHASE_TIME_MAX, Outcome};
use super::queues::{Queues, with_queues};
use super::submission::Submission;
use crate::shard::clients::connection::Connections;
use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::member::{BATCH_BYTES_MAX, BATCH_MEMBERS_MAX};
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::forwarding::direct::leader_of;
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{call, task, wait};
use crate::shard::slots::Slots;
use crate::simulation::Path;

/// A batch that competes with another queue gives way once in so many times: see [`hot_slots`].
/// Every second member adds one, so that the smaller queue usually joins the larger. The upper
/// limit lets two large queues merge too.
const GIVE_WAY_ODDS_MIN: u64 = 2;
const GIVE_WAY_ODDS_MAX: u64 = 8;

/// Starts the task that runs the batches of a slot until its queue is empty.
#[cold]
pub(super) fn start(connections: &mut Connections, slot: Slot) {
    connections.task_queue.spawn(move || async move {
        let mut runner = Runner { slot, leads_slot: true, members_max: BATCH_MEMBERS_MAX };
        while with_queues(|queues, _| queues.count(slot)) > 0 {
            runner.run_batch().await;
        }
        with_queues(|queues, env| queues.close(env, slot));
    });
}

/// What one batch of a slot passes on to the next.
struct Runner {
    slot: Slot,
    /// If not, the senders are directed to the slot's leader, where other transactions may wait.
    leads_slot: bool,
    /// Is lower after a batch has rolled members back, so that none runs many times.
    members_max: usize,
}

impl Runner {
    async fn run_batch(&mut self) {
        let (slot, mut coordinator) = (self.slot, Coordinator::without_client());
        // The clients of the previous batch send their next transactions while it holds the lock.
        let locked = lock(&coordinator, slot).await;
        let members_max = std::mem::replace(&mut self.members_max, BATCH_MEMBERS_MAX);
        let submissions = with_clients(|clients, slots, env| {
            self.leads_slot = slots.destination(&env.context, slot, 0) == Destination::Here;
            take_batch(&mut clients.submissions, slots, env, slot, members_max)
        });
        let Some(first) = submissions.first() else {
            return locked.into_iter().for_each(Attempt::abort_in_background);
        };

        // If the slot has only lost the lock, the batch can take it again.
        coordinator.resp3 = first.resp3;
        let can_run = matches!(locked, Ok(_) | Err(AttemptError::Lost));
        let mut batch = Batch {
            members: submissions.iter().map(|submission| &submission.member).collect(),
            contended_slots: [slot].into(),
            // The batch cannot commit once any member has timed out or was canceled.
            deadline: submissions.iter().map(|submission| submission.deadline).min(),
            origins: submissions.iter().filter_map(|submission| submission.origin).collect(),
            locked: locked.ok(),
            ..Batch::default()
        };
        let outcome =
            if can_run { coordinator.execute_batch(&mut batch).await } else { batch.failed() };

        // A batch that has ended early limits the next one: to the members before the rejected one,
        // or to twice those that have committed.
        match &outcome {
            Outcome::Rejected(at @ 1.., _) => self.members_max = *at,
            Outcome::Committed(replies) => {
                advance_sequences(&submissions[..replies.len()]);
                if replies.len() < submissions.len() {
                    self.members_max = BATCH_MEMBERS_MAX.min(2 * replies.len());
                }
            }
            _ => {}
        }

        // The members that get no answer stay first in the queue.
        let mut is_answered = with_queues(|queues, env| match &outcome {
            Outcome::Committed(replies) => {
                self.on_committed(queues, env, &coordinator, &batch, &submissions, replies);
                vec![true; replies.len()]
            }
            _ => on_failed(env, &submissions[..batch.members.len()], &outcome),
        })
        .into_iter();
        let still_locked =
            slot_to_await(&batch, slot).filter(|_| matches!(outcome, Outcome::Committed(_)));
        let others = submissions.into_iter().filter(|_| is_answered.next() != Some(true)).collect();
        with_queues(|queues, _| queues.put_back(slot, others));
        if let Some(slot) = still_locked
            && let Ok(attempt) = lock(&coordinator, slot).await
        {
            attempt.abort().await;
        }
    }

    /// Answers the members, and directs the next transactions on their keys to this queue.
    fn on_committed(
        &self,
        queues: &mut Queues,
        env: &mut ShardEnv,
        coordinator: &Coordinator,
        batch: &Batch<'_>,
        submissions: &[Submission],
        replies: &[Vec<u8>],
    ) {
        coordinator.gauges.hot_slot_batches.count(Path::HotSlotBatch, replies.len());
        let scripts = batch.members.iter().filter(|member| member.script().is_some());
        coordinator.gauges.script_batches.count(Path::ScriptBatch, scripts.count());
        let has_company = submissions.len() > 1 || queues.count(self.slot) > 0 || !self.leads_slot;
        let odds = (GIVE_WAY_ODDS_MIN + replies.len() as u64 / 2).min(GIVE_WAY_ODDS_MAX);
        let gives_way = coordinator.hasher.hash(&coordinator.ids.next().0).is_multiple_of(odds);
        let (others, keeps_own) = hot_slots(batch, self.slot, has_company, gives_way);
        for ((submission, reply), used) in submissions.iter().zip(replies).zip(&batch.used_slots) {
            let (own, mut hot_slots) = (submission.slot, others.clone());
            // A script may have come only because an earlier call of it has used the slot.
            let has_used_own = used.contains(&own) && used.len() > 1;
            let names_own =
                submission.slots.contains(&own) && submission.slots.iter().any(|slot| *slot != own);
            hot_slots.extend((keeps_own && (has_used_own || names_own)).then_some(own));
            submission.reply(env, &hot_slots, reply);
        }
        if submissions.iter().any(|submission| submission.slot == self.slot) {
            queues.attract(self.slot, shared_slots(batch), env.context.now.moment);
        }
    }
}

/// Lets the transactions run that follow these committed ones.
fn advance_sequences(committed: &[Submission]) {
    with_shard(|shard| {
        let (sequences, now) = (&mut shard.slots.sequences, shard.env.context.now.moment);
        for submission in committed {
            // A sequence may have expired during the batch.
            if let Some(position) = submission.position.filter(|at| sequences.is_next(*at)) {
                sequences.on_executed(position, now, submission.deadline);
            }
        }
    });
}

/// Begins an attempt, and waits until it has locked the slot.
async fn lock(coordinator: &Coordinator, slot: Slot) -> Result<Attempt, AttemptError> {
    let mut attempt = Attempt::new(coordinator.ids.next());
    call::set_deadline(Some(task::now().moment + FIRST_PHASE_TIME_MAX));
    let result = attempt.wait_for_slots(&[slot].into()).await;
    call::set_deadline(None);
    let Err(error) = result else { return Ok(attempt) };
    attempt.abort_in_background();
    wait::for_spawned_tasks().await;
    Err(error)
}

/// A slot that stays locked until the batch is durable, unless `own` is one. If the next batch
/// formed earlier, it would wait there anyway, and this batch's clients would miss it.
fn slot_to_await(batch: &Batch<'_>, own: Slot) -> Option<Slot> {
    if batch.written_slots.contains(&own) {
        return None;
    }
    let is_local = |slot| {
        with_shard(|shard| leader_of(shard.slots, &shard.env.context, slot) == shard.env.context.me)
    };
    let written = shared_slots(batch).filter(|slot| batch.written_slots.contains(slot));
    written.min_by_key(|slot| !is_local(*slot))
}

/// Answers the members that a failure concerns, and returns for each whether it does.
fn on_failed(env: &mut ShardEnv, submissions: &[Submission], outcome: &Outcome) -> Vec<bool> {
    let answer = |(at, submission): (usize, &Submission)| {
        let member = &submission.member;
        match outcome {
            Outcome::Unknown(error) if member.writes() => submission.fail(env, error),
            Outcome::Rejected(rejected, _) if *rejected != at => return false,
            Outcome::Rejected(_, Some(error)) if member.is_bare => submission.fail(env, error),
            Outcome::Rejected(_, Some(error)) => submission.fail(env, &error.clone().for_exec()),
            Outcome::Failed(failed)
                if member.is_simple(&env.context.locator)
                    && !member.slots().any(|slot| failed.contains(&slot)) =>
            {
                return false;
            }
            _ => submission.send_back(env),
        }
        true
    };
    submissions.iter().enumerate().map(answer).collect()
}

/// Takes the oldest transaction, and the next ones that can share its batch. They may overtake the
/// others, except those of their own sequence.
fn take_batch(
    queues: &mut Queues,
    slots: &mut Slots,
    env: &mut ShardEnv,
    slot: Slot,
    members_max: usize,
) -> Vec<Submission> {
    let (mut taken, mut postponed) = (Vec::<Submission>::new(), Vec::new());
    let (mut bytes, mut written) = (0, BTreeSet::new());
    // The next index of each sequence, and whether the previous transaction is in this batch.
    let mut sequences = BTreeMap::new();
    for _ in 0..members_max {
        let Some(next) = queues.take(env, slot) else { break };
        let previous = next.position.and_then(|position| sequences.get(&position.id).copied());
        let is_in_order = next.position.is_none_or(|position| {
            previous.map_or_else(
                || slots.sequences.is_next(position),
                |(index, _)| index == position.index,
            )
        });
        if !is_in_order
            || next.origin.is_some_and(|origin| !slots.is_awaited(&env.context, &origin))
        {
            next.send_back(env);
            continue;
        }
        let fits = taken.first().is_none_or(|first| {
            (first.database, first.resp3) == (next.database, next.resp3)
                && bytes + next.bytes <= BATCH_BYTES_MAX
        });
        // A slot checks a watched key against its committed state.
        let is_taken = fits
            && !next.member.watched.iter().any(|key| written.contains(&key.slot))
            && previous.is_none_or(|(_, is_taken)| is_taken);
        sequences
            .extend(next.position.map(|position| (position.id, (position.index + 1, is_taken))));
        if !is_taken {
            postponed.push(next);
            continue;
        }
        bytes += next.bytes;
        written.extend(next.member.written_slots());
        taken.push(next);
    }
    queues.put_back(slot, postponed);
    taken
}

/// The slots that several members have used, and at least half of them.
fn shared_slots(batch: &Batch<'_>) -> impl Iterator<Item = Slot> {
    let mut counts = BTreeMap::<Slot, usize>::new();
    batch.used_slots.iter().flatten().for_each(|slot| *counts.entry(*slot).or_default() += 1);
    let count_min = batch.members.len().div_ceil(2).max(2);
    counts.into_iter().filter(move |(_, count)| *count >= count_min).map(|(slot, _)| slot)
}

/// The slots of which the members' senders should choose the lowest next time: the other ones, and
/// whether `own` is among them. There are none if the batch has met no other transaction.
///
/// A conflict in a slot that all members use means that they compete with other batches there. If
/// those do not use `own`, the two merge only by giving up `own`. That is done at random, and more
/// rarely for a large batch, or two queues with the same keys would keep swapping their senders.
fn hot_slots(
    batch: &Batch<'_>,
    own: Slot,
    has_company: bool,
    gives_way: bool,
) -> (Vec<Slot>, bool) {
    let is_used_by_all = |slot: &Slot| batch.used_slots.iter().all(|used| used.contains(slot));
    let others = batch.contended_slots.iter().copied().filter(|slot| *slot != own);
    let slots: Vec<_> = others.filter(is_used_by_all).collect();
    let keeps_own = if slots.is_empty() { has_company } else { !gives_way };
    (slots, keeps_own)
}
