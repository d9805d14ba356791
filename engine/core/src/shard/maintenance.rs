//! Background jobs over a shard's slots: elections, migration, recovery, expiry and statistics.
//!
//! Each job does about a millisecond of work in a turn, and reports when it needs the next turn.

mod census;
mod comparisons;
mod defrag;
mod directory;
mod elections;
mod expiry;
mod largest_slot;
pub(crate) mod migration;
mod recovery;
mod replication_lag;
mod retransmits;
pub(super) mod route_digests;
pub(crate) mod scrub;

use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::{Body, DiskInfo, SlotMessage};
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::context::losses::Loss;
use crate::shard::context::members::Members;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::peers::silence::LivenessChanges;
use crate::shard::protocol::replica::{PollMessage, ReplicaMessage};
use crate::shard::replicas::first_replica::may_change_last_replicas;
use crate::shard::replicas::pending_checks::ReplicaEvent;
use census::Census;
use census::slot_count::SlotCounter;
use defrag::Defrag;
use directory::DirectorySweep;
use elections::Elections;
use expiry::Expiry;
use largest_slot::LargestSlot;
use migration::Migrations;
use recovery::poll::RecoveryPolls;
use recovery::quorum_loss::QuorumLossRecovery;
use replication_lag::ReplicationLag;
use retransmits::Retransmits;
use route_digests::RouteDigestSender;
use scrub::Scrub;

/// How often a shard checks whether all its commits need fsyncs, which may visit every slot.
const FSYNC_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The background jobs of one shard.
#[derive(Debug)]
pub(crate) struct Maintenance {
    /// Plans when the replicas of leaderless slots campaign.
    elections: Elections,
    pub(crate) migrations: Migrations,
    retransmits: Retransmits,
    replication_lag: ReplicationLag,
    /// Recovers slots that have lost their quorum for good, where replicas are only in memory.
    quorum_loss: QuorumLossRecovery,
    /// Recovers leaderless slots whose replicas may be on disk, by asking every member.
    polls: RecoveryPolls,
    route_digest_sender: RouteDigestSender,
    /// Counts the slots by the health of their replicas, for status and metrics.
    census: Census,
    /// Counts the slots that are held here, held only here, missing here, or have no known leader.
    pub(crate) slot_counter: SlotCounter,
    largest_slot: LargestSlot,
    expiry: Expiry,
    /// Removes former nodes from the subscription directory.
    directory_sweep: DirectorySweep,
    defrag: Defrag,
    next_fsync_check_at: Moment,
    pub(crate) scrub: Scrub,
}

