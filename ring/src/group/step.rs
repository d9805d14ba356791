//! The next single step from the replicas that a slot has to those it should have.

use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::Config;

use super::progress::{Progress, Stage};
use super::{Effect, Group, Role, is_placeholder};

/// One step of a move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Everybody is in place.
    Settled,
    /// Something is under way.
    Wait,
    /// Let this node follow.
    Learn(NodeId),
    /// Bring this one up to date: the caller sends the slot to those who lack it.
    Resync(NodeId),
    /// Give this learner, who is up to date, a vote.
    Promote(NodeId),
    /// Let this one go.
    Remove(NodeId),
    /// Replace a third voter by its [placeholder](super::placeholder_for).
    Reserve {
        /// The voter.
        node: NodeId,
        /// The remaining follower is away, so `node` has to acknowledge its own replacement.
        informs: bool,
    },
    /// Give this voter the lead.
    Transfer(NodeId),
}

/// How another node is, as far as a leader's next step depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// It can be reached.
    Here,
    /// It cannot be reached now.
    Away,
    /// It is to hold nothing any more.
    Leaving,
}

impl Group {
    /// The next step towards `desired` (first: who should lead), as this leader sees it. What can
    /// be done now comes before what has to wait for a node that is away.
    pub fn next_step(&self, desired: &[NodeId], presence: &dyn Fn(NodeId) -> Presence) -> Step {
        let Some(&first) = desired.first().filter(|_| self.is_leader()) else {
            return Step::Settled;
        };
        if !self.serves() || !self.config_committed() {
            return Step::Wait;
        }
        self.next_member(desired, presence)
            .or_else(|| self.next_leader(desired, presence))
            .or_else(|| self.next_absent(desired))
            .unwrap_or_else(|| match presence(first) {
                _ if first == self.me => Step::Settled,
                // Others are wished for in a moment.
                Presence::Leaving => Step::Settled,
                Presence::Away if self.is_synced(first) => Step::Transfer(first),
                // Work would be held for as long as it takes to bring the target up to date.
                Presence::Here | Presence::Away => Step::Resync(first),
            })
    }

    /// The next change of who holds the slot that can be made now.
    fn next_member(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        let (voters, learners) = (&self.config.voters, &self.config.learners);
        let is = |node: NodeId, how| presence(node) == how;
        let extra = |node: &&NodeId| !desired.contains(node) && **node != self.me;
        if let Some(&stray) = learners.iter().find(|node| !desired.contains(node)) {
            return Some(Step::Remove(stray));
        }
        // There are enough without it, and it may be waiting to leave while the one that is desired
        // cannot be reached. Whoever is away goes first: the others have to agree.
        let spare = voters.iter().filter(extra).max_by_key(|node| !is(**node, Presence::Here));
        let stands = |gone: NodeId| {
            let stays = |node: &&NodeId| **node == self.me || is(**node, Presence::Here);
            let left = voters.iter().filter(|node| **node != gone);
            left.filter(stays).count() > (voters.len() - 1) / 2
        };
        let keeps_three = self.safeguards.reserves_votes && (voters.len(), desired.len()) == (3, 2);
        let has_spare = voters.len() > desired.len() && !keeps_three;
        if let Some(&spare) = spare.filter(|node| has_spare && stands(**node)) {
            return Some(Step::Remove(spare));
        }
        let behind = |node: &NodeId| self.is_behind(*node) && is(*node, Presence::Here);
        // Beside a placeholder the lease needs the other voter, and a successor may need the lease.
        let needed = |node: &NodeId| self.placeholder().is_some() && voters.contains(node);
        if let Some(node) = self.others().filter(needed).find(behind) {
            return Some(Step::Resync(node));
        }
        let absent = |node: &&NodeId| !self.config.has(**node) && is(**node, Presence::Here);
        if let Some(&absent) = desired.iter().find(absent) {
            return Some(Step::Learn(absent));
        }
        if let Some(&ready) = learners.iter().find(|node| self.is_synced(**node)) {
            return Some(Step::Promote(ready));
        }
        if let Some(node) = self.others().find(behind) {
            return Some(Step::Resync(node));
        }
        if keeps_three {
            return self.next_reservation(desired, presence);
        }
        let leaver = *voters.iter().find(|node| extra(node) && is(**node, Presence::Leaving))?;
        // Beside a placeholder the voters that stay could commit nothing without the leaver.
        let all_answer = || !self.others().any(|node| is(node, Presence::Away));
        match self.placeholder() {
            Some(placeholder) => all_answer().then_some(Step::Remove(placeholder)),
            None => Some(Step::Remove(leaver)),
        }
    }

