//! Slot migration, one step at a time: from a slot's current replicas toward its target placement.

use piccolo_schema::ids::NodeId;

use super::progress::{Progress, Stage};
use super::{Effect, Group, Role};

/// One step of a slot migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The replicas and the leader match the target placement.
    Settled,
    /// An election, config change or leader transfer is still in progress.
    Wait,
    /// Add this node as a learner.
    Learn(NodeId),
    /// Bring this follower up to date: the caller sends snapshots to the followers that need one.
    Resync(NodeId),
    /// Promote this learner, which is up to date, to a voter.
    Promote(NodeId),
    /// Remove this node from the config.
    Remove(NodeId),
    /// Replace a third voter by its [placeholder](super::placeholder_for).
    Reserve {
        /// The voter that the placeholder replaces.
        node: NodeId,
        /// Whether `node` is sent its own replacement to acknowledge, because the remaining
        /// follower is unreachable.
        informs: bool,
    },
    /// Transfer leadership to this voter.
    Transfer(NodeId),
}

/// The status of another node, as far as a leader's next step depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// The node is reachable.
    Here,
    /// The node is unreachable now.
    Away,
    /// The node is leaving, and should hold no replicas.
    Leaving,
}

impl Group {
    /// This leader's next step toward the nodes in `desired`, of which the first should lead. Steps
    /// that are possible now come before steps that wait for an unreachable node. `Settled` if this
    /// replica does not lead, or `desired` is empty.
    pub fn next_step(&self, desired: &[NodeId], presence: &dyn Fn(NodeId) -> Presence) -> Step {
        self.next_step_keeping(desired, presence, &|_| false)
    }

    /// As [`Self::next_step`], but neither removes a voter that `keeps_vote`, nor replaces it by a
    /// placeholder.
    pub fn next_step_keeping(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
        keeps_vote: &dyn Fn(NodeId) -> bool,
    ) -> Step {
        let Some(&first) = desired.first().filter(|_| self.is_leader()) else {
            // After an outage, the placement is empty until every slot has a leader.
            let is_behind = |it: &NodeId| self.is_behind(*it) && presence(*it) == Presence::Here;
            let behind = self.config.voters.iter().copied().find(is_behind);
            return behind.filter(|_| self.has_disks()).map_or(Step::Settled, Step::Resync);
        };
        if !self.serves() || !self.config_committed() {
            return Step::Wait;
        }
        self.next_membership_step(desired, presence, keeps_vote)
            .or_else(|| self.next_transfer_step(desired, presence))
            .or_else(|| self.next_blocked_step(desired))
            .unwrap_or_else(|| match presence(first) {
                _ if first == self.me => Step::Settled,
                // The target placement is about to change.
                Presence::Leaving => Step::Settled,
                Presence::Away if self.is_synced(first) => Step::Transfer(first),
                // A transfer now would hold commands until the target has caught up.
                Presence::Here | Presence::Away => Step::Resync(first),
            })
    }

    /// This leader's next step toward a group of at most `voters_max` voters that the voter
    /// `survivor` leads, because the others are going away. `None` if no step is possible now.
    pub fn next_step_toward_survivor(
        &self,
        survivor: NodeId,
        voters_max: usize,
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        if !self.serves() || !self.config_committed() {
            return Some(Step::Wait);
        }
        let is_away = |node: NodeId| node != self.me && presence(node) == Presence::Away;
        if survivor != self.me && (is_away(survivor) || !self.is_synced(survivor)) {
            return None;
        }
        let voters = self.config.voters.iter().copied();
        if voters.len() <= voters_max {
            return Some(if survivor == self.me {
                Step::Settled
            } else {
                Step::Transfer(survivor)
            });
        }
        // Unreachable voters go first, since the remaining voters must commit the removal.
        let others = voters.clone().filter(|node| ![self.me, survivor].contains(node));
        let surplus = others.max_by_key(|node| is_away(*node))?;
        let reachable = voters.clone().filter(|node| *node != surplus && !is_away(*node));
        (2 * reachable.count() >= voters.len()).then_some(Step::Remove(surplus))
    }

