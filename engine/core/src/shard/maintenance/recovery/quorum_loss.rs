//! Recovery of slots that have permanently lost their quorum or their only replica: the best
//! surviving replica starts a new era, or the slot is recreated empty. If replicas may be on disk,
//! [recovery polls](super::poll) decide instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_ring::group::{Group, Lane, Presence, is_placeholder, placeholder_for};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Changes, Config, SlotMessage};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::context::losses::Loss;
use crate::shard::context::members::{Members, PollMode};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// How long a slot must be without a live leader, and not recovered, before its owner recreates it
/// empty.
const RECREATE_DELAY: Duration = Duration::from_secs(2);

/// How long a leader or voter must be unknown to gossip before it counts as gone. It may be an
/// instance that this node has missed, or a member so new that gossip has not reported it yet. This
/// is longer than the interval of gossip's full state exchange.
const UNKNOWN_NODE_TIMEOUT: Duration = Duration::from_secs(12);

/// How long an unverified successor may fail to elect a leader before its vote no longer counts.
const SUCCESSOR_VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// A shard's recovery state for leaderless slots.
#[derive(Debug, Default)]
pub(crate) struct QuorumLossRecovery {
    /// Since when each slot has been leaderless.
    leaderless_since: BTreeMap<Slot, Moment>,
    /// The nodes that have reported holding nothing of each slot.
    nodes_reporting_no_replica: BTreeMap<Slot, BTreeSet<NodeId>>,
    /// For each slot that has permanently lost its quorum, the last versions that other nodes
    /// reported.
    survivor_versions: BTreeMap<Slot, BTreeMap<NodeId, Version>>,
    /// The slots whose local replica has passed a vote to an unverified successor.
    unverified_successors: BTreeMap<Slot, UnverifiedSuccessor>,
    /// Nodes of a config that gossip has not reported, and when they count as gone. That time runs
    /// only while this node sees a majority of the members.
    unknown_node_deadlines: BTreeMap<NodeId, Moment>,
    /// This node has a majority, and no unreachable member may return with replicas.
    /// Voters time out only while this holds: unreachable members may be a later majority.
    reaches_all_members: bool,
}

/// A successor that may refuse its vote: if its previous instance led the slot, it waits for the
/// third replica, and cannot know when that replica is gone.
#[derive(Clone, Copy, Debug)]
struct UnverifiedSuccessor {
    node: NodeId,
    /// The local replica's last change when the vote was passed. Any new leader adds a change.
    version_at_vote_transfer: Version,
    /// When the successor stops counting as a voter, unless a leader was elected by then.
    vote_expires_at: Moment,
}

impl QuorumLossRecovery {
    /// Whether answers to position queries are expected.
    #[inline]
    pub(crate) fn awaits_answers(&self) -> bool {
        !self.nodes_reporting_no_replica.is_empty() || !self.survivor_versions.is_empty()
    }

    /// Whether a slot is known to have permanently lost its quorum.
    pub(crate) fn is_quorum_known_lost(&self, slot: Slot) -> bool {
        self.survivor_versions.contains_key(&slot)
    }

    /// Cancels the countdown and the queries for recreating a slot empty.
    fn forget(&mut self, slot: Slot) {
        self.leaderless_since.remove(&slot);
        self.nodes_reporting_no_replica.remove(&slot);
    }

    /// Records that the local replica has passed a vote to `node`, an unverified successor.
    pub(crate) fn record_unverified_successor(&mut self, group: &Group, node: NodeId, now: Moment) {
        let (version_at_vote_transfer, vote_expires_at) =
            (group.last(), now + SUCCESSOR_VOTE_TIMEOUT);
        self.unverified_successors.insert(
            group.slot(),
            UnverifiedSuccessor { node, version_at_vote_transfer, vote_expires_at },
        );
    }

    /// Whether so many voters of the slot at `slot_index` will never return, or never vote, that no
    /// election can succeed.
    fn has_lost_majority(&self, slots: &Replicas, context: &Context, slot_index: usize) -> bool {
        let Some(group) = &slots.local_slots[slot_index].group else { return false };
        let refuses = |node: NodeId| {
            self.unverified_successors.get(&group.slot()).is_some_and(|successor| {
                (successor.node, successor.version_at_vote_transfer) == (node, group.last())
                    && successor.vote_expires_at <= context.now.moment
            })
        };
        let counts = |node: &NodeId| {
            let has_timed_out = refuses(*node) || self.has_stayed_unknown(context, *node);
            !(self.reaches_all_members && has_timed_out)
        };
        let voters = group
            .config()
            .voters
            .iter()
            .filter_map(|voter| vote_holder_unless_gone(context, *voter));
        group.last() > Version::ZERO && voters.filter(counts).count() < group.config().majority()
    }