impl Maintenance {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            elections: Elections::default(),
            migrations: Migrations::default(),
            retransmits: Retransmits::new(now),
            replication_lag: ReplicationLag::default(),
            quorum_loss: QuorumLossRecovery::default(),
            polls: RecoveryPolls::default(),
            route_digest_sender: RouteDigestSender::new(now),
            census: Census::default(),
            slot_counter: SlotCounter::default(),
            largest_slot: LargestSlot::default(),
            expiry: Expiry::new(),
            directory_sweep: DirectorySweep::default(),
            next_fsync_check_at: now,
            defrag: Defrag::new(),
            scrub: Scrub::new(),
        }
    }

    /// Speeds up a test that reads no report. While slots lack a leader, as nearly all do in unit
    /// tests, a census is always due.
    #[cfg(test)]
    pub(crate) fn postpone_census(&mut self) {
        self.census.postpone();
    }

    /// Handles a membership change: recovery reacts to it, and the migrations that it may affect
    /// are checked again. `before` is the previous membership.
    pub(crate) fn on_members_changed(
        &mut self,
        slots: &mut Replicas,
        context: &Context,
        before: &Members,
    ) {
        let Members { majority, gone, over, .. } = &*context.members;
        if (&before.majority, &before.gone, &before.over) != (majority, gone, over) {
            self.quorum_loss.record_all_quorum_losses(slots, context);
        }
        if before.roll != context.members.roll {
            self.polls.cancel_all();
        }
        if context.target.leaving || may_change_last_replicas(before, &context.members) {
            slots.pending_checks.needs_recount.extend(slots.partition.slots());
        }
        let to_check = &mut slots.pending_checks.slots_to_check_for_migration;
        self.migrations.queue.recheck_priorities(to_check);
        // A leaving member that was a suspect is leaving again, with no new target placement.
        let starts_leaving = |id| context.members.is_leaving(id) && !before.is_leaving(id);
        if context.members.nodes.iter().any(|node| starts_leaving(node.id))
            || !context.members.stopping.is_subset(&before.stopping)
        {
            self.migrations.expect_first_replicas();
            to_check.extend(slots.partition.slots());
        }
    }

    /// Handles a new target placement: empties the migration queue, records quorum losses, and
    /// marks all slots for a check.
    pub(crate) fn on_target_changed(&mut self, slots: &mut Replicas, env: &ShardEnv) {
        self.migrations.queue.clear();
        self.migrations.check_leave_order(slots, env);
        self.quorum_loss.record_all_quorum_losses(slots, &env.context);
        slots.mark_all_for_check(env);
    }

    /// Inspects a replication message before the local replica gets it. Returns true if the message
    /// is consumed here, and must not reach the replica. Also records an incoming leader transfer,
    /// so that it is not reversed at once, and an incoming vote.
    #[inline]
    pub(crate) fn intercept_message(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        from: NodeId,
        message: &SlotMessage,
        info: DiskInfo,
    ) -> bool {
        let mut poll = None;
        match ReplicaMessage::decode(message, self.polls.is_polling()) {
            ReplicaMessage::Consensus(Body::Stand(_)) => {
                self.migrations.queue.record_transfer(message.slot, from, env.context.now.moment);
                self.elections.on_resignation(message.slot, (message.era, message.term));
            }
            ReplicaMessage::Consensus(&Body::Canvass { given_up, .. }) if given_up.0 > 0 => {
                self.elections.on_resignation(message.slot, (message.era, given_up));
            }
            ReplicaMessage::Consensus(&Body::Vote { pre }) => {
                self.elections.on_vote(message.slot, pre);
            }
            ReplicaMessage::Consensus(_) => {}
            ReplicaMessage::Poll(poll_message, number) => {
                if matches!(poll_message, PollMessage::StatusQuery(_)) {
                    slots.end_read_lease_for(message.slot);
                }
                poll = Some((poll_message, number));
            }
            ReplicaMessage::Comparison(decoded) => {
                self.on_comparison(slots, env, from, message, decoded);
                return true;
            }
        }
        if self.quorum_loss.awaits_answers() {
            self.quorum_loss.receive_message(slots, from, message);
        }
        poll.is_some_and(|it| self.polls.receive_message(slots, env, (from, message, info), it))
    }

    /// Handles the queued events of replicas.
    pub(crate) fn handle_replica_events(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        for (slot, event) in std::mem::take(&mut slots.pending_checks.events) {
            match event {
                ReplicaEvent::Leaderless => self.elections.on_leader_lost(slots, env, slot),
                ReplicaEvent::Voted => self.elections.postpone_campaign(slots, &env.context, slot),
                ReplicaEvent::UndecodableRecords => {
                    env.context.record_loss(Loss::Undecodable, slot, 0);
                }
                ReplicaEvent::UnverifiedSuccessor(node) => {
                    if let Some(group) = slots.group(slot) {
                        self.quorum_loss.record_unverified_successor(group, node, now);
                    }
                    env.context.record_loss(Loss::UnverifiedSuccessor, slot, 0);
                }
                ReplicaEvent::ElectionWithoutVoter => {
                    env.context.record_loss(Loss::ElectionWithoutVoter, slot, 0);
                }
                // A node that recovers from a lost quorum has polled this one first, and holds at
                // least as much.
                ReplicaEvent::TakenOver { .. }
                    if self.quorum_loss.is_quorum_known_lost(slot) || self.polls.has_poll(slot) => {
                }
                ReplicaEvent::TakenOver { keys } | ReplicaEvent::OverwrittenBySnapshot { keys } => {
                    env.context.record_loss(Loss::TakenOver, slot, keys);
                }
            }
        }
    }

    /// Runs the periodic checks: silent nodes, defragmentation, census, recovery polls and route
    /// digests. Schedules elections and expiry for [`Self::continue_due_jobs`].
    pub(crate) fn tick(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        liveness_changes: &LivenessChanges,
    ) {
        if slots.stores_votes() {
            self.elections.tick_as_durable_voter(slots, env);
        } else {
            self.elections.tick();
        }
        slots.store_votes_if_allowed(&env.context);
        if self.next_fsync_check_at <= env.context.now.moment {
            self.next_fsync_check_at = env.context.now.moment + FSYNC_CHECK_INTERVAL;
            slots.update_required_fsyncs(&env.context);
        }
        self.defrag.start_if_fragmented(&env.context);
        for node in &liveness_changes.no_longer_silent {
            slots.mark_slots_shared_with(*node);
        }
        let silent = &liveness_changes.newly_silent_or_removed;
        if !silent.is_empty() {
            slots.fsync_after_peer_failure();
            for slot_index in 0..slots.local_slots.len() {
                self.elections.on_nodes_silent(slots, env, slot_index, silent);
            }
        }
        self.continue_census(slots, env);
        self.migrations.start_handovers(slots, env);
        self.migrations.check_leave_order(slots, env);
        env.context.report.migrations = self.migrations.queue.remaining.totals();
        env.context.report.largest_slot = self.largest_slot.scan(slots, &env.context);
        slots.tick_admissions(env);
        slots.tick_reservations(&mut env.context, &self.slot_counter.refused);
        self.polls.scan_next_part(slots, env);
        self.route_digest_sender.send_if_due(slots, env);
        self.directory_sweep.tick(slots, env);
        self.scrub.tick(slots, env);
        self.expiry.next_sweep_at = env.context.now.moment;
    }

    /// Continues every job that is due.
    #[expect(clippy::inline_always, reason = "a call costs every turn 20 instructions")]
    #[inline(always)]
    pub(crate) fn continue_due_jobs(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        if self.elections.has_more_work {
            self.elections.start_due_campaigns(slots, env);
        }
        if now >= self.census.deadline() {
            self.continue_census(slots, env);
        }
        if now >= self.expiry.next_sweep_at {
            self.expiry.sweep(slots, env);
        }
        if env.context.memory.policy.evicts() {
            slots.run_eviction(env);
        }
        if now >= self.retransmits.deadline(now) {
            self.retransmit(slots, env);
        }
        if self.migrations.run(slots, env) {
            self.census.invalidate();
        }
        if now >= slots.diff_applications.next_step_at {
            slots.continue_diffs(env);
        }
        if !slots.large_changes.is_empty() {
            slots.continue_large_changes(env);
        }
        if now >= self.defrag.next_step_at {
            self.defrag.step(slots, &env.context);
        }
    }

    /// Scans the next part of the slots for the replica health counts, if a scan is due or running.
    fn continue_census(&mut self, slots: &Replicas, env: &mut ShardEnv) {
        self.census.scan_next_part(
            slots,
            env,
            &self.polls.slots_awaiting_member_removal,
            self.migrations.in_progress() > 0,
        );
    }

    /// Handles replica events and continues the retransmission round, which also checks each slot's
    /// quorum, placement and lag. Between rounds, retries blocked migrations and recovers lost
    /// slots.
    #[inline(never)]
    fn retransmit(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        self.handle_replica_events(slots, env);
        if self.retransmits.is_idle() {
            self.migrations
                .queue
                .retry_blocked(&mut slots.pending_checks.slots_to_check_for_migration, now);
        }
        self.retransmits.continue_round(slots, env, |slots, env, slot| {
            self.quorum_loss.record_if_quorum_lost(slots, &env.context, slots.slot_index(slot));
            self.migrations.mark_if_misplaced(slots, env, slot);
            self.census.check_for_lag(slots, env, slot);
            if let Some(group) = slots.group(slot) {
                self.replication_lag.visit(group, now);
            }
        });
        if self.retransmits.is_idle() {
            let (context, lag) = (&env.context, self.replication_lag.end_round());
            let published = context.own_shared_counters();
            published.replication_lag_micros.set(lag.as_micros() as u64);
            self.quorum_loss.recover_lost_slots(slots, env);
            self.quorum_loss.recreate_lost_slots(slots, env, &self.slot_counter.slots_missing_here);
            for warning in env.context.losses.take_due_warnings(env.context.index, now) {
                env.context.warn(warning);
            }
        }
    }

    /// Recounts changed slots, which also invalidates the census, and publishes the numbers of
    /// running and waiting migrations.
    #[inline]
    pub(crate) fn publish_slot_stats(&mut self, slots: &mut Replicas, context: &mut Context) {
        if !slots.pending_checks.needs_recount.is_empty() {
            self.census.invalidate();
            self.slot_counter.recount_changed_slots(slots, context);
        }
        let published = context.own_shared_counters();
        published.slots_moving.set(self.migrations.in_progress() as u64);
        published.slots_waiting.set(self.migrations.queue.waiting_count() as u64);
    }

    /// When a job next needs a turn.
    pub(crate) fn deadline(&self, slots: &Replicas, context: &Context) -> Moment {
        let now = context.now.moment;
        let has_more_work = self.elections.has_more_work || slots.eviction.has_more_work;
        if has_more_work
            || !slots.pending_checks.needs_recount.is_empty()
            || slots.has_dropped_tables()
            || !slots.large_changes.is_empty()
        {
            return now;
        }
        let migrations = self.migrations.deadline(slots, context, self.retransmits.deadline(now));
        let next_step_at = self.defrag.next_step_at.min(self.expiry.next_sweep_at);
        let next_step_at = next_step_at.min(slots.diff_applications.next_step_at);
        migrations.min(next_step_at).min(self.census.deadline())
    }
}