    /// The next membership step that is possible now. In order: remove a stray learner or surplus
    /// voter, add a learner, promote, resync, and then reserve a vote or remove a leaving voter.
    /// With a placeholder, resyncing a voter comes before adding a learner.
    fn next_membership_step(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
        keeps_vote: &dyn Fn(NodeId) -> bool,
    ) -> Option<Step> {
        let (voters, learners) = (&self.config.voters, &self.config.learners);
        let has_presence = |node: NodeId, expected| presence(node) == expected;
        let extra =
            |node: &&NodeId| !desired.contains(node) && **node != self.me && !keeps_vote(**node);
        if let Some(&stray) = learners.iter().find(|node| !desired.contains(node)) {
            return Some(Step::Remove(stray));
        }
        // Remove a surplus voter early: it may be waiting to leave while the desired node is
        // unreachable. Unreachable voters go first, since the remaining voters must commit the
        // removal.
        let surplus =
            voters.iter().filter(extra).max_by_key(|node| !has_presence(**node, Presence::Here));
        let keeps_majority_without = |gone: NodeId| {
            let stays = |node: &&NodeId| **node == self.me || has_presence(**node, Presence::Here);
            let left = voters.iter().filter(|node| **node != gone);
            left.filter(stays).count() > (voters.len() - 1) / 2
        };
        let keeps_three = self.safeguards.reserves_votes && (voters.len(), desired.len()) == (3, 2);
        let has_surplus = voters.len() > desired.len() && !keeps_three;
        if let Some(&surplus) = surplus.filter(|node| has_surplus && keeps_majority_without(**node))
        {
            return Some(Step::Remove(surplus));
        }
        let behind = |node: &NodeId| self.is_behind(*node) && has_presence(*node, Presence::Here);
        // With a placeholder the lease needs the other voter, and a successor may need the lease.
        let needed = |node: &NodeId| self.placeholder().is_some() && voters.contains(node);
        if let Some(node) = self.other_members().filter(needed).find(behind) {
            return Some(Step::Resync(node));
        }
        let absent =
            |node: &&NodeId| !self.config.has(**node) && has_presence(**node, Presence::Here);
        if let Some(&absent) = desired.iter().find(absent) {
            return Some(Step::Learn(absent));
        }
        let is_ready =
            |node: &&NodeId| self.can_promote(**node) && !has_presence(**node, Presence::Away);
        if let Some(&ready) = learners.iter().find(is_ready) {
            return Some(Step::Promote(ready));
        }
        if let Some(node) = self.other_members().find(behind) {
            return Some(Step::Resync(node));
        }
        if keeps_three {
            let step = self.next_vote_reservation_step(desired, presence);
            return step
                .filter(|it| !matches!(it, Step::Reserve { node, .. } if keeps_vote(*node)));
        }
        let leaver =
            *voters.iter().find(|node| extra(node) && has_presence(**node, Presence::Leaving))?;
        // With a placeholder the remaining voters could commit nothing without the leaving one.
        let all_reachable = || !self.other_members().any(|node| has_presence(node, Presence::Away));
        if let Some(placeholder) = self.placeholder() {
            return all_reachable().then_some(Step::Remove(placeholder));
        }
        // The remaining voters must commit the removal, or it is reverted and taken again.
        let is_away = |node: &&NodeId| **node != self.me && has_presence(**node, Presence::Away);
        (2 * voters.iter().filter(is_away).count() < voters.len() - 1)
            .then_some(Step::Remove(leaver))
    }

    /// Of three voters only two are `desired`: the step that reserves the vote of the third. `None`
    /// while the third is reachable and staying, or both other voters are unreachable.
    fn next_vote_reservation_step(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        if !desired.contains(&self.me) || !desired.iter().all(|node| self.config.has_voter(*node)) {
            return None;
        }
        let node = self.other_members().find(|node| !desired.contains(node))?;
        let follower = *desired.iter().find(|node| **node != self.me)?;
        let informs = presence(follower) == Presence::Away;
        match presence(node) {
            // It is a successor that is not on the ring yet.
            Presence::Here => None,
            Presence::Away if informs => None,
            // The other follower and the successor could elect without issuer and holder.
            _ if self.permit_of(node).is_some() => Some(Step::Wait),
            Presence::Away | Presence::Leaving => Some(Step::Reserve { node, informs }),
        }
    }

