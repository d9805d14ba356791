//! A slot's part in transactions across slots: executes the [steps](crate::shard::protocol::step)
//! of coordinators. `docs/transactions.md` explains the protocol.
//!
//! | part | what it does |
//! |---|---|
//! | [`admission`] | decides whether a request waits for a lock |
//! | [`execution`] | locks keys, and runs commands without changing the slot |
//! | [`local`] | runs a transaction at once if no other shard takes part |
//! | [`restore`] | writes a slot of a backup, under a lock |
//! | [`stored`] | intents and decisions in the system database, and what a new leader does with
//! them |
//! | [`votes`] | answers that wait for a commit and an fsync |

pub(crate) mod admission;
mod execution;
mod local;
pub(crate) mod stored;
pub(crate) mod votes;
pub(crate) mod watched_keys;

use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_store::keyspace::{Keyspace, UndoLog};
use piccolo_store::record::{self, Record};
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::message::DiskFault;

use super::coordinator::resolution::Unresolved;
use crate::shard::env::ShardEnv;
use crate::shard::features::backup::leader::restore;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::step::{AttemptId, DONE, LOST, RUNNING, Step};
use crate::shard::replicas::Slots;
use crate::shard::replicas::local_slot::locks::{Decision, LockHolder, Locks};
use crate::shard::replicas::scratch::RETAINED_REPLY_BYTES_MAX;
use execution::HotKeyWarning;
use votes::{Durability, PendingVote};

/// Locks without an intent are released after this time without a step: their coordinator may be
/// unreachable. Commands that wait for them time out later.
const IDLE_LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two tries to resolve an intent or a decision without its coordinator.
const RESOLUTION_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a shard's transactions that belongs to no single slot.
#[derive(Debug, Default)]
pub(crate) struct Participants {
    /// The slots that may have locks or decisions.
    slots: SlotSet,
    /// Answers to steps that wait for a commit or an fsync.
    pending_votes: Vec<PendingVote>,
    /// A lock was released after held requests were last resumed.
    pub(crate) has_unlocked: bool,
    /// The bytes of all attempts' records at the last tick, and of those added since.
    record_bytes: usize,
    /// Finds the key that causes most lock conflicts, and logs a warning about it.
    hot_key_warning: HotKeyWarning,
    pub(crate) eviction_baseline: restore::EvictionBaseline,
    /// Kept between steps, to avoid allocations.
    spare_undo_log: Option<Box<UndoLog>>,
}

impl Slots {
    /// Executes a step as the serving leader.
    #[inline(never)]
    pub(crate) fn execute_step(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let Some(step) = Step::decode(work.body) else {
            return env.reply(requester, MALFORMED_REQUEST);
        };
        if matches!(step, Step::Commit { .. }) && self.hold_commit(work, requester) {
            return;
        }
        self.checkpoint_if_unlogged(slot_index);
        let fault = self.disk_fault(env, self.slot_at(slot_index));
        let voting = match step {
            Step::Prepare { id, .. } | Step::Validate { id, .. } => Some(id),
            _ => None,
        };
        let answer = match (step, fault) {
            (Step::Try(commands), _) => {
                let (kind, body) = (Kind::of(commands.kind, commands.body), commands.body);
                if !kind.is_from_client() {
                    return env.reply(requester, MALFORMED_REQUEST);
                }
                let head = SlotRequestHeader { kind, ..work.head };
                self.scripts.allow_restart();
                return self.execute(env, slot_index, &SlotWorkRequest { head, body }, requester);
            }
            (Step::Backup(request), _) => {
                return self.execute_backup_step(env, &work.head, &request, requester);
            }
            (Step::Run(run), _) => {
                let answer = self.run_step(env, slot_index, work.head.database, &run, requester);
                self.local_slots[slot_index].free_idle_transition();
                if answer.len() > RETAINED_REPLY_BYTES_MAX {
                    return env.reply_long(requester, answer);
                }
                env.reply(requester, &answer);
                return self.scratch.recycle_reply(answer);
            }
            (Step::Prepare { id, .. } | Step::Commit { id, .. }, Some(fault))
                if fault != DiskFault::Full || !self.only_deletes(slot_index, id) =>
            {
                return env.reply(requester, format!("-{}\r\n", fault.text()).as_bytes());
            }
            (Step::AwaitVote(_), Some(fault)) if fault != DiskFault::Full => {
                return env.reply(requester, format!("-{}\r\n", fault.text()).as_bytes());
            }
            (Step::AwaitVote(id), _) => return self.await_vote(env, &work.head, requester, id),
            (Step::Prepare { .. } | Step::Commit { .. }, _)
                if !env.context.members.all_support_transactions() =>
            {
                return env.refuse(requester, ClusterError::MemberLacksFeature);
            }
            (step, _) => self.execute_protocol_step(env, slot_index, step),
        };
        self.local_slots[slot_index].free_idle_transition();
        if self.local_slots[slot_index].transition_state.is_none() {
            // Spares the next tick a cache miss.
            self.participants.slots.remove(work.head.slot);
        }
        self.answer_when_durable(env, &work.head, requester, answer, voting);
    }

