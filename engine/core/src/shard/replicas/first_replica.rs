//! The migration of a slot whose voters all leave. It begins with a single new replica, which then
//! leads. The further replicas wait until the other such slots have their first, since time or
//! memory may run out.

use piccolo_ring::group::{Group, Presence, Step};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::Config;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;

/// Above this percentage of its limit, a node is near the RAM that the manual advises.
const OVERFULL_ABOVE_PERCENT: u32 = 115;

/// A leader of this many voters continues alone when the other one is gone.
const VOTERS_WHILE_STOPPING: usize = 2;

/// How far a slot is with its first replica on a node that stays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FirstReplica {
    /// No voter stays.
    Missing,
    /// The replica votes, and needs this step to do without the others.
    Needs(Step),
    /// The replica leads, and no further one has been started.
    Leads,
}

impl<O: Observer> Replicas<O> {
    /// `None` unless the slot is led here, and depends on its first new replica.
    pub(crate) fn first_replica(&self, env: &ShardEnv, slot: Slot) -> Option<FirstReplica> {
        let Context { members, target, .. } = &env.context;
        let group = self.group(slot).filter(|group| group.is_leader())?;
        let Config { voters, learners, .. } = group.config();
        let mut staying = voters.iter().copied().filter(|it| stays(&env.context, *it));
        let Some(survivor) = staying.next() else { return Some(FirstReplica::Missing) };
        let is_only_new_replica = staying.next().is_none() && learners.is_empty();
        // With a single owner, the other voters keep their votes for their return. But they must
        // not take the majority with them because no substitute has room.
        let lacks_room =
            || self.admissions.is_refused(slot) && self.target_replica_nodes(env, slot).len() == 1;
        let replaces_others = || target.placement.owners(slot).len() > 1 || lacks_room();
        if !is_only_new_replica || voters.len() == 1 || !replaces_others() {
            return None;
        }
        let (presence, replicas) =
            (|node| env.node_availability(node), target.placement.replicas());
        let mut others = voters.iter().copied().filter(|it| *it != survivor);
        // Two voters survive no crash of their leader, and after an outage both must start. A leave
        // has no time limit and a disk keeps its keys, so neither takes that risk without need.
        let is_needed = || {
            self.feed.disk.is_none()
                || voters.iter().any(|it| members.short_of_time.contains(it))
                || lacks_room()
        };
        let are_stopping = others.clone().all(|it| members.is_stopping(it));
        let voters_max = if are_stopping && is_needed() {
            VOTERS_WHILE_STOPPING
        } else if voters.len() <= replicas && !are_stopping {
            return None;
        } else if others.any(|it| it != env.context.me && presence(it) == Presence::Away) {
            replicas
        } else {
            voters.len()
        };
        Some(match group.next_step_toward_survivor(survivor, voters_max, &presence)? {
            Step::Settled => FirstReplica::Leads,
            step => FirstReplica::Needs(step),
        })
    }

    /// The step that goes before all others toward `target`, if the slot has one.
    pub(super) fn next_step_for_first_replica(
        &self,
        env: &ShardEnv,
        group: &Group,
        target: &[NodeId],
    ) -> Option<Step> {
        let slot = group.slot();
        match self.first_replica(env, slot)? {
            FirstReplica::Missing if target.len() > 1 => {
                let presence = |node| self.presence_for_migration(env, slot, node);
                let has_begun = |node| group.config().has(node);
                let can_receive = |node: &NodeId| {
                    presence(*node) == Presence::Here
                        && (has_begun(*node) || !self.is_admission_deferred(env, slot, *node))
                };
                let receivers = target.iter().copied().filter(can_receive);
                // In a staggered stop, a substitute has filled up before the others get any slot.
                let first = receivers.min_by_key(|it| {
                    let has_refused = self.admissions.has_refused(slot, *it);
                    (!has_begun(*it), is_overfull(&env.context, *it), has_refused)
                })?;
                Some(group.next_step_keeping(&[first], &presence, &|_| true))
            }
            FirstReplica::Needs(step) => Some(step),
            FirstReplica::Missing | FirstReplica::Leads => None,
        }
    }

    /// Whether `node` gets a slot's first new replica without being asked for room. A stopping node
    /// cannot wait as a leaving node can, and a full node is better than lost keys. Keys that stay
    /// on a disk are not worth the risk that the receiver runs out of RAM.
    pub(super) fn may_exceed_limit(
        &self,
        context: &Context,
        config: &Config,
        node: NodeId,
    ) -> bool {
        is_stopping(context)
            && !config.voters.iter().any(|it| stays(context, *it))
            && (self.feed.disk.is_none() || !is_overfull(context, node))
    }
}

/// Whether this node is stopping. A stop during a leave shows only in `is_about_to_depart`, since
/// the node is off the ring already.
pub(crate) fn is_stopping(context: &Context) -> bool {
    let Context { members, target, me, .. } = context;
    target.leaving
        && (members.is_about_to_depart
            || target.placement.candidates().iter().any(|it| it.id == *me))
}

/// Whether all other voters of this replica's slot are stopping, or not alive.
pub(crate) fn is_last_replica(context: &Context, group: &Group) -> bool {
    let members = &context.members;
    let outlasts_this_node = |voter: NodeId| {
        let mut live = members.nodes.iter().filter(|it| it.state.is_live());
        live.any(|it| it.id.directory() == voter.directory() && !members.stopping.contains(&it.id))
    };
    let holders = group.config().voters.iter().filter_map(|it| members.vote_holder_of(*it));
    group.has_vote() && !holders.filter(|it| *it != context.me).any(outlasts_this_node)
}

/// Whether [`is_last_replica`] may differ between two views of the members.
pub(crate) fn may_change_last_replicas(before: &Members, after: &Members) -> bool {
    let live = |it: &NodeView| it.state.is_live().then_some(it.id);
    (&before.stopping, &before.successors) != (&after.stopping, &after.successors)
        || !before.nodes.iter().filter_map(live).eq(after.nodes.iter().filter_map(live))
}

fn stays(context: &Context, voter: NodeId) -> bool {
    let Context { members, target, me, .. } = context;
    if voter == *me {
        return !target.leaving;
    }
    !members.is_leaving(voter) && !members.is_down(voter) && !members.is_stopping(voter)
}

fn is_overfull(context: &Context, node: NodeId) -> bool {
    context.members.full.get(&node).is_some_and(|percent| *percent > OVERFULL_ABOVE_PERCENT)
}
