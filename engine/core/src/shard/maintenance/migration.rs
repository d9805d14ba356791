//! Slot migration: moves replicas and leadership toward the target placement.
//!
//! Each leader compares its slot's replicas with the target and takes one step at a time, within a
//! budget of slots and bytes, and at the [pace](crate::pace) that the clients tolerate. An *urgent*
//! migration does not wait for others: the slot has fewer replicas than it could have, or one of
//! its nodes is leaving. A slot in which a write waits for a second voter is *expedited*: it waits
//! for neither the rate limits nor a stable ring.

pub(crate) mod budget;
mod diff;
mod first_replicas;
mod handovers;
mod leave_order;
mod queue;
mod remaining;
mod snapshots;
mod window;

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::{Group, Presence, Step};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::pace::Pace;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::backup::leader::pauses_transfers;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::first_replica::{FirstReplica, is_stopping};
use crate::simulation::Path;
use budget::{MigrationBudget, Priority};
use first_replicas::FirstReplicas;
use queue::MigrationQueue;
use snapshots::SnapshotSender;

/// Limit on the slots that one turn checks for migration: a few tenths of a millisecond.
const CHECKS_PER_TURN_MAX: usize = 256;

/// The interval at which migrating slots take their steps. Batching lets many slots share turns,
/// frames and system calls, which saves a third of the work per key. A longer interval saves no
/// more, and makes clients wait longer.
const STEP_INTERVAL: Duration = Duration::from_millis(2);

/// The slot migrations of a shard, both in progress and queued.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    in_progress: Vec<Slot>,
    /// The migrations in progress that are expedited.
    expedited: SlotSet,
    /// The slot number at which the round-robin search for the next slot to expedite starts.
    next_to_expedite: usize,
    /// The slot index at which [`Self::start_handovers`] continues.
    next_to_hand_over: usize,
    handovers_started_at: Moment,
    /// When a recorder should have read the slots again that this shard has handed over.
    rescans_end_at: Moment,
    pub(crate) queue: MigrationQueue,
    pub(super) snapshots: SnapshotSender,
    /// The step limit, if one was given.
    steps_per_second: Option<u64>,
    /// When the migrating slots take their next steps.
    next_steps_at: Moment,
    /// The shard has had a turn since the last steps, so input may have arrived that enables more.
    had_turn_since_last_steps: bool,
}

impl Migrations {
    /// Applies this shard's share of the budget of a node with `shards` shards.
    pub(crate) fn set_budget(&mut self, budget: MigrationBudget, shards: u16) {
        let share = budget.shard_share(shards);
        self.queue.concurrent_slots_max = share.slots_max as usize;
        self.snapshots.set_rate(share.bytes_per_second);
        self.steps_per_second = Some(share.steps_per_second);
    }

    /// Replaces the budget's step limit by the default, which an idle cluster exceeds.
    pub(crate) fn use_default_step_limit(&mut self) {
        self.steps_per_second = None;
    }

    /// Sets the rate limits for this pace. A step limit of 0 turns the pace off.
    fn apply_pace(&mut self, pace: Pace) {
        let default = if pace == Pace::Idle { 0 } else { MigrationBudget::STEPS_PER_SECOND };
        let rates = pace.rates().filter(|_| self.steps_per_second != Some(0));
        let (steps, bytes) = rates.map_or((0, 0), |it| (it.steps, it.bytes));
        self.queue.set_step_rates(self.steps_per_second.unwrap_or(default), steps);
        self.snapshots.set_yielding_rate(bytes);
    }

    /// The number of migrations in progress.
    #[inline]
    pub(crate) fn in_progress(&self) -> usize {
        self.in_progress.len()
    }

    /// Marks a slot for a check if it should be migrating but is not.
    pub(super) fn mark_if_misplaced(&self, slots: &mut Replicas, env: &ShardEnv, slot: Slot) {
        let is_misplaced =
            slots.next_migration_step(env, slot).is_some_and(|step| step != Step::Settled);
        if is_misplaced && !self.in_progress.contains(&slot) {
            slots.pending_checks.slots_to_check_for_migration.insert(slot);
        }
    }

    /// Makes further replicas wait again, because another member has begun to leave or to stop.
    pub(super) fn expect_first_replicas(&mut self) {
        self.queue.first_replicas = FirstReplicas::default();
    }