    /// Whether gossip has not reported a node of a config for [`UNKNOWN_NODE_TIMEOUT`].
    fn has_stayed_unknown(&self, context: &Context, node: NodeId) -> bool {
        self.unknown_node_deadlines.get(&node).is_some_and(|due| *due <= context.now.moment)
            && is_unknown(context, node)
    }

    /// Starts the timeout of each node in the group's config that gossip has not reported. Without
    /// a majority of the members, clears all such timeouts instead.
    fn record_unknown_nodes(&mut self, group: &Group, context: &Context) {
        if !context.members.majority {
            return self.unknown_node_deadlines.clear();
        }
        let Config { voters, learners, .. } = group.config();
        for node in voters.iter().chain(learners).filter(|node| is_unknown(context, **node)) {
            self.unknown_node_deadlines
                .entry(*node)
                .or_insert(context.now.moment + UNKNOWN_NODE_TIMEOUT);
        }
    }

    /// Records the slot at `slot_index` if it has permanently lost its quorum.
    pub(crate) fn record_if_quorum_lost(
        &mut self,
        slots: &Replicas,
        context: &Context,
        slot_index: usize,
    ) {
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        self.record_unknown_nodes(group, context);
        if self.has_lost_majority(slots, context, slot_index) {
            self.survivor_versions.entry(slots.slot_at(slot_index)).or_default();
        }
    }

    /// Records every slot that has permanently lost its quorum.
    pub(crate) fn record_all_quorum_losses(&mut self, slots: &Replicas, context: &Context) {
        // The full check searches the member lists, which are long while many nodes leave.
        let members = context.members.nodes.iter().map(|node| node.id);
        let present: BTreeSet<_> =
            members.filter(|id| !is_permanently_gone(context, *id)).collect();
        for (slot_index, group) in slots.replicated_groups() {
            let Config { voters, learners, .. } = group.config();
            let is_intact = context.members.majority
                && !voters.is_empty()
                && voters.iter().chain(learners).all(|node| present.contains(node))
                && !self.unverified_successors.contains_key(&group.slot());
            if !is_intact {
                self.record_if_quorum_lost(slots, context, slot_index);
            }
        }
    }

    /// Starts a new era in each slot that has permanently lost its quorum, if this node has the
    /// best replica. Recovers nothing if recovery polls are in use.
    ///
    /// A majority of the members is not enough. This node's replica may be outdated, and the slot
    /// may have moved to exactly the members that this node cannot reach.
    pub(crate) fn recover_lost_slots(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        self.reaches_all_members =
            env.context.members.majority && !may_member_return_with_replicas(env);
        let left = self.survivor_versions.keys().copied();
        for slot in left.filter(|_| env.context.members.majority).collect::<Vec<Slot>>() {
            if !self.has_lost_majority(slots, &env.context, slots.slot_index(slot)) {
                self.survivor_versions.remove(&slot);
            } else if (self.reaches_all_members || has_replaced_only_dead_member(slots, env, slot))
                && !is_left_to_polls(&env.context)
                && self.has_best_replica(slots, env, slot)
            {
                recover_slot(slots, env, slot);
            }
        }
    }

    /// Whether this node may recover the slot now: it has the best surviving replica, and has
    /// withdrawn its lease grant here. Queries the nodes that have not reported, and is false
    /// meanwhile.
    fn has_best_replica(&mut self, slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) -> bool {
        let Some(group) = slots.group(slot) else { return false };
        let (last, Config { voters, learners, .. }) = (group.last(), group.config());
        let leader = group.leader();
        // A learner may have been fully up to date when the last voter was lost.
        let known = voters.iter().chain(learners);
        let known = known.filter_map(|id| vote_holder_unless_gone(&env.context, *id));
        let known: Vec<NodeId> =
            known.filter(|node| !self.has_stayed_unknown(&env.context, *node)).collect();
        // A node that joined through a later config may be more recent too.
        let others = env.peers.ids();
        let others = others.filter(|node| env.node_availability(*node) != Presence::Away);
        let queried: BTreeSet<NodeId> = known.iter().copied().chain(others).collect();
        let reported = self.survivor_versions.entry(slot).or_default();
        let silent = |node: &NodeId| *node != env.context.me && !reported.contains_key(node);
        let silent: Vec<NodeId> = queried.into_iter().filter(silent).collect();
        if !silent.is_empty() {
            query_positions(env, slot, &silent);
            return false;
        }
        // Among equal replicas the leader wins, since it may still be serving. Next is the first
        // node in their shared config.
        let rank = |node| {
            let index = known.iter().position(|other| *other == node).unwrap_or(known.len());
            if node == leader { 0 } else { 1 + index }
        };
        let mine = rank(env.context.me);
        let first =
            reported.iter().all(|(node, at)| *at < last || *at == last && rank(*node) > mine);
        // If another node wins, all are queried again, because they may make progress.
        reported.clear();
        let index = slots.slot_index(slot);
        let mut free = false;
        if first {
            // As for a vote: the previous leader must no longer hold a lease from this node.
            slots.with_group_then_run_effects(env, index, |group, grants, out| {
                free = group.try_withdraw_grant(grants, out);
            });
        }
        free
    }

