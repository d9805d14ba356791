//! A slot's part in transactions across slots: executes the [steps](crate::shard::protocol::step)
//! of coordinators. `docs/internals/two-phase-commit.md` explains the protocol.
//!
//! | part | what it does |
//! |---|---|
//! | [`admission`] | decides whether a request waits for a lock |
//! | [`blocked_clients`] | serves blocked clients between the members of a batch |
//! | [`delayed_answers`] | answers that wait for the end of read permits, or for blocked clients |
//! | [`execution`] | locks keys, and runs commands without changing the slot |
//! | [`hidden_keys`] | large values, which are replicated in pages before the commit |
//! | [`key_counts`] | what intents add to the key counts of INFO |
//! | [`locks`], [`pending_writes`] | an attempt's locks and uncommitted writes in a slot |
//! | [`lost_outcomes`] | in a cache, deletes the keys of an intent whose outcome is lost |
//! | [`parallel_commit`] | the steps that let a client have its reply before any fsync |
//! | [`postponed_steps`] | the last steps, which share the fsyncs of the next transaction |
//! | [`replace`] | calls that may depend on wrong guesses, and their rollback |
//! | [`stored`] | intents and decisions in the system database, and how a new leader uses them |
//! | [`sequences`], [`submissions`] | the order of pipelined scripts; the arrival of `Submit` |
//! | [`votes`] | answers that wait for a commit and an fsync |

mod admission;
mod blocked_clients;
mod delayed_answers;
pub(super) mod execution;
pub(super) mod hidden_keys;
pub(crate) mod key_counts;
pub(crate) mod locks;
mod lost_outcomes;
pub(super) mod parallel_commit;
mod pending_writes;
mod postponed_steps;
mod replace;
pub(crate) mod sequences;
pub(crate) mod stored;
pub(crate) mod submissions;
pub(crate) mod votes;
pub(crate) mod watched_keys;

use std::time::Duration;

use piccolo_command::script::ScriptingState;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::channel_name::ChannelName;
use piccolo_schema::time::Moment;
use piccolo_store::Tables;
use piccolo_store::keyspace::{Keyspace, UndoLog};
use piccolo_store::records::{self, Record};
use piccolo_wal::message::DiskFault;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::pubsub::leader::markers::{MarkerKey, are_markers_in_use};
use crate::shard::features::pubsub::leader::{leadership, reply_after_earlier_messages};
use crate::shard::mesh::work::{Requester, SlotRequestHeader};
use crate::shard::protocol::loss::Loss;
use crate::shard::protocol::step::StepAnswer::{self, Done, Lost, Running};
use crate::shard::protocol::step::{AttemptId, Commands, Run, RunMode, Step};
use crate::shard::protocol::{Kind, error_reply};
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::replicas::scratch::RETAINED_REPLY_BYTES_MAX;
use crate::simulation::Path;
use delayed_answers::DelayedAnswers;
use execution::HotKeyWarning;
use locks::{Decision, EmptyIntent, LockHolder, Locks, Release, locks_mut, unlock};
use parallel_commit::Vote;
use postponed_steps::PostponedSteps;
use votes::{Durability, PendingVotes};

/// Locks without an intent are released after this time without a step: their coordinator may be
/// unreachable. Commands that wait for them time out later. If its heartbeats stop, as in a crash,
/// they are released after about a second.
pub(super) const IDLE_LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The least time for which a slot keeps locks for messages. Its clock may be 10 % faster.
pub(crate) const KEPT_LOCKS_TIME_MIN: Duration =
    Duration::from_millis(IDLE_LOCK_TIMEOUT.as_millis() as u64 * 9 / 10);
/// The time between two tries to resolve an intent or a decision without its coordinator.
const RESOLUTION_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a shard's transactions that belongs to no single slot.
#[derive(Debug, Default)]
pub(crate) struct Participants {
    /// Answers to steps that wait for a commit or an fsync.
    pub(crate) votes: PendingVotes,
    pub(crate) delayed_answers: DelayedAnswers,
    pub(crate) postponed_steps: PostponedSteps,
    /// The bytes of all attempts' records at the last tick, and of those added since.
    record_bytes: usize,
    /// Finds the key that causes most lock conflicts, and logs a warning about it.
    hot_key_warning: HotKeyWarning,
    /// Keys watched since the records of watched keys were last counted.
    keys_watched_since_last_count: usize,
    /// Kept between steps, to avoid allocations.
    spare_undo_log: Option<Box<UndoLog>>,
}