    /// Decides whether this shard waits for other leaving nodes.
    pub(super) fn check_leave_order(&mut self, slots: &Replicas, env: &ShardEnv) {
        self.queue.leave_order.check_if_due(slots, env);
        if !self.queue.slots_awaiting_unreachable_node.is_empty() {
            self.queue.first_replicas.check_if_due(slots, env);
        }
    }

    /// Queues the slots marked for migration, and takes the steps that are due. Returns whether a
    /// migration has ended.
    #[inline]
    pub(super) fn run(&mut self, slots: &mut Replicas, env: &mut ShardEnv) -> bool {
        if !slots.pending_checks.slots_to_check_for_migration.is_empty()
            && env.context.target.settled
        {
            self.queue_marked_slots(slots, env);
        }
        (self.is_busy(slots) || self.queue.has_startable_migration())
            && self.advance_and_start_migrations(slots, env)
    }

    /// Whether a migration is in progress, or a write waits for a second voter.
    #[inline]
    fn is_busy(&self, slots: &Replicas) -> bool {
        !self.in_progress.is_empty() || !slots.pending_checks.awaiting_second_voter.is_empty()
    }

    /// At most once per step interval: starts migrations within the limits, takes their next steps,
    /// and sends snapshot chunks. Returns whether a migration has ended.
    #[inline(never)]
    fn advance_and_start_migrations(&mut self, slots: &mut Replicas, env: &mut ShardEnv) -> bool {
        let now = env.context.now.moment;
        self.had_turn_since_last_steps = now < self.next_steps_at;
        if self.had_turn_since_last_steps {
            return false;
        }
        self.next_steps_at = now + STEP_INTERVAL;
        self.apply_pace(env.context.conditions.pace);
        self.start_for_waiting_writes(slots, env);
        if env.context.target.settled {
            self.start_migrations(slots, env);
        }
        let before = self.in_progress.len();
        for index in (0..before).rev() {
            let slot = self.in_progress[index];
            if !self.advance_slot(slots, env, slot) {
                self.in_progress.swap_remove(index);
                let step = slots.next_migration_step(env, slot);
                self.queue.remaining.update(slots, env, slot, step);
                self.snapshots.forget(slot);
                self.expedited.remove(slot);
            }
        }
        self.snapshots.begin_turn(slots);
        // Rotate the order, so that a large slot does not starve the others.
        let first = self.in_progress.len().min(1);
        self.in_progress.rotate_left(first);
        for &slot in &self.in_progress {
            self.snapshots.send(slots, env, slot, self.expedited.contains(slot));
        }
        if self.snapshots.is_turn_exhausted() {
            self.next_steps_at = now + STEP_INTERVAL / 2;
        }
        self.in_progress.len() < before
    }