    /// Executes a step without commands. Returns its answer, and what the answer waits for.
    fn execute_protocol_step(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        step: Step<'_>,
    ) -> (&'static [u8], Durability) {
        const LOST_ANSWER: (&[u8], Durability) = (LOST, Durability::None);
        let now = env.context.now.moment;
        match step {
            // Each of its queued steps would block the slot until the next tick.
            Step::Lock(id) if is_coordinator_gone(env, id) => LOST_ANSWER,
            Step::Lock(id) => (self.lock_whole_slot(env, slot_index, id), Durability::None),
            Step::Renew(id) => {
                self.locks_mut(slot_index).holder(id).map_or(LOST_ANSWER, |holder| {
                    holder.active_at = now;
                    (DONE, Durability::None)
                })
            }
            Step::Prepare { id, step_count, decision_slot } => {
                let is_prepared = self.prepare(env, slot_index, (id, step_count), decision_slot);
                if is_prepared { (DONE, Durability::Synced) } else { LOST_ANSWER }
            }
            Step::Validate { id, step_count, syncs } => match self.unlock(slot_index, id) {
                Some(holder) if holder.steps.len() == step_count as usize => {
                    self.apply_writes(env, slot_index, holder, |_| {});
                    (DONE, if syncs { Durability::Synced } else { Durability::Committed })
                }
                _ => LOST_ANSWER,
            },
            Step::Commit { id, step_count, prepared } => match self.unlock(slot_index, id) {
                Some(holder) if holder.steps.len() == step_count as usize => {
                    (DONE, self.commit(env, slot_index, holder, prepared))
                }
                _ => LOST_ANSWER,
            },
            Step::Apply(id) => {
                // Locks without an intent come from a late step.
                let holder = self.unlock(slot_index, id).filter(|it| it.decision_slot.is_some());
                if let Some(holder) = holder {
                    self.apply_writes(env, slot_index, holder, |it| stored::remove_intent(it, id));
                }
                (DONE, Durability::Synced)
            }
            Step::Abort(id) => {
                self.cancel_lock_wait(env, slot_index, id);
                if self.unlock(slot_index, id).is_some_and(|it| it.decision_slot.is_some()) {
                    self.mutate_and_replicate(env, slot_index, |it, _| {
                        stored::remove_intent(it, id);
                    });
                }
                (DONE, Durability::None)
            }
            Step::Status(id) => {
                let locks = self.locks_mut(slot_index);
                if locks.decisions.iter().any(|decision| decision.id == id) {
                    (DONE, Durability::Synced)
                } else if locks.holder(id).is_some() {
                    (RUNNING, Durability::None)
                } else {
                    // Presumed abort: without its locks here, the attempt can never commit.
                    (LOST, Durability::Synced)
                }
            }
            Step::Forget(id) => {
                self.locks_mut(slot_index).decisions.retain(|decision| decision.id != id);
                self.mutate_and_replicate(env, slot_index, |it, _| stored::remove_decision(it, id));
                (DONE, Durability::None)
            }
            Step::Try(_) | Step::Run(_) | Step::AwaitVote(_) | Step::Backup(_) => LOST_ANSWER,
        }
    }

