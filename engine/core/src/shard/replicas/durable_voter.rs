//! Durable voters in a shard: when this node becomes one, and what happens to the replicas when one
//! stops or restarts.

use piccolo_gossip::State;
use piccolo_ring::group::Group;
use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_wal::SyncPolicy;
use piccolo_wal::message::DiskFault;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::context::members::Members;
use crate::shard::context::settings::Acks;
use crate::shard::env::ShardEnv;

/// Fewer voters than this have no majority without one of them.
const VOTERS_TO_SPARE_ONE_MIN: usize = 3;

impl<O: Observer> Replicas<O> {
    /// Whether this shard stores terms and configs.
    pub(crate) fn stores_votes(&self) -> bool {
        self.feed.disk.as_ref().is_some_and(|disk| disk.wal.stores_votes())
    }

    /// Starts storing terms and configs once this node has joined other members.
    pub(crate) fn store_votes_if_allowed(&mut self, context: &Context) {
        if let Some(disk) = &mut self.feed.disk
            && !disk.wal.stores_votes()
            && disk.replay.is_none()
            && context.conditions.disks.allow_storing_votes()
            && !context.switches.no_stored_votes
            // A node that is still joining may know only some of the members.
            && context.members.node(context.me).is_some_and(|me| me.state == State::Alive)
            && disk.wal.fault().is_none_or(|fault| fault == DiskFault::Full)
            && disk.wal.has_all_changes()
        {
            disk.wal.store_votes(self.partition.slots());
        }
    }

    /// Tells the WAL whether every slot here commits by fsyncs anyway, because voters are down.
    /// After a crash in that state, the next instance knows that it has forgotten nothing.
    pub(crate) fn update_required_fsyncs(&mut self, context: &Context) {
        let Some(disk) = &mut self.feed.disk else { return };
        if !disk.wal.stores_votes()
            || disk.replay.is_some()
            || disk.wal.policy == SyncPolicy::Always
        {
            return;
        }
        let is_live = |node| context.members.node(node).is_some_and(|it| it.state.is_live());
        let mut groups = self.local_slots.iter().filter_map(|it| it.group.as_deref()).peekable();
        let is_required = context.settings.acks == Acks::Majority
            && groups.peek().is_some()
            && groups.all(|group| {
                group.config().voters.len() >= VOTERS_TO_SPARE_ONE_MIN
                    && !group.has_applied_quorum(is_live)
                    && !group.may_have_forgotten()
            });
        disk.wal.require_fsyncs(is_required);
    }

    /// Gives each member that is new since `before` the place of its directory in every config.
    pub(crate) fn rebind_new_instances(&mut self, env: &mut ShardEnv, before: &Members) {
        self.late_voters.nodes.retain(|node| env.peers.contains(*node));
        let members = env.context.members.nodes.iter().map(|node| node.id);
        let instances: Vec<NodeId> = members.filter(|node| before.node(*node).is_none()).collect();
        if instances.is_empty() {
            return;
        }
        let is_earlier = |listed: &NodeId| {
            instances.iter().any(|new| new != listed && new.directory() == listed.directory())
        };
        for (slot_index, slot) in self.partition.slots().enumerate() {
            self.prefetch_for_scan(slot_index);
            if self.unreplicated.contains(slot) {
                continue;
            }
            let config = self.group(slot).map(Group::config);
            if config.is_some_and(|it| it.voters.iter().chain(&it.learners).any(is_earlier)) {
                self.mark_unverified(slot);
                self.pending_checks.needs_recount.insert(slot);
                self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                    for instance in &instances {
                        group.rebind(*instance, out);
                    }
                });
            }
        }
    }

    /// Fsyncs the WAL because another node has failed, and may have forgotten changes that are
    /// committed but not durable.
    pub(crate) fn fsync_after_peer_failure(&mut self) {
        if let Some(disk) = self.feed.disk.as_mut().filter(|disk| disk.replay.is_none()) {
            disk.wal.request_sync();
        }
    }

    /// Whether this node and the reachable voters are a majority in a slot that it leads.
    pub(crate) fn reaches_majority(&self, env: &ShardEnv, slot: Slot) -> bool {
        self.group(slot).map(Group::config).is_some_and(|config| {
            1 + config.voters.iter().filter(|it| env.peers.is_reachable(**it)).count()
                >= config.majority()
        })
    }

    /// Makes a leader stop probing the voters that keep their vote, but have stopped or been dead
    /// for long.
    pub(crate) fn suspend_absent_voters(&mut self, env: &ShardEnv, slot_index: usize) {
        let group = self.local_slots[slot_index].group.as_mut();
        let Some(group) = group.filter(|group| group.serves()) else { return };
        for index in 0..group.config().voters.len() {
            let voter = group.config().voters[index];
            if !env.peers.replicates_with(voter) && keeps_vote(&env.context, group, voter) {
                group.suspend_replication_to(voter);
            }
        }
    }
}

/// Whether a voter stays in the group although it is stopping or down, until another node replaces
/// it. It can then form a majority with any other replica as soon as it returns.
pub(super) fn keeps_vote(context: &Context, group: &Group, voter: NodeId) -> bool {
    let placement = &context.target.placement;
    // A directory that was replaced never returns. With fewer nodes than replicas, its successor
    // adds a voter without exceeding the replication factor.
    let voters_max = if context.conditions.disks.is_member(voter) {
        placement.replicas()
    } else {
        placement.replicas().min(placement.owners(group.slot()).len().max(VOTERS_TO_SPARE_ONE_MIN))
    };
    let voters = VOTERS_TO_SPARE_ONE_MIN..=voters_max;
    context.members.has_three
        && voters.contains(&group.config().voters.len())
        && context.conditions.disks.keeps_votes(voter)
}

/// How many nodes besides its owners must hold a slot for a majority, because so many durable
/// voters have stopped.
pub(super) fn substitutes_needed(context: &Context, slot: Slot) -> usize {
    let placement = &context.target.placement;
    let (owners, replicas) = (placement.owners(slot).len(), placement.replicas());
    if !context.members.supports(STORES_VOTES) || replicas < VOTERS_TO_SPARE_ONE_MIN || owners == 0
    {
        return 0;
    }
    (replicas / 2 + 1).saturating_sub(owners)
}

/// Whether this node is stopping, and need not hand over this replica first.
pub(crate) fn is_kept_at_stop(context: &Context, group: &Group) -> bool {
    let (members, config) = (&context.members, group.config());
    let staying = || members.nodes.iter().filter(|it| it.state == State::Alive && it.weight > 0);
    // A stopping leader needs this vote to give the slot its first new replica.
    let awaits_first_replica = || {
        staying().next().is_some()
            && !staying().any(|it| config.has_voter(it.id))
            && config.voters.iter().any(|it| *it != context.me && members.is_leaving(*it))
    };
    // Other voters may stop too, before the nodes that stay have become a majority.
    let awaits_staying_majority = || {
        let owners = context.target.placement.owners(group.slot());
        let takes_substitutes = substitutes_needed(context, group.slot()) > 0;
        let receivers = staying().filter(|it| takes_substitutes || owners.contains(&it.id));
        receivers.count() >= config.majority()
            && staying().filter(|it| config.has_voter(it.id)).count() < config.majority()
    };
    context.target.leaving
        && !group.is_leader()
        && group.has_vote()
        && keeps_vote(context, group, context.me)
        && !awaits_staying_majority()
        && !awaits_first_replica()
}