    /// Checks up to `CHECKS_PER_TURN_MAX` marked slots, and queues those that should migrate, by
    /// priority or as blocked.
    #[inline(never)]
    fn queue_marked_slots(&mut self, slots: &mut Replicas, env: &ShardEnv) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let Some(slot) = slots.pending_checks.slots_to_check_for_migration.pop() else {
                return;
            };
            let step = slots.next_migration_step(env, slot);
            self.queue.remaining.update(slots, env, slot, step);
            let step = step.filter(|step| *step != Step::Settled);
            let Some(step) = step.filter(|_| !self.in_progress.contains(&slot)) else { continue };
            if self.is_blocked(slots, env, slot, step) {
                self.queue.slots_awaiting_unreachable_node.push(slot);
                continue;
            }
            let priority = priority_of(slots, env, slot);
            if !priority.is_urgent() && step == Step::Wait && is_affected_by_handovers(env, slot) {
                // This may be a handover, which does not count as rebalancing.
                self.queue.slots_awaiting_unreachable_node.push(slot);
            } else {
                self.queue.insert(slot, priority);
            }
        }
    }

    /// Starts migrations of slots in which writes wait. These have their own concurrency limit.
    fn start_for_waiting_writes(&mut self, slots: &mut Replicas, env: &ShardEnv) {
        for _ in 0..CHECKS_PER_TURN_MAX {
            let awaiting_voter = &mut slots.pending_checks.awaiting_second_voter;
            let next = awaiting_voter
                .first_from(self.next_to_expedite)
                .or_else(|| awaiting_voter.first_from(0));
            let Some(slot) =
                next.filter(|_| self.expedited.len() < self.queue.concurrent_slots_max)
            else {
                return;
            };
            awaiting_voter.remove(slot);
            self.next_to_expedite = slot.index() + 1;
            let can_go = |step| step != Step::Settled && !self.is_blocked(slots, env, slot, step);
            if (slots.lacks_second_voter(slot)
                || slots.group(slot).is_some_and(Group::needs_snapshot_to_commit))
                && slots.next_migration_step(env, slot).is_some_and(can_go)
            {
                self.expedited.insert(slot);
                self.queue.remove(slot);
                if !self.in_progress.contains(&slot) {
                    self.in_progress.push(slot);
                }
            }
        }
    }

    /// Starts queued migrations. Each priority has its own concurrency limit, so that slow,
    /// rate-limited migrations do not delay urgent ones.
    fn start_migrations(&mut self, slots: &Replicas, env: &ShardEnv) {
        if !self.queue.has_startable_migration() {
            return;
        }
        if env.context.is_cache() && is_stopping(&env.context) {
            // The keys that are still here at the end of `--drain` are lost.
            self.queue.refill_steps();
        }
        let mut counts = [0; Priority::ALL.len()];
        for slot in self.in_progress.iter().filter(|slot| !self.expedited.contains(**slot)) {
            counts[priority_of(slots, env, *slot) as usize] += 1;
        }
        self.queue.start_queued_migrations(counts, env.context.now.moment, &mut self.in_progress);
    }

    /// Takes steps of one slot until it has to wait for an answer. Returns false if no steps
    /// remain, or if the next step needs an unreachable node: that may take long, and must not
    /// delay migrations to other nodes.
    fn advance_slot(&mut self, slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) -> bool {
        let is_expedited = self.expedited.contains(slot);
        loop {
            let Some(step) = slots.next_migration_step(env, slot) else { return false };
            match step {
                Step::Settled => return false,
                step if self.is_blocked(slots, env, slot, step) => {
                    self.queue.slots_awaiting_unreachable_node.push(slot);
                    return false;
                }
                Step::Wait | Step::Resync(_) => return true,
                // The slot has its replicas, so let the next one start. The leader transfer can
                // wait.
                Step::Transfer(_) if is_expedited && !env.context.target.settled => return false,
                Step::Learn(_) | Step::Promote(_) | Step::Transfer(_)
                    if !env.context.target.settled && !is_expedited =>
                {
                    return true;
                }
                Step::Transfer(_) if !is_expedited && pauses_transfers(slots, &env.context) => {
                    return true;
                }
                Step::Learn(node) if !slots.request_admission(env, slot, node) => return true,
                step => {
                    self.queue.remaining.update(slots, env, slot, Some(step));
                    self.take_step(slots, env, slot, step);
                }
            }
        }
    }

    /// Takes a step that is possible now. A successor gets the reserved vote instead of becoming a
    /// learner.
    fn take_step(&mut self, slots: &mut Replicas, env: &mut ShardEnv, slot: Slot, step: Step) {
        let (slot_index, has_wal) = (slots.slot_index(slot), slots.feed.disk.is_some());
        let successor = slots.successor(env, slot_index).filter(|node| step == Step::Learn(*node));
        let has_its_data = |node| has_wal && !env.context.members.roll.wiped.contains(&node);
        if matches!(step, Step::Learn(_)) && !successor.is_some_and(has_its_data) {
            self.queue.charge_new_replica(priority_of(slots, env, slot), env.context.now.moment);
        }
        slots.pending_checks.slots_to_check_for_retransmit.insert(slot);
        if !(successor.is_some() && slots.transfer_vote_to_successor(env, slot_index)) {
            slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
                if has_wal && matches!(step, Step::Reserve { .. }) {
                    group.retain_backlog();
                }
                group.take_step(step, out);
            });
        }
    }

    /// Whether a step needs a node that is unreachable now, or comes too early.
    fn is_blocked(&self, slots: &Replicas, env: &ShardEnv, slot: Slot, step: Step) -> bool {
        let must_wait = match step {
            Step::Transfer(to) if self.is_transfer_blocked(slots, env, slot, to) => true,
            Step::Transfer(_) if handovers::would_lose_events(slots, env, slot) => true,
            // After an outage most slots change their leader, and none serves while its votes
            // queue.
            Step::Transfer(_) => {
                slots.stores_votes()
                    && !env.context.target.leaving
                    && env.peers.has_queued_messages()
            }
            Step::Learn(_) | Step::Remove(_) if self.awaits_first_replicas(slots, env, slot) => {
                true
            }
            Step::Learn(node) if slots.is_admission_deferred(env, slot, node) => true,
            Step::Learn(node) if slots.awaits_vote_transfer(env, slot, node) => true,
            Step::Learn(node) | Step::Resync(node) | Step::Promote(node) => {
                slots.presence_for_migration(env, slot, node) == Presence::Away
            }
            // The slot stops serving with this step, so wait for a follower that is only slow.
            Step::Reserve { informs: true, .. } => {
                let Context { members, me, .. } = &env.context;
                let owners = slots.target_replica_nodes(env, slot);
                owners.iter().any(|owner| owner != me && !members.is_down(*owner))
            }
            // Voters that keep their vote may be down for days.
            Step::Wait => slots.stores_votes() && !slots.reaches_majority(env, slot),
            Step::Remove(node) => is_replacement_unlinked(slots, env, slot, node),
            Step::Settled | Step::Reserve { .. } => false,
        };
        must_wait || !slots.has_disks_for_step(env, slot, step)
    }

    /// Whether a slot has its first new replica, and other slots may still lack theirs.
    fn awaits_first_replicas(&self, slots: &Replicas, env: &ShardEnv, slot: Slot) -> bool {
        let waits = !self.queue.first_replicas.have_ended
            && slots.first_replica(env, slot) == Some(FirstReplica::Leads);
        Path::AwaitedFirstReplicas.count_if(waits);
        waits
    }

    /// Whether `to` could fail to take over, or has only just transferred the slot here.
    fn is_transfer_blocked(
        &self,
        slots: &Replicas,
        env: &ShardEnv,
        slot: Slot,
        to: NodeId,
    ) -> bool {
        self.queue.was_transferred_from(slot, to)
            || slots.presence_for_migration(env, slot, to) == Presence::Away
            || slots.group(slot).is_some_and(|group| !slots.can_win(env, group, to))
            || !slots.has_disks_for_step(env, slot, Step::Transfer(to))
    }

    /// When migrations next have work. `resume` is the deadline of the retransmissions.
    pub(crate) fn deadline(&self, slots: &Replicas, context: &Context, resume: Moment) -> Moment {
        let now = context.now.moment;
        if self.is_busy(slots) {
            // Migrations that send little data are driven by the answers of other nodes.
            let throttled_until =
                self.snapshots.throttled_until(now).filter(|_| !self.had_turn_since_last_steps);
            return throttled_until
                .map_or(self.next_steps_at, |until| until.max(self.next_steps_at).min(resume));
        }
        if !context.target.settled {
            resume
        } else if !slots.pending_checks.slots_to_check_for_migration.is_empty() {
            now
        } else if self.queue.has_startable_migration() {
            self.queue.next_start_at().max(self.next_steps_at).min(resume)
        } else {
            resume
        }
    }
}