    /// Stores an attempt's writes as an intent. Returns false if the slot has lost any of its
    /// steps.
    fn prepare(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        (id, step_count): (AttemptId, u32),
        decision_slot: Slot,
    ) -> bool {
        let Some(holder) = self.locks_mut(slot_index).holder(id) else { return false };
        if holder.decision_slot.is_some() {
            return true;
        }
        if holder.steps.len() != step_count as usize {
            return false;
        }
        (holder.decision_slot, holder.active_at) = (Some(decision_slot), env.context.now.moment);
        let intent = stored::encode_intent(decision_slot, &holder.writes.records);
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.require_transactions_format());
        self.mutate_and_replicate(env, slot_index, |it, _| stored::put_intent(it, id, &intent));
        true
    }

    /// Applies an attempt's writes, in one change with the decision for the `prepared` slots.
    fn commit(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        holder: LockHolder,
        prepared: Vec<Slot>,
    ) -> Durability {
        let (id, active_at) = (holder.id, env.context.now.moment);
        if prepared.is_empty() {
            self.apply_writes(env, slot_index, holder, |_| {});
            return Durability::Committed;
        }
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.require_transactions_format());
        self.apply_writes(env, slot_index, holder, |it| stored::put_decision(it, id, &prepared));
        self.locks_mut(slot_index).decisions.push(Decision { id, prepared, active_at });
        Durability::Synced
    }

    /// Applies an attempt's records, and calls `and`, as one change. Publishes their events.
    fn apply_writes(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        LockHolder { writes, events, .. }: LockHolder,
        and: impl FnOnce(&mut Keyspace<'_>),
    ) {
        let (mut applied, has_lost_events) = (Ok(()), events.is_none());
        self.mutate_and_replicate(env, slot_index, |keyspace, _| {
            applied = keyspace.apply_records(&writes.records);
            keyspace.report_again(events.unwrap_or_default());
            and(keyspace);
        });
        self.publications.may_lack_events |=
            has_lost_events && self.scratch.changes.events.classes.is_some();
        if applied.is_err() {
            debug_assert!(false, "the keys of the records were locked");
            env.context.counters.slots_with_data_loss += 1;
            let slot = self.slot_at(slot_index);
            env.context.warn(format!("DATA LOST: a transaction's writes do not fit slot {slot}"));
        }
    }

    /// Whether an attempt writes nothing but deletions, which a full disk still takes.
    fn only_deletes(&mut self, slot_index: usize, id: AttemptId) -> bool {
        let holder = self.locks_mut(slot_index).holder(id);
        let mut records = holder.map_or(&[][..], |holder| &holder.writes.records);
        std::iter::from_fn(|| record::take_next(&mut records).ok()?)
            .all(|(_, record)| matches!(record, Record::Delete(_) | Record::Clear))
    }

    /// The slot's locks, allocated if it has none. Also lists the slot for the periodic tick.
    pub(crate) fn locks_mut(&mut self, slot_index: usize) -> &mut Locks {
        self.participants.slots.insert(self.slot_at(slot_index));
        &mut self.local_slots[slot_index].transition_state().locks
    }

    /// Releases an attempt's locks, and lets the requests that wait for them continue.
    pub(crate) fn unlock(&mut self, slot_index: usize, id: AttemptId) -> Option<LockHolder> {
        let holder = self.locks_mut(slot_index).remove_holder(id)?;
        if self.local_slots[slot_index].has_held_requests() {
            self.held_requests.schedule_resume(self.slot_at(slot_index));
            self.participants.has_unlocked = true;
        }
        Some(holder)
    }

    /// Releases the locks whose coordinator seems to be gone, and returns the intents and decisions
    /// that have waited long enough for theirs.
    pub(crate) fn tick_transactions(&mut self, env: &mut ShardEnv) -> Vec<Unresolved> {
        let (now, mut unresolved, mut locked_count) = (env.context.now.moment, Vec::new(), 0);
        self.participants.record_bytes = 0;
        for slot in self.participants.slots.take() {
            let slot_index = self.slot_index(slot);
            let transition = self.local_slots[slot_index].transition_state.as_mut();
            let Some(locks) = transition.map(|it| &mut it.locks).filter(|it| !it.is_empty()) else {
                continue;
            };
            locked_count += u64::from(!locks.holders.is_empty());
            let mut abandoned = Vec::new();
            for LockHolder { id, active_at, decision_slot, writes, .. } in &mut locks.holders {
                self.participants.record_bytes += writes.records.len();
                let (id, idle_time) = (*id, now.since(*active_at));
                match *decision_slot {
                    Some(decision_slot) if idle_time >= RESOLUTION_INTERVAL => {
                        *active_at = now;
                        unresolved.push(Unresolved::Intent { id, slot, decision_slot });
                    }
                    None if idle_time >= IDLE_LOCK_TIMEOUT => abandoned.push(id),
                    None if is_coordinator_gone(env, id) => abandoned.push(id),
                    _ => {}
                }
            }
            for Decision { id, prepared, active_at } in &mut locks.decisions {
                if now.since(*active_at) >= RESOLUTION_INTERVAL {
                    *active_at = now;
                    let prepared = prepared.clone();
                    unresolved.push(Unresolved::Decision { id: *id, slot, prepared });
                }
            }
            self.participants.slots.insert(slot);
            for id in abandoned {
                self.unlock(slot_index, id);
            }
            self.local_slots[slot_index].free_idle_transition();
        }
        env.context.own_shared_counters().transactions.locked_slots.set(locked_count);
        unresolved
    }
}

/// Whether the node that coordinates an attempt has left, has stopped, or is silent.
fn is_coordinator_gone(env: &ShardEnv, id: AttemptId) -> bool {
    let node = id.node();
    node != env.context.me && (!env.peers.contains(node) || env.peers.liveness.is_silent(node))
}