    /// The leader transfer that is possible now: to the first desired node, or to any desired node
    /// if this leader is not one of them.
    fn next_transfer_step(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        let candidates = if desired.contains(&self.me) { &desired[..1] } else { desired };
        let can_lead = |node: &&NodeId| {
            self.config.has_voter(**node)
                && self.is_synced(**node)
                && presence(**node) == Presence::Here
        };
        let next = candidates.iter().find(can_lead).filter(|node| **node != self.me);
        next.map(|next| Step::Transfer(*next))
    }

    /// The number of complete voting replicas on reachable nodes, including this leader. Zero if
    /// this replica does not lead.
    pub fn reachable_replicas(&self, is_reachable: &dyn Fn(NodeId) -> bool) -> usize {
        let Role::Leader(leader_state) = &self.role else { return self.is_alone.into() };
        let is_complete = |progress: &&Progress| {
            progress.stage == Stage::Follows
                && self.config.has_voter(progress.node)
                && is_reachable(progress.node)
        };
        1 + leader_state.followers.iter().filter(is_complete).count()
    }

    /// The next step that has to wait for an unreachable node: adding a missing desired node as a
    /// learner, or else resyncing a member that is behind.
    fn next_blocked_step(&self, desired: &[NodeId]) -> Option<Step> {
        if let Some(&absent) = desired.iter().find(|node| !self.config.has(**node)) {
            return Some(Step::Learn(absent));
        }
        self.other_members().find(|node| self.is_behind(*node)).map(Step::Resync)
    }

    /// Whether a follower is replicating and has acknowledged a change of this term and its
    /// snapshot, so that it is up to date or nearly.
    pub fn is_synced(&self, node: NodeId) -> bool {
        let synced = |p: &Progress| {
            p.stage == Stage::Follows && p.acked.term == self.term && p.acked >= p.unacked_snapshot
        };
        self.progress(node).is_some_and(synced)
    }

    /// Whether a learner is up to date, and would still have its replica after a crash.
    pub fn can_promote(&self, learner: NodeId) -> bool {
        self.is_synced(learner)
            && self.progress(learner).is_some_and(|it| it.durable().term == self.term)
    }

    /// Whether a node has to be brought up to date: it needs a snapshot, or is still a learner.
    fn is_behind(&self, node: NodeId) -> bool {
        let needs_snapshot =
            |p: &Progress| matches!(p.stage, Stage::Lacks | Stage::Snapshot { .. });
        self.config.learners.contains(&node) || self.progress(node).is_some_and(needs_snapshot)
    }

    /// This leader's record of the follower `node`; `None` if there is none, or it does not lead.
    pub(super) fn progress(&self, node: NodeId) -> Option<&Progress> {
        let Role::Leader(leader_state) = &self.role else { return None };
        leader_state.followers.iter().find(|progress| progress.node == node)
    }

    /// Takes a step that [`Self::next_step`] has just returned. `Settled`, `Wait` and `Resync` do
    /// nothing here.
    ///
    /// # Panics
    ///
    /// The step changes the config while the previous config is not committed.
    pub fn take_step(&mut self, step: Step, out: &mut Vec<Effect>) {
        let without = |nodes: &[NodeId], gone: NodeId| -> Vec<NodeId> {
            nodes.iter().copied().filter(|node| *node != gone).collect()
        };
        let mut voters = self.config.voters.clone();
        let mut learners = self.config.learners.clone();
        match step {
            Step::Settled | Step::Wait | Step::Resync(_) => return,
            Step::Transfer(to) => return self.begin_transfer(to, out),
            Step::Reserve { node, informs } => {
                return self.replace_voter_by_placeholder(node, informs, out);
            }
            Step::Learn(node) => learners.push(node),
            Step::Promote(node) => {
                learners = without(&learners, node);
                voters.push(node);
            }
            Step::Remove(node) => {
                voters = without(&voters, node);
                learners = without(&learners, node);
            }
        }
        assert!(self.config_committed(), "the previous config is not committed");
        debug_assert!(self.serves());
        self.change_config(voters, learners, out);
    }
}