    /// Recreates, empty, the slots that this node should lead and whose only replica is gone. Waits
    /// for a delay, a majority and a settled ring, and does nothing if recovery polls are in use.
    pub(crate) fn recreate_lost_slots(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        missing: &SlotSet,
    ) {
        let now = env.context.now.moment;
        if !env.context.members.majority
            || !env.context.target.settled
            || is_left_to_polls(&env.context)
            || may_member_return_with_replicas(env)
        {
            self.leaderless_since.clear();
            self.nodes_reporting_no_replica.clear();
            return;
        }
        // Include the slots found earlier, so that they are forgotten if they have a leader by now.
        let known = self.leaderless_since.keys().copied();
        let candidates: BTreeSet<Slot> = known.chain(missing.iter()).collect();
        for slot in candidates {
            let Some(wait) = recreate_delay(slots, env, slot) else {
                self.forget(slot);
                continue;
            };
            let leaderless_since = *self.leaderless_since.entry(slot).or_insert(now);
            if now.since(leaderless_since) >= wait && self.confirm_no_replica(env, slot) {
                self.forget(slot);
                // A creator that was never heard from again may lead the slot in the first era.
                slots.recreate_empty(env, slot, Era::FIRST);
            }
        }
    }

    /// Whether every other member has reported holding nothing of a slot that may have several
    /// replicas. Queries the members that have not: a slot must never be recreated while a replica
    /// exists, whatever keeps that replica from having a leader.
    fn confirm_no_replica(&mut self, env: &mut ShardEnv, slot: Slot) -> bool {
        if !has_replication_factor_above_one(&env.context) {
            return true;
        }
        let reported_empty = self.nodes_reporting_no_replica.entry(slot).or_default();
        let queried = env.peers.ids().filter(|node| !reported_empty.contains(node));
        let queried: Vec<NodeId> = queried.collect();
        query_positions(env, slot, &queried);
        queried.is_empty()
    }

    /// Records a node's answer to a position query. A reported replica cancels the recreation of
    /// the slot. Ignores other messages.
    pub(crate) fn receive_message(
        &mut self,
        slots: &Replicas,
        from: NodeId,
        message: &SlotMessage,
    ) {
        let SlotMessage { slot, era, ref body, .. } = *message;
        let Body::Ack { last, member, .. } = *body else { return };
        let group = slots.group(slot);
        if let Some(reported) = self.survivor_versions.get_mut(&slot) {
            // A replica of an earlier era does not count.
            let counts = member && group.is_some_and(|group| group.era() <= era);
            reported.insert(from, if counts { last } else { Version::ZERO });
        }
        let Some(reported_empty) = self.nodes_reporting_no_replica.get_mut(&slot) else { return };
        if member && last > Version::ZERO {
            // That replica will provide a leader. If not, the slot is checked again after the same
            // delay.
            self.forget(slot);
        } else {
            reported_empty.insert(from);
        }
    }
}

/// The node that holds an id in a config, unless there is none or it is permanently gone.
fn vote_holder_unless_gone(context: &Context, id: NodeId) -> Option<NodeId> {
    context.members.vote_holder_of(id).filter(|node| !is_permanently_gone(context, *node))
}

/// Whether gossip has no record of a node in a config.
fn is_unknown(context: &Context, node: NodeId) -> bool {
    let members = &context.members;
    !is_placeholder(node) && members.node(node).is_none() && !members.gone.contains(&node)
}

/// Whether a node is treated as permanently gone. With one replica per slot, it is enough that the
/// node has been dead for long: such slots are caches, better empty than unavailable. With more
/// replicas it must be certain, or writes that the node holds or still acknowledges would be lost.
fn is_permanently_gone(context: &Context, node: NodeId) -> bool {
    let Members { gone, over, .. } = &*context.members;
    if has_replication_factor_above_one(context) {
        over.contains(&node)
    } else {
        gone.contains(&node)
    }
}