    /// Of three voters only two are `desired`: the step that reserves the vote of the third.
    fn next_reservation(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        if !desired.contains(&self.me) || !desired.iter().all(|node| self.config.has_voter(*node)) {
            return None;
        }
        let node = self.others().find(|node| !desired.contains(node))?;
        let follower = *desired.iter().find(|node| **node != self.me)?;
        let informs = presence(follower) == Presence::Away;
        match presence(node) {
            // It is a successor that has no place on the ring yet.
            Presence::Here => None,
            Presence::Away if informs => None,
            Presence::Away | Presence::Leaving => Some(Step::Reserve { node, informs }),
        }
    }

    /// Whom to give the lead now: the first of those desired, or any of them from one that is not.
    fn next_leader(
        &self,
        desired: &[NodeId],
        presence: &dyn Fn(NodeId) -> Presence,
    ) -> Option<Step> {
        let candidates = if desired.contains(&self.me) { &desired[..1] } else { desired };
        let able = |node: &&NodeId| {
            self.config.has_voter(**node)
                && self.is_synced(**node)
                && presence(**node) == Presence::Here
        };
        let next = candidates.iter().find(able).filter(|node| **node != self.me);
        next.map(|next| Step::Transfer(*next))
    }

    /// Whole copies with a vote, this leader's included, on nodes that are here; none if this
    /// replica does not lead.
    pub fn copies(&self, is_here: &dyn Fn(NodeId) -> bool) -> usize {
        let Role::Leader(reign) = &self.role else { return 0 };
        let whole = |of: &&Progress| {
            of.stage == Stage::Follows && self.config.has_voter(of.node) && is_here(of.node)
        };
        1 + reign.followers.iter().filter(whole).count()
    }

    /// What has to wait until a node is back.
    fn next_absent(&self, desired: &[NodeId]) -> Option<Step> {
        if let Some(&absent) = desired.iter().find(|node| !self.config.has(**node)) {
            return Some(Step::Learn(absent));
        }
        self.others().find(|node| self.is_behind(*node)).map(Step::Resync)
    }

    /// Everybody who holds the slot beside this replica, or is to.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        let all = self.config.voters.iter().chain(&self.config.learners);
        all.copied().filter(|node| *node != self.me && !is_placeholder(*node))
    }

    /// Whether a follower has everything of this term up to now, or nearly.
    pub fn is_synced(&self, node: NodeId) -> bool {
        let synced = |p: &Progress| p.stage == Stage::Follows && p.acked.term == self.term;
        self.progress(node).is_some_and(synced)
    }

    /// Whether a node has to be brought up to date: it lacks the slot, or has no vote yet.
    fn is_behind(&self, node: NodeId) -> bool {
        let lacks = |p: &Progress| matches!(p.stage, Stage::Lacks | Stage::Snapshot { .. });
        self.config.learners.contains(&node) || self.progress(node).is_some_and(lacks)
    }

    fn progress(&self, node: NodeId) -> Option<&Progress> {
        let Role::Leader(reign) = &self.role else { return None };
        reign.followers.iter().find(|progress| progress.node == node)
    }

    /// Takes a step that [`Self::next_step`] named just now.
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
            Step::Reserve { node, informs } => return self.reserve_vote(node, informs, out),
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

    /// Goes on without those who have been silent for as long as a lease, where that is for this
    /// leader to decide. Returns whether it did anything.
    ///
    /// A change of the config that they keep from being committed is taken back: every majority of
    /// the config before has one in common with every majority of either. And of two voters each is
    /// part of every majority, so that nobody can lead or decide without this one, whatever the
    /// other believes: that one follows on as a learner, and gets its vote back when it is up to
    /// date. Whether the leader acknowledges writes meanwhile is up to [`Self::takes_writes`].
    pub fn go_on_without(
        &mut self,
        is_silent: &dyn Fn(NodeId) -> bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        self.inform_replaced(is_silent, out);
        let Role::Leader(reign) = &self.role else { return false };
        let lost = |voters: &[NodeId]| {
            let heard = |node: &&NodeId| **node == self.me || !is_silent(**node);
            voters.iter().filter(heard).count() <= voters.len() / 2
        };
        let Config { voters, learners, .. } = &self.config;
        if !lost(voters) {
            return false;
        }
        let (voters, learners) = if self.config_committed() {
            if voters.len() != 2 {
                return false;
            }
            let other = voters.iter().filter(|node| **node != self.me);
            (vec![self.me], learners.iter().chain(other).copied().collect())
        } else {
            let Some(before) = &reign.before else { return false };
            if lost(&before.voters) || before.voters == *voters {
                return false;
            }
            (before.voters.clone(), before.learners.clone())
        };
        self.call_off(out);
        self.change_config(voters, learners, out);
        true
    }
}