/// A slot's leader while it executes one step of a transaction, a backup or a restore.
pub(crate) struct Participant<'a> {
    pub(crate) participants: &'a mut Participants,
    pub(crate) replicas: &'a mut Replicas,
    pub(crate) scripts: &'a mut ScriptingState,
    pub(crate) env: &'a mut ShardEnv,
    pub(crate) slot: Slot,
    pub(crate) slot_index: usize,
}

impl Participant<'_> {
    /// Executes a step other than `Try` as the serving leader.
    pub(crate) fn execute_step(
        &mut self,
        head: &SlotRequestHeader,
        step: Step<'_>,
        requester: Requester,
    ) {
        let fault = self.replicas.disk_fault(self.env, self.slot);
        let voting = match step {
            Step::Prepare { id, .. } | Step::Validate { id, .. } => Some(id),
            _ => None,
        };
        // These two steps store the writes, so they are the last at which the slot can refuse.
        if let Step::Prepare { id, .. } | Step::Commit { id, .. } = step {
            self.serve_woken_clients(id);
            if let Some(error) = self.write_refusal(id) {
                return self.env.reply(requester, &error_reply(error));
            }
        }
        if let Step::Apply(id) = step
            && self.locks().empty_intent(id).is_some()
            && self.postpone(head, id, &step, requester)
        {
            return;
        }
        // The steps that run commands or wait have answers of their own.
        let answer = match (step, fault) {
            (Step::Run(run), _) => return self.answer_run(head.database, &run, requester),
            (Step::Replace(replace), _) => return self.answer_replace(&replace, requester),
            (Step::AwaitVote(_), Some(fault)) if fault != DiskFault::Full => {
                return self.env.reply(requester, &error_reply(fault.text()));
            }
            (Step::RenewUntilPublished(id), _) => {
                return self.keep_locks(head, id, Loss::all_channels(), requester);
            }
            (Step::AwaitVote(id), _) => return self.await_vote(head, requester, id),
            (step, _) => self.execute_protocol_step(step),
        };
        self.end_step(head, requester, answer, voting);
    }

    fn answer_run(&mut self, database: Database, run: &Run<'_>, requester: Requester) {
        let Commands { kind, body, .. } = run.commands;
        self.env.context.sample_request(database, Kind::of(kind, body), body);
        if run.mode != RunMode::Unlocked {
            self.release_savepoints(run.id);
        }
        let mut answer = self.run_step(database, run, requester.is_remote());
        self.report_step(run, &answer);
        self.local_slot().free_idle_transition();
        if self.replicas.read_permits.are_in_use() {
            let Some(due) = self.delay_for_permits(run, requester, answer) else { return };
            answer = due;
        }
        if answer.len() > RETAINED_REPLY_BYTES_MAX {
            return self.env.reply_long(requester, answer);
        }
        self.env.reply(requester, &answer);
        self.replicas.scratch.recycle_reply(answer);
    }

    fn end_step(
        &mut self,
        head: &SlotRequestHeader,
        requester: Requester,
        vote: Vote,
        voting: Option<AttemptId>,
    ) {
        hidden_keys::remove_unused(self.replicas, self.env, self.slot_index);
        self.local_slot().free_idle_transition();
        if self.local_slot().transition_state.is_none() {
            // Spares the next tick a cache miss.
            self.replicas.locked_slots.remove(self.slot);
        }
        let (answer, durability) = vote;
        self.answer_when_durable(head, requester, answer.encode(), durability, voting);
    }

    /// Executes a step without commands. Returns its answer, and what the answer waits for.
    fn execute_protocol_step(&mut self, step: Step<'_>) -> Vote {
        const LOST_ANSWER: Vote = (Lost, Durability::None);
        let now = self.env.context.now.moment;
        match step {
            // Each of its queued steps would block the slot until the next tick.
            Step::Lock(id) if is_coordinator_gone(self.env, id) => LOST_ANSWER,
            Step::Lock(id) => (self.lock_whole_slot(id), Durability::None),
            Step::Renew(id) => self.locks().holder(id).map_or(LOST_ANSWER, |holder| {
                holder.active_at = now;
                (Done, Durability::None)
            }),
            // "The four fsync rules": the decision must not outlast an intent, or a value that was
            // read, in a power cut.
            Step::Prepare { id, step_count, decision_slot } => {
                let is_prepared = self.prepare(id, step_count, decision_slot);
                if is_prepared { (Done, Durability::Synced) } else { LOST_ANSWER }
            }
            // A slot that was only read can unlock now: the attempt has all its locks, and takes no
            // further one. Fewer steps than `step_count` mean that a failover has lost some.
            Step::Validate { id, step_count, syncs } => match self.end_attempt(id) {
                Some(holder) if holder.steps.len() == step_count as usize => {
                    let durability =
                        if syncs { Durability::Synced } else { self.durability_of_reads(&holder) };
                    self.apply_writes(holder, |_| {});
                    (Done, durability)
                }
                _ => LOST_ANSWER,
            },
            Step::Commit { id, step_count, prepared } => match self.end_attempt(id) {
                Some(holder) if holder.steps.len() == step_count as usize => {
                    (Done, self.commit(holder, prepared))
                }
                _ => LOST_ANSWER,
            },
            // "The four fsync rules": the intent must not reappear once the decision is deleted.
            Step::Apply(id) => (self.apply_intent(id), Durability::Synced),
            Step::Release(id) => {
                let markers = &mut self.replicas.observers.publications.markers;
                markers.on_delivered(&self.env.context, self.slot, id);
                (self.release_kept_locks(id), Durability::None)
            }
            // A resolution can find the decision deleted after the intent was applied.
            Step::Abort(id) if self.is_publishing(id) => (Done, Durability::None),
            Step::Abort(id) => {
                debug_assert!(!self.has_decision(id), "a committed attempt is never aborted");
                self.abort(id);
                (Done, Durability::None)
            }
            // "The four fsync rules": no power cut or earlier leader may contradict either outcome.
            Step::Status(id) => {
                let locks = self.locks();
                if locks.has_decision(id) {
                    (Done, Durability::Synced)
                } else if locks.holder(id).is_some() {
                    (Running, Durability::None)
                } else {
                    // Presumed abort: without its locks here, the attempt can never commit.
                    (Lost, Durability::Synced)
                }
            }
            Step::Forget(id) => {
                self.locks().decisions.retain(|decision| decision.id != id);
                self.mutate(|keyspace| stored::remove_decision(keyspace, id));
                (Done, Durability::None)
            }
            Step::Try(_)
            | Step::Submit(_)
            | Step::Run(_)
            | Step::Replace(_)
            | Step::Publish { .. }
            | Step::AwaitVote(_)
            | Step::RenewUntilPublished(_) => LOST_ANSWER,
        }
    }

    /// What an attempt waits for that writes in no other slot.
    fn durability_of_reads(&mut self, holder: &LockHolder) -> Durability {
        let context = &self.env.context;
        let is_independent = self.replicas.knows_of_disk_trouble(context)
            && holder.writes.records.is_empty()
            && !self.replicas.has_pending_change(context, self.slot, &holder.footprint());
        if is_independent { Durability::None } else { Durability::Committed }
    }

    /// Keeps an attempt's locks until it has published its messages to `channels`.
    fn keep_locks(
        &mut self,
        head: &SlotRequestHeader,
        id: AttemptId,
        channels: Vec<ChannelName>,
        requester: Requester,
    ) {
        let now = self.env.context.now.moment;
        let Some(holder) = self.locks().holder(id) else {
            return self.end_step(head, requester, (Lost, Durability::None), None);
        };
        if holder.release == Release::AtLastStep {
            (holder.release, holder.active_at) = (Release::AfterMessages, now);
            holder.messages = Some(Loss::new(channels, now).into());
        }
        let answer = [Done.encode(), &leadership(self.replicas, self.slot).encode()].concat();
        reply_after_earlier_messages(self.replicas, self.env, self.slot, requester, &answer);
    }

    fn abort(&mut self, id: AttemptId) {
        self.cancel_lock_wait(id);
        self.remove_empty_intent(id);
        let Some(holder) = self.unlock(id) else { return };
        self.undo_uses(&holder.savepoints);
        if holder.decision_slot.is_some() {
            self.mutate(|keyspace| stored::remove_intent(keyspace, id));
        }
    }

    fn apply_intent(&mut self, id: AttemptId) -> StepAnswer {
        self.remove_empty_intent(id);
        // Other locks without an intent come from a late step.
        if !self.is_publishing(id)
            && let Some(holder) =
                self.end_attempt(id).filter(|holder| holder.decision_slot.is_some())
        {
            self.apply_writes(holder, |keyspace| stored::remove_intent(keyspace, id));
        }
        Done
    }

    fn release_kept_locks(&mut self, id: AttemptId) -> StepAnswer {
        if self.is_publishing(id) {
            self.unlock(id);
        } else if let Some(holder) = self.locks().holder(id) {
            holder.release = Release::AtLastStep;
        }
        Done
    }

    fn has_decision(&self, id: AttemptId) -> bool {
        Locks::of(&self.replicas.local_slots[self.slot_index])
            .is_some_and(|locks| locks.has_decision(id))
    }

    /// Whether an attempt has ended here, and only waits for its messages.
    fn is_publishing(&mut self, id: AttemptId) -> bool {
        self.locks().holder(id).is_some_and(|holder| holder.release == Release::Pending)
    }

    /// Removes an attempt at its last step. Its locks stay if it has messages to publish.
    fn end_attempt(&mut self, id: AttemptId) -> Option<LockHolder> {
        let mut holder = self.unlock(id)?;
        if holder.release == Release::AfterMessages {
            let kept = holder.take_locks(self.env.context.now.moment);
            self.locks().holders.push(kept);
        }
        Some(holder)
    }

    /// Stores an attempt's writes as an intent. Returns false if the slot has lost any of its
    /// steps.
    fn prepare(&mut self, id: AttemptId, step_count: u32, decision_slot: Slot) -> bool {
        let now = self.env.context.now.moment;
        let Some(holder) = self.locks().holder(id) else {
            return self.locks().empty_intent(id).is_some();
        };
        if holder.decision_slot.is_some() {
            return true;
        }
        if holder.steps.len() != step_count as usize {
            return false;
        }
        (holder.decision_slot, holder.active_at) = (Some(decision_slot), now);
        holder.writes.release_savepoints();
        let intent = stored::encode_intent(decision_slot, &holder.writes.records);
        // `Commit` follows this step, so it cannot run in an earlier era than the route's.
        let era = self.env.context.is_cache().then(|| self.replicas.routes.get(decision_slot).era);
        self.mutate(|keyspace| {
            stored::put_intent(keyspace, id, &intent);
            era.inspect(|era| stored::put_decision_era(keyspace, id, *era));
        });
        true
    }

    /// Applies an attempt's writes, in one change with the decision for the `prepared` slots.
    fn commit(&mut self, holder: LockHolder, prepared: Vec<Slot>) -> Durability {
        let (id, active_at) = (holder.id, self.env.context.now.moment);
        debug_assert!(!self.has_decision(id), "an attempt commits once");
        let marker = self.begin_marker(id);
        let mark = |keyspace: &mut Keyspace<'_>| {
            if let Some((key, channels)) = marker {
                key.store(keyspace, channels);
            }
        };
        if prepared.is_empty() {
            self.apply_writes(holder, mark);
            return Durability::Committed;
        }
        let is_staged = holder.is_staged();
        self.apply_writes(holder, |keyspace| {
            if is_staged {
                stored::remove_intent(keyspace, id);
            }
            stored::put_decision(keyspace, id, &prepared);
            mark(keyspace);
        });
        self.locks().decisions.push(Decision { id, prepared, active_at });
        Durability::Synced
    }

    /// The marker that an attempt's commit must store, if the attempt has messages to publish.
    fn begin_marker(&mut self, id: AttemptId) -> Option<(MarkerKey, Vec<ChannelName>)> {
        let mut holders = Locks::of(&self.replicas.local_slots[self.slot_index])?.holders.iter();
        let messages = holders.find(|holder| holder.id == id)?.messages.as_ref()?;
        let channels = are_markers_in_use(&self.env.context).then(|| messages.channels())?;
        let (key, changed_at) = (MarkerKey::of_attempt(id), messages.at);
        let markers = &mut self.replicas.observers.publications.markers;
        markers.await_deletion(&mut self.env.context, (self.slot, key.clone()), changed_at);
        Some((key, channels))
    }

    /// Applies an attempt's records, and calls `and`, as one change. Publishes their events.
    fn apply_writes(
        &mut self,
        LockHolder { mut writes, events, lookups, savepoints, created_at, .. }: LockHolder,
        and: impl FnOnce(&mut Keyspace<'_>),
    ) {
        writes.release_savepoints();
        replace::sample_calls(&mut self.env.context, savepoints);
        lookups.add_to(&mut self.env.context.counters.key_hits_and_misses);
        let (mut applied, has_lost_events) = (Ok(()), events.is_none());
        self.mutate(|keyspace| {
            applied = keyspace.apply_records(&writes.records);
            keyspace.report_again(events.unwrap_or_default());
            and(keyspace);
        });
        if has_lost_events && self.replicas.scratch.changes.events.classes.is_some() {
            self.replicas.observers.publications.report_lost_events(created_at);
        }
        if applied.is_err() {
            debug_assert!(false, "the keys of the records were locked");

            let (slot, context) = (self.slot, &mut self.env.context);
            context.counters.slots_with_data_loss += 1;
            context.warn(format!("DATA LOST: a transaction's writes do not fit slot {slot}"));
        }
    }

    pub(crate) fn mutate(&mut self, change: impl FnOnce(&mut Keyspace<'_>)) {
        self.replicas.mutate_and_replicate(self.env, self.slot_index, change);
    }

    pub(crate) fn local_slot(&mut self) -> &mut LocalSlot {
        &mut self.replicas.local_slots[self.slot_index]
    }

    pub(crate) fn tables(&self) -> &Tables {
        &self.replicas.local_slots[self.slot_index].table
    }

    pub(crate) fn locks(&mut self) -> &mut Locks {
        locks_mut(self.replicas, self.slot_index)
    }

    pub(crate) fn unlock(&mut self, id: AttemptId) -> Option<LockHolder> {
        unlock(self.replicas, self.slot_index, id)
    }

    /// Why an attempt cannot store its writes, if so. A full disk still takes deletions.
    fn write_refusal(&mut self, id: AttemptId) -> Option<&'static str> {
        let fault = self.replicas.disk_fault(self.env, self.slot);
        let fault = fault.filter(|fault| *fault != DiskFault::Full || !self.only_deletes(id));
        fault.map(DiskFault::text).or_else(|| self.replicas.read_only_error(&self.env.context))
    }

    fn only_deletes(&mut self, id: AttemptId) -> bool {
        let holder = self.locks().holder(id);
        let mut records = holder.map_or(&[][..], |holder| &holder.writes.records);
        std::iter::from_fn(|| records::take_next(&mut records).ok()?)
            .all(|(_, record)| matches!(record, Record::Delete(_) | Record::Clear))
    }
}

