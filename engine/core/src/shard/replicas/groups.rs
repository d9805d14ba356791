//! Delivers messages and events to a shard's replicas, and compares them with the target placement.

use std::borrow::Cow;
use std::collections::BTreeMap;

use piccolo_gossip::State;
use piccolo_ring::group::{Effect, Group, Lane, Presence, Step};
use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::slot_message::{Body, DiskInfo, SlotMessage};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;
use super::disk_quorum::must_demote_follower;
use super::durable_voter::{keeps_vote, substitutes_needed};
use super::observer::Observer;
use super::pending_checks::ReplicaEvent;
use super::substitutes::is_removed_later;
use super::successor::needs_successor;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// What a shard remembers of the replicas that it has dropped.
#[derive(Debug, Default)]
pub(super) struct DroppedReplicas {
    /// The era and term of each. A later replica of the slot must not go back below them.
    last_era_and_term_by_slot: BTreeMap<Slot, (Era, Term)>,
    /// Slots in which a dropped replica held entries. An empty replica of such a slot does not
    /// vote.
    slots_that_had_entries: SlotSet,
}

impl DroppedReplicas {
    /// Records that the replica of `slot` is dropped.
    pub(super) fn record(&mut self, slot: Slot, group: &Group) {
        self.last_era_and_term_by_slot.insert(slot, (group.era(), group.term()));
        if !group.has_never_held() {
            self.slots_that_had_entries.insert(slot);
        }
    }

    /// Records that an earlier instance may have held `slot`, and voted up to `era_and_term`.
    pub(super) fn record_replayed(&mut self, slot: Slot, era_and_term: (Era, Term)) {
        self.last_era_and_term_by_slot.insert(slot, era_and_term);
        self.slots_that_had_entries.insert(slot);
    }