/// Whether recovery polls or the queries of a cache decide, so that this module recovers no slot.
fn is_left_to_polls(context: &Context) -> bool {
    context.members.roll.calls != PollMode::Never || context.is_cache()
}

/// Whether slots are configured to have several replicas.
fn has_replication_factor_above_one(context: &Context) -> bool {
    context.target.placement.replicas() > 1
}

/// Whether an unreachable member may return with replicas that no other node has.
fn may_member_return_with_replicas(env: &ShardEnv) -> bool {
    has_replication_factor_above_one(&env.context)
        && (dead_members(&env.context).next().is_some() || !env.peers.are_all_reachable())
}

/// Whether the only unreachable member is dead, and the slot has replaced it by a placeholder. With
/// three voters, only a successor that this node has not heard of can then commit without it.
fn has_replaced_only_dead_member(slots: &Replicas, env: &ShardEnv, slot: Slot) -> bool {
    let mut dead = dead_members(&env.context);
    let (Some(member), None) = (dead.next(), dead.next()) else { return false };
    let Some(group) = slots.group(slot) else { return false };
    env.peers.are_all_reachable()
        && group.config().voters.len() == 3
        && group.placeholder_on_majority() == Some(placeholder_for(member))
}

/// The members that are dead past their grace period, but neither removed nor retired.
fn dead_members(context: &Context) -> impl Iterator<Item = NodeId> {
    let Members { nodes, gone, .. } = &*context.members;
    nodes.iter().map(|node| node.id).filter(|id| gone.contains(id))
}

/// Recovers a slot in a new era from the local replica, because the other replicas are permanently
/// gone. Always counts as a possible data loss.
fn recover_slot(slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
    let slot_index = slots.slot_index(slot);
    let highest = (slots.routes.get(slot).era, slots.routes.get(slot).term);
    let keys = slots.local_slots[slot_index].table.len();
    // The others may have committed writes while this node was partitioned, and it cannot tell.
    env.context.record_loss(Loss::RecoveredPossiblyStale, slot, keys);
    slots.recover_in_new_era(env, slot_index, highest);
}

/// How long a slot must be without a live leader before it is recreated here; `None` if it has a
/// leader or belongs to another node.
fn recreate_delay(slots: &Replicas, env: &ShardEnv, slot: Slot) -> Option<Duration> {
    // A replica without a vote cannot recover the slot by itself.
    let voteless = |group: &Group| !group.is_leader() && !group.has_vote();
    let mine = env.context.target.placement.primary(slot) == Some(env.context.me)
        && slots.group(slot).is_none_or(voteless);
    match slots.routes.get(slot).leader {
        leader if !mine || leader == env.context.me => None,
        leader if is_permanently_gone(&env.context, leader) => Some(RECREATE_DELAY),
        leader if env.peers.contains(leader) => None,
        _ => Some(UNKNOWN_NODE_TIMEOUT),
    }
}

/// Queries these nodes for their position in a slot.
fn query_positions(env: &mut ShardEnv, slot: Slot, nodes: &[NodeId]) {
    for to in nodes {
        // An append of era 0 and term 0: a node answers with its position, or that it has no
        // replica.
        let (prev, committed, changes) = (Version::ZERO, Version::ZERO, Changes::new());
        let body = Body::Append { prev, committed, changes };
        let message = SlotMessage { slot, era: Era(0), term: Term(0), body };
        env.peers.send(*to, Lane::Ordinary, message);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::{Now, UnixMillis};

    use crate::shard::testing::leader;

    /// Clients may keep versions for longer than a cluster exists, and use them to check whether an
    /// entry is unchanged.
    #[test]
    fn a_later_cluster_reuses_no_version_of_an_earlier_one() {
        let wall = UnixMillis(1_800_000_000_000);
        let versions = [0, 5, 3_600_000].map(|later| {
            let shard = leader(Now { wall: UnixMillis(wall.0 + later), ..Now::default() });
            let last = |slot_index: usize| {
                shard.slots.local_slots[slot_index].group.as_ref().unwrap().last()
            };
            (0..shard.slots.local_slots.len()).map(last).max().unwrap()
        });
        assert!(versions.is_sorted() && versions[0] < versions[1], "{versions:?}");
        assert!(versions[1].packed() - versions[0].packed() > 500_000, "{versions:?}");
    }
}
