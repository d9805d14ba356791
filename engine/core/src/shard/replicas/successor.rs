//! A restarted node takes over the votes that were
//! [reserved](piccolo_ring::group::placeholder_for) for it when it stopped.

use piccolo_ring::group::{Group, is_placeholder, placeholder_for};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::{Body, DiskInfo, SlotMessage};
use piccolo_wal::position::SlotPosition;

use super::Replicas;
use super::observer::Observer;
use super::pending_checks::ReplicaEvent;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// Whether the other replica may have committed writes with an earlier instance of the successor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SuccessorCheck {
    /// No: it supports this leader, or the successor's WAL shows that no process ran in between.
    Verified,
    /// Unknown so far: the other replica may answer soon.
    Undecided,
    /// Possibly: the other replica is down, and the successor has started without its data.
    Unverified,
}

impl<O: Observer> Replicas<O> {
    /// The node for which the slot at `slot_index` reserves a vote, if that node is reachable.
    pub(crate) fn successor(&self, env: &ShardEnv, slot_index: usize) -> Option<NodeId> {
        let placeholder = self.local_slots[slot_index].group.as_ref()?.placeholder()?;
        env.context.members.vote_holder_of(placeholder).filter(|node| env.peers.is_reachable(*node))
    }

    /// Passes the slot's reserved vote to the successor. Returns whether that was possible. An
    /// unverified successor also makes the replica skip terms, and is reported to maintenance.
    pub(crate) fn transfer_vote_to_successor(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
    ) -> bool {
        let Some(successor) = self.successor(env, slot_index) else { return false };
        let succession = self.check_successor_history(env, slot_index, successor);
        if succession == SuccessorCheck::Undecided {
            return false;
        }
        let (slot, mut is_passed) = (self.slot_at(slot_index), false);
        self.with_group_then_run_effects(env, slot_index, |group, _, out| {
            is_passed = group.pass_vote_to(successor, out);
            if is_passed && succession == SuccessorCheck::Unverified {
                group.skip_terms(successor, out);
            }
        });
        if is_passed {
            self.pending_checks.slots_to_check_for_retransmit.insert(slot);
            if succession == SuccessorCheck::Unverified {
                self.pending_checks
                    .events
                    .push((slot, ReplicaEvent::UnverifiedSuccessor(successor)));
            }
        }
        is_passed
    }

    /// Whether `node` is to get the reserved vote of a slot, but cannot get it yet.
    pub(crate) fn awaits_vote_transfer(&self, env: &ShardEnv, slot: Slot, node: NodeId) -> bool {
        let slot_index = self.slot_index(slot);
        self.successor(env, slot_index) == Some(node)
            && self.check_successor_history(env, slot_index, node) == SuccessorCheck::Undecided
    }

    /// What is known about earlier instances of `successor` in the slot at `slot_index`.
    fn check_successor_history(
        &self,
        env: &ShardEnv,
        slot_index: usize,
        successor: NodeId,
    ) -> SuccessorCheck {
        let Context { members, me, now, .. } = &env.context;
        let Some(group) = &self.local_slots[slot_index].group else {
            return SuccessorCheck::Undecided;
        };
        let until = |voter, epoch| members.bonds.valid_until(voter, epoch);
        let is_down =
            |voter: &NodeId| voter != me && !is_placeholder(*voter) && members.is_down(*voter);
        if !members.roll.wiped.contains(&successor) || group.leased_until(until) > now.moment {
            SuccessorCheck::Verified
        } else if group.config().voters.iter().any(is_down) {
            SuccessorCheck::Unverified
        } else {
            SuccessorCheck::Undecided
        }
    }

    /// The number of keys that are lost if `message` completes a snapshot from a leader that lacks
    /// changes which the replica at `slot_index` knows to be committed.
    #[inline]
    pub(super) fn keys_overwritten_by(
        &self,
        slot_index: usize,
        message: &SlotMessage,
        info: DiskInfo,
    ) -> Option<usize> {
        let Body::Close { config, .. } = &message.body else { return None };
        let group = self.local_slots[slot_index].group.as_ref()?;
        let has_diverged = message.era == group.era() && group.has_diverged_from(config)
            || group.has_commits_unknown_to(message, info);
        has_diverged.then(|| self.local_slots[slot_index].table.len())
    }

    /// Whether this node holds nothing of a slot, and has evidence against the replica that
    /// requests its vote or opens a snapshot. A replica that missed a whole instance of this node
    /// mistakes it for the successor, and may lack writes that the true successor acknowledged.
    #[inline]
    pub(super) fn distrusts_sender(
        &self,
        env: &ShardEnv,
        from: NodeId,
        message: &SlotMessage,
    ) -> bool {
        let SlotMessage { slot, era, term, .. } = *message;
        if !matches!(message.body, Body::Open { .. } | Body::Canvass { .. }) {
            // Reading the route would cost each append and acknowledgement a cache miss.
            return false;
        }
        let route = self.routes.get(slot);
        let is_outdated = |term| {
            route.era == era
                && route.term > term
                && route.leader != from
                && !is_gone_and_not_our_predecessor(&env.context, route.leader)
        };
        let has_evidence = match message.body {
            Body::Open { .. } => is_outdated(term) || route.era > era,
            Body::Canvass { last, .. } => {
                let is_led = route.leader != from && env.peers.is_reachable(route.leader);
                let is_behind = self
                    .inactive_replica(slot)
                    .is_some_and(|inactive| inactive.position > SlotPosition { era, last });
                is_led || is_behind || is_outdated(last.term) || route.era > era
            }
            _ => false,
        };
        has_evidence
            && self.local_slots[self.slot_index(slot)].position().is_none()
            && self.group(slot).is_none_or(Group::has_never_held)
    }
}

/// Whether `node` will never return, and is not this node's previous instance. Writes that such a
/// leader committed with an earlier instance of this node have no replica left to wait for.
fn is_gone_and_not_our_predecessor(context: &Context, node: NodeId) -> bool {
    let members = &context.members;
    members.over.contains(&node)
        && members.vote_holder_of(placeholder_for(node)) != Some(context.me)
}

/// Whether a leader has a placeholder and an unreachable voter, so that only the successor can
/// restore its quorum.
pub(crate) fn needs_successor(env: &ShardEnv, group: &Group) -> bool {
    let Some(placeholder) = group.placeholder().filter(|_| group.is_leader()) else { return false };
    let is_away = |voter: &NodeId| {
        *voter != placeholder && *voter != env.context.me && !env.peers.is_reachable(*voter)
    };
    group.config().voters.iter().any(is_away)
}