    /// Creates the replica that will handle `message`, or returns the answer of a node without one.
    fn create_replica_for(
        &self,
        me: NodeId,
        from: NodeId,
        message: &SlotMessage,
    ) -> Result<Group, Option<Box<Effect>>> {
        let before = self.last_era_and_term_by_slot.get(&message.slot).copied();
        if self.slots_that_had_entries.contains(message.slot) {
            Group::handle_without_replica(me, from, message, before)
        } else {
            Group::handle_never_held(me, from, message, before)
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Handles a replication message from another node.
    #[inline]
    pub(crate) fn receive_message(
        &mut self,
        env: &mut ShardEnv,
        from: NodeId,
        message: &mut SlotMessage,
        info: DiskInfo,
    ) {
        let slot = message.slot;
        match message.body {
            // In a cache, a slot must not pass to or from a node that the search for it omits.
            _ if env.context.is_inactive(from) || env.context.is_inactive(env.context.me) => {}
            _ if self.diff_applications.contains(slot) => {
                self.diff_applications.defer(from, message.take());
            }
            Body::Append { ref changes, .. } if self.large_changes.may_delay(changes) => {
                self.delay_or_deliver_append(env, from, message, info);
            }
            Body::Open { snapshot, .. } => {
                self.large_changes.discard(slot);
                self.deliver_message(env, from, message, info);
                self.use_reservation(slot, snapshot);
                self.on_snapshot_opened(env, slot, snapshot);
            }
            Body::Piece { .. } | Body::Close { .. } => {
                self.large_changes.discard(slot);
                self.refuse_unusable_diff(env, slot);
                self.deliver_message(env, from, message, info);
                self.continue_diff(env, slot);
            }
            Body::Ack { last, .. } if self.group(slot).is_some_and(|it| it.committed() < last) => {
                self.deliver_message(env, from, message, info);
                self.on_timely_ack(env.context.now.moment, from, slot, last);
            }
            _ => self.deliver_message(env, from, message, info),
        }
    }

    /// Passes a replication message from another node to the slot's replica, which it may create.
    /// Ignores a distrusted sender, and refuses a snapshot that is older than the inactive replica
    /// or follows an undecodable one too soon.
    pub(super) fn deliver_message(
        &mut self,
        env: &mut ShardEnv,
        from: NodeId,
        message: &mut SlotMessage,
        info: DiskInfo,
    ) {
        let slot_index = self.slot_index(message.slot);
        let slot = message.slot;
        let ring = env.context.target.placement.digest();
        if self.distrusts_sender(env, from, message) {
            return;
        }
        if self.local_slots[slot_index].group.is_none() {
            match self.dropped_replicas.create_replica_for(env.context.me, from, message) {
                Ok(mut group) => {
                    group.set_safeguards(self.replication_safeguards);
                    self.local_slots[slot_index].group = Some(Box::new(group));
                    self.pending_checks.needs_recount.insert(slot);
                }
                Err(answer) => {
                    return answer
                        .into_iter()
                        .for_each(|effect| self.run_effect(env, slot_index, *effect));
                }
            }
        }
        let opens = matches!(message.body, Body::Open { .. });
        let refuses_snapshot = opens
            && (self.refuses_snapshot(slot, env.context.now.moment)
                || self.is_inactive_replica_newer(message));
        let overwritten = self
            .keys_overwritten_by(slot_index, message, info)
            .map(|keys| (keys, self.local_slots[slot_index].position()));
        self.with_group_then_run_effects(env, slot_index, |group, grants, out| {
            // Even a refused snapshot identifies its sender, which may be a new leader.
            group.receive_with_disk_info(from, message.take(), info, ring, grants, out);
            if refuses_snapshot {
                group.refuse_snapshot(out);
            }
        });
        if let Some((keys, held)) = overwritten
            && self.local_slots[slot_index].position() != held
        {
            self.pending_checks.events.push((slot, ReplicaEvent::OverwrittenBySnapshot { keys }));
        }
    }

    /// Whether a slot still refuses snapshots, after one that could not be decoded.
    fn refuses_snapshot(&mut self, slot: Slot, now: Moment) -> bool {
        self.refuses_snapshots_until.retain(|_, until| *until > now);
        self.refuses_snapshots_until.contains_key(&slot)
    }

    /// Drops the replica at `slot_index`; a leader first answers its pending replies as unknown.
    /// With a WAL the entries stay as an inactive replica.
    pub(crate) fn discard_replica(&mut self, env: &mut ShardEnv, slot_index: usize) {
        self.finish_diff(env, self.slot_at(slot_index));
        if self.local_slots[slot_index].group.as_ref().is_some_and(|group| group.is_leader()) {
            self.run_effect(env, slot_index, Effect::Deposed);
        }
        self.run_effect(env, slot_index, Effect::Drop);
        self.update_replica_state(env, slot_index);
    }

    /// Updates the state derived from the replica at `slot_index`: whether it leads, accepts
    /// requests, has messages to retransmit, or lacks a leader.
    pub(super) fn update_replica_state(&mut self, env: &mut ShardEnv, slot_index: usize) {
        let slot = self.slot_at(slot_index);
        self.recheck_before_sweep(slot);
        self.routes.set_handled_here(slot, self.accepts_requests(env, slot_index));
        let group = self.local_slots[slot_index].group.as_ref();
        self.unreplicated.set(slot, group.is_some_and(|group| group.is_alone()));
        let leads = group.is_some_and(|group| group.is_leader());
        let counted = env.context.counters.entry_and_byte_totals.led_slots().contains(slot);
        if leads == counted
            && !self.pending_checks.slots_to_check_for_retransmit.contains(slot)
            && group.is_some_and(|group| group.is_quiet())
        {
            // Nothing changed. Code that changes the other inputs marks the slot itself.
            return;
        }
        if leads != counted {
            if !leads {
                self.drop_locks(slot_index);
                let until = env.context.is_cache().then_some((slot, env.context.now.moment));
                self.lost_slot_search.led_until.extend(until);
            }
            self.observers.on_leadership_change(slot);
            env.context.counters.entry_and_byte_totals.set_leadership(
                slot,
                leads,
                &self.local_slots[slot_index].table,
            );
        }
        if self.is_replica_idle(env, slot_index) {
            return self.pending_checks.slots_to_check_for_retransmit.remove(slot);
        }
        self.pending_checks.slots_to_check_for_retransmit.insert(slot);
        if self.group(slot).is_some_and(Group::needs_snapshot_to_commit) {
            self.pending_checks.awaiting_second_voter.insert(slot);
        }
        let leader = self.local_slots[slot_index].group.as_ref().map(|group| group.leader());
        if leader.is_some_and(|leader| !leader.is_some()) {
            self.pending_checks.events.push((slot, ReplicaEvent::Leaderless));
        }
    }

    /// Whether the replica at `slot_index`, if any, has nothing to retransmit and awaits no
    /// message.
    pub(crate) fn is_replica_idle(&self, env: &ShardEnv, slot_index: usize) -> bool {
        let Some(group) = &self.local_slots[slot_index].group else { return true };
        let slot = self.slot_at(slot_index);
        let follows = || {
            self.follows_current_leader(env, group)
                && env.context.target.placement.owners(slot).contains(&env.context.me)
        };
        let leads = || {
            group.is_leader()
                && !self.is_behind_route(group)
                && !needs_successor(env, group)
                && !must_demote_follower(env, group)
        };
        group.is_alone() || group.is_quiet() && (leads() || follows())
    }

    /// Whether a replica follows a peer, and no later leader is known.
    pub(crate) fn follows_current_leader(&self, env: &ShardEnv, group: &Group) -> bool {
        env.peers.replicates_with(group.leader()) && !self.is_behind_route(group)
    }

    /// Whether this node should hold or lead the slot at `slot_index`, but does not.
    pub(crate) fn is_replica_missing(&self, context: &Context, slot_index: usize) -> bool {
        let (placement, slot) = (&context.target.placement, self.slot_at(slot_index));
        let owners = placement.owners(slot);
        let group = self.local_slots[slot_index].group.as_ref();
        // A node stays ready while it awaits a handover.
        if owners.first() == Some(&context.me)
            && !context.conditions.leadership.affects(slot, owners)
        {
            // A leader of two voters needs its own disk to hand the slot over.
            let awaits_disk = |group: &Group| {
                let voters = &group.config().voters;
                let has_fault =
                    |voter: &NodeId| context.conditions.disks.fault_of(*voter).is_some();
                voters.len() == 2 && group.has_vote() && voters.iter().any(has_fault)
            };
            !group.is_some_and(|group| group.serves() || awaits_disk(group))
        } else {
            owners.contains(&context.me) && !group.is_some_and(|group| group.has_vote())
        }
    }

    /// The next migration step of a slot, if this shard leads it.
    pub(crate) fn next_migration_step(&self, env: &ShardEnv, slot: Slot) -> Option<Step> {
        let local_slot = &self.local_slots[self.slot_index(slot)];
        let group = local_slot.group.as_ref().filter(|group| group.is_leader())?;
        let (context, mut target) = (&env.context, self.target_replica_nodes(env, slot));
        if context.conditions.leadership.affects(slot, &target) {
            // A handover chooses among the owners, so the migration leaves the leader in place.
            target.to_mut().sort_by_key(|owner| *owner != context.me);
        }
        if let Some(step) = self.next_step_for_first_replica(env, group, &target) {
            return Some(step);
        }
        let presence = |node| self.presence_for_migration(env, slot, node);
        let stays = |node| {
            keeps_vote(context, group, node) || is_removed_later(context, group, &target, node)
        };
        let step = group.next_step_keeping(&target, &presence, &stays);
        let defers =
            |node| !group.config().has(node) && self.is_admission_deferred(env, slot, node);
        if !matches!(step, Step::Learn(node) if defers(node)) {
            return Some(step);
        }
        // Other nodes need not wait for one that defers its replica.
        let presence = |node| if defers(node) { Presence::Away } else { presence(node) };
        Some(match group.next_step_keeping(&target, &presence, &stays) {
            other @ (Step::Learn(_) | Step::Resync(_) | Step::Promote(_)) => other,
            _ => step,
        })
    }

    /// A node whose disk has a fault cannot become a voter, as if it were unreachable.
    pub(crate) fn presence_for_migration(
        &self,
        env: &ShardEnv,
        slot: Slot,
        node: NodeId,
    ) -> Presence {
        let votes = || self.group(slot).is_some_and(|group| group.config().has_voter(node));
        if env.context.conditions.disks.fault_of(node).is_some() && !votes() {
            return Presence::Away;
        }
        env.node_availability(node)
    }

    /// Marks slots after the target placement has changed: all for a recount, those led here for a
    /// migration check, and those that are not idle for retransmission.
    pub(crate) fn mark_all_for_check(&mut self, env: &ShardEnv) {
        for (slot_index, slot) in self.partition.slots().enumerate() {
            self.prefetch_for_scan(slot_index);
            let is_alone = self.unreplicated.contains(slot);
            self.pending_checks
                .slots_to_check_for_migration
                .set(slot, is_alone || self.group(slot).is_some_and(Group::is_leader));
            // A follower may no longer be an owner, and must wait for its leader to remove it.
            if !is_alone && !self.is_replica_idle(env, slot_index) {
                self.pending_checks.slots_to_check_for_retransmit.insert(slot);
            }
            self.pending_checks.needs_recount.insert(slot);
        }
    }

    /// Handles a new link to `node`: sends the routes of the slots led here, and replica positions.
    /// Also marks the led slots that include `node` for a migration check.
    pub(crate) fn on_link_opened(&mut self, env: &mut ShardEnv, node: NodeId, lane: Lane) {
        if lane == Lane::Ordinary {
            env.peers.send_routes(node, self.led_groups().map(Group::route));
        }
        self.exchange_positions(env, node);
        self.mark_slots_shared_with(node);
    }

    /// Marks the slots led here that include `node`, which is reachable again: their next migration
    /// step may have changed.
    pub(crate) fn mark_slots_shared_with(&mut self, node: NodeId) {
        let led: Vec<Slot> =
            self.led_groups().filter(|group| group.config().has(node)).map(Group::slot).collect();
        self.pending_checks.slots_to_check_for_migration.extend(led);
    }

    /// After a new link to `node`, both ends exchange their positions in the slots that they share.
    fn exchange_positions(&mut self, env: &mut ShardEnv, node: NodeId) {
        for slot_index in 0..self.local_slots.len() {
            self.prefetch_for_scan(slot_index);
            if self.local_slots[slot_index].group.as_ref().is_none_or(|group| group.is_alone()) {
                continue;
            }
            let leader = self.routes.get(self.slot_at(slot_index)).leader;
            self.with_group_then_run_effects(env, slot_index, |group, grants, out| {
                group.link_renewed(node, out);
                if leader == node {
                    group.report_position_to(node, grants, out);
                }
            });
        }
    }

    /// Handles a lease grant from another node under a new epoch. That node's earlier
    /// acknowledgements no longer count, so each slot led here in which it votes requests its
    /// position.
    pub(crate) fn on_lease_epoch_changed(&mut self, env: &mut ShardEnv, by: NodeId, epoch: u64) {
        for slot_index in 0..self.local_slots.len() {
            if self.local_slots[slot_index].group.as_ref().is_some_and(|group| group.is_leader()) {
                self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                    group.epoch_changed(by, epoch, out);
                });
            }
        }
    }
}

/// The target owners of a slot: the ring's choice, except members that cannot hold it.
impl<O: Observer> Replicas<O> {
    /// The nodes that should hold a slot, its preferred leader first.
    pub(crate) fn target_replica_nodes<'a>(
        &self,
        env: &'a ShardEnv,
        slot: Slot,
    ) -> Cow<'a, [NodeId]> {
        self.with_substitutes(&env.context, slot, owners_with_replacements(&env.context, slot))
    }
}

/// The ring's owners of a slot, and a replacement for each stopped owner without which the slot has
/// no majority. Every node picks the same replacements.
fn owners_with_replacements(context: &Context, slot: Slot) -> Cow<'_, [NodeId]> {
    let (nodes, owners) = (&context.members.nodes, context.target.placement.owners(slot));
    let substitutes = substitutes_needed(context, slot);
    if substitutes == 0 {
        return owners.into();
    }
    let rotated = nodes.iter().cycle().skip(slot.index() % nodes.len()).take(nodes.len());
    let others =
        rotated.filter(|it| it.state == State::Alive && it.weight > 0 && !owners.contains(&it.id));
    owners.iter().copied().chain(others.map(|node| node.id).take(substitutes)).collect()
}