/// The priority of a slot that is led here.
fn priority_of(slots: &Replicas, env: &ShardEnv, slot: Slot) -> Priority {
    let wanted = slots.target_replica_nodes(env, slot).len();
    let lacks_replicas = |counts: fn(Presence) -> bool| {
        let counts = |node| counts(env.node_availability(node));
        slots.group(slot).map_or(0, |group| group.reachable_replicas(&counts)) < wanted
    };
    if !env.context.target.leaving && !lacks_replicas(|it| it == Presence::Here) {
        Priority::Balance
    } else if slots.first_replica(env, slot).is_some_and(|it| it != FirstReplica::Leads)
        // A leave yields to clients, but its repairs must not.
        && (is_stopping(&env.context) || !lacks_replicas(|it| it != Presence::Away))
    {
        Priority::FirstReplica
    } else if lacks_replicas(|it| it != Presence::Away) {
        Priority::Repair
    } else {
        Priority::Leave
    }
}

/// Whether a voter would leave before its replacement votes, which runs but has no link to this
/// node. This leader may be the faulty one, and the others would have no majority without it.
fn is_replacement_unlinked(slots: &Replicas, env: &ShardEnv, slot: Slot, voter: NodeId) -> bool {
    let (members, target) = (&env.context.members, slots.target_replica_nodes(env, slot));
    let is_unlinked = |node| {
        !env.peers.is_reachable(node)
            && members.node(node).is_some_and(|it| it.state == State::Alive)
    };
    members.is_leaving(voter)
        && slots.group(slot).map(Group::config).is_some_and(|config| {
            config.has_voter(voter)
                && config.voters.len() <= target.len()
                && target.iter().any(|node| !config.has_voter(*node) && is_unlinked(*node))
        })
}

fn is_affected_by_handovers(env: &ShardEnv, slot: Slot) -> bool {
    env.context.conditions.leadership.affects(slot, env.context.target.placement.owners(slot))
}