/// What a slot has stored for an attempt, and cannot finish by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Unresolved {
    /// Prepared writes in `slot`, whose outcome only `decision_slot` knows.
    Intent { id: AttemptId, slot: Slot, decision_slot: Slot },
    /// A staged intent in `slot`, which commits if the `other_slots` have their intents.
    Staged { id: AttemptId, slot: Slot, other_slots: Vec<Slot> },
    /// A commit recorded in `slot`, which the `prepared` slots may not have applied yet.
    Decision { id: AttemptId, slot: Slot, prepared: Vec<Slot> },
}

impl Participants {
    /// Releases the locks whose coordinator seems to be gone, and deletes unused hidden keys.
    /// Returns the intents and decisions that have waited long enough for their coordinator. The
    /// shard then resolves each in a task: see `coordinator::resolution`.
    pub(crate) fn tick(&mut self, replicas: &mut Replicas, env: &mut ShardEnv) -> Vec<Unresolved> {
        let (now, mut unresolved, mut locked_count) = (env.context.now.moment, Vec::new(), 0);
        self.record_bytes = 0;
        for slot in replicas.locked_slots.take() {
            let slot_index = replicas.slot_index(slot);
            let transition = &mut replicas.local_slots[slot_index].transition_state;
            let Some(locks) = Locks::of_mut(transition).filter(|locks| !locks.is_empty()) else {
                continue;
            };
            locked_count += u64::from(!locks.holders.is_empty());

            self.record_bytes +=
                locks.holders.iter().map(|holder| holder.writes.records.len()).sum::<usize>();
            list_unresolved(locks, slot, now, &mut unresolved);
            let abandoned = locks.holders.iter().filter(|holder| is_abandoned(holder, env));
            let abandoned: Vec<_> = abandoned.map(|holder| holder.id).collect();
            replicas.locked_slots.insert(slot);
            // A later transaction could now publish before the messages of these locks.
            for id in abandoned {
                Path::AbandonedLocks.count();
                if let Some(LockHolder {
                    release: Release::Pending, messages: Some(loss), ..
                }) = unlock(replicas, slot_index, id)
                {
                    replicas.observers.publications.report_lost_messages(&mut env.context, *loss);
                }
            }
            hidden_keys::remove_unused(replicas, env, slot_index);
            replicas.local_slots[slot_index].free_idle_transition();
        }
        env.context.own_shared_counters().transactions.locked_slots.set(locked_count);
        unresolved
    }
}

/// Lists what a slot has stored for too long. A slot with an intent has promised to commit if told
/// so, and can only ask for the outcome. Empty intents and decisions lock nothing, but stay stored.
fn list_unresolved(locks: &mut Locks, slot: Slot, now: Moment, unresolved: &mut Vec<Unresolved>) {
    let is_due = |active_at: &mut Moment| {
        let is_due = now.since(*active_at) >= RESOLUTION_INTERVAL;
        *active_at = if is_due { now } else { *active_at };
        is_due
    };
    for holder in &mut locks.holders {
        if let Some(decision_slot) = holder.decision_slot
            && is_due(&mut holder.active_at)
        {
            let (id, other_slots) = (holder.id, holder.staged_slots.clone());
            unresolved.push(if holder.is_staged() {
                Unresolved::Staged { id, slot, other_slots }
            } else {
                Unresolved::Intent { id, slot, decision_slot }
            });
            holder.on_resolution();
        }
    }
    for EmptyIntent { id, decision_slot, active_at, .. } in &mut locks.empty_intents {
        if is_due(active_at) {
            unresolved.push(Unresolved::Intent { id: *id, slot, decision_slot: *decision_slot });
        }
    }
    for Decision { id, prepared, active_at } in &mut locks.decisions {
        if is_due(active_at) {
            unresolved.push(Unresolved::Decision { id: *id, slot, prepared: prepared.clone() });
        }
    }
}

/// Whether the slot releases these locks by itself, which it may as long as it has no intent.
fn is_abandoned(holder: &LockHolder, env: &ShardEnv) -> bool {
    let is_idle = env.context.now.moment.since(holder.active_at) >= IDLE_LOCK_TIMEOUT;
    // Messages can be on their way without their coordinator.
    let needs_coordinator = holder.release != Release::Pending;
    holder.decision_slot.is_none()
        && (is_idle || needs_coordinator && is_coordinator_gone(env, holder.id))
}

/// Whether the node that coordinates an attempt has left, has stopped, or is cut off.
fn is_coordinator_gone(env: &ShardEnv, id: AttemptId) -> bool {
    let node = id.node();
    node != env.context.me && (!env.peers.contains(node) || env.peers.is_cut_off(node))
}
