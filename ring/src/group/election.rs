//! Leader election: pre-vote, campaign and voting.

use piccolo_schema::ids::{NodeId, Term, Version};
use piccolo_schema::slot_message::{Body, DiskInfo};

use super::lease::AcknowledgedLeader;
use super::{Effect, Group, Lane, LeaseGrants, Role, is_placeholder};

#[cfg(test)]
mod tests;

/// The resigned term of a candidate for which no leader resigned. Real terms start at one.
const NO_RESIGNED_TERM: Term = Term(0);

/// The state of a candidate or pre-candidate.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Candidacy {
    /// This is a pre-vote: the term has not been incremented yet.
    pre_vote: bool,
    /// The voters that have granted their vote, including the candidate.
    votes: Vec<NodeId>,
    /// Those of them that [may have forgotten](Group::may_have_forgotten) changes.
    crashed_voters: Vec<NodeId>,
    resignation: Resignation,
}

/// The resignation of a leader in favor of a candidate, in a leader transfer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Resignation {
    leader: NodeId,
    /// The term that it led.
    term: Term,
    /// It is also that leader's vote in the next term.
    is_vote: bool,
}

impl Resignation {
    const NONE: Self = Self { leader: NodeId::NONE, term: NO_RESIGNED_TERM, is_vote: false };
}

impl Group {
    /// Campaigns for leadership, because the leader has failed or none was elected. It starts with
    /// a pre-vote, so that a candidate that cannot win does not disrupt the group. Calling it again
    /// restarts the campaign. Only a voter campaigns.
    ///
    /// The caller has the clock and decides when: after the lease grant to the leader has expired,
    /// in placement order, and again after a varying delay.
    pub fn campaign(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        if self.is_leader() || self.entries_discarded || !self.config.has_voter(self.me) {
            return;
        }
        // A new campaign would discard the election that only waits for this replica's fsync.
        if grants.may_have_earlier_grants() || self.voted_for.is_some() && !self.fsync_term() {
            return;
        }
        let resignation = match &self.role {
            Role::Candidate(candidacy) => candidacy.resignation,
            Role::Follower { .. } | Role::Leader(_) | Role::Creator(_) => Resignation::NONE,
        };
        if self.lease_allows_vote(self.me, resignation.term, |leader, epoch| {
            grants.has_lapsed(leader, epoch)
        }) {
            self.request_vote(true, resignation, grants, out);
        } else {
            self.request_lease_release(out);
        }
    }

    /// Whether this candidate has a majority of pre-votes, but waits for more: so many of them are
    /// from voters that have crashed that only another voter may have some committed change.
    pub fn awaits_more_voters(&self) -> bool {
        let Role::Candidate(candidacy) = &self.role else { return false };
        let (votes, majority) = (self.count_voters(&candidacy.votes), self.config.majority());
        // The commit rule allows for one voter that forgets.
        let reliable = votes + 1 - self.count_voters(&candidacy.crashed_voters);
        candidacy.pre_vote
            && (majority..self.config.voters.len()).contains(&votes)
            && reliable < majority
    }

    /// Continues a campaign that [awaits more voters](Self::awaits_more_voters) without them. That
    /// can lose committed changes, which the caller must report.
    pub fn campaign_without_more_voters(
        &mut self,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        if let Role::Candidate(candidacy) = &mut self.role {
            candidacy.crashed_voters.clear();
            self.count_votes(grants, out);
        }
    }

    fn count_voters(&self, nodes: &[NodeId]) -> usize {
        self.config.voters.iter().filter(|voter| nodes.contains(voter)).count()
    }

    /// Withdraws the lease grant to the previous leader if it has expired. Returns whether no
    /// leader can rely on this replica any more. If one can, that leader is asked for a release.
    pub fn try_withdraw_grant(&self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) -> bool {
        let is_withdrawn = !grants.may_have_earlier_grants()
            && self.lease_allows_vote(self.me, NO_RESIGNED_TERM, |leader, epoch| {
                grants.withdraw(leader, epoch)
            });
        if !is_withdrawn {
            self.request_lease_release(out);
        }
        is_withdrawn
    }

    /// Becomes a candidate and sends Raft's `RequestVote`, or a pre-vote, to the other voters. Also
    /// drops any staged snapshot, and counts the votes at once: they may be a majority already.
    fn request_vote(
        &mut self,
        pre_vote: bool,
        resignation: Resignation,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let mut votes = vec![self.me];
        let has_leaders_vote = resignation.is_vote && self.term == resignation.term.next();
        votes.extend(has_leaders_vote.then_some(resignation.leader));
        let crashed_voters = Vec::from_iter(self.may_have_forgotten().then_some(self.me));
        self.drop_staged_snapshot(out);
        self.role =
            Role::Candidate(Box::new(Candidacy { pre_vote, votes, crashed_voters, resignation }));
        let other_voters = self.config.voters.iter().copied().filter(|voter| *voter != self.me);
        for voter in other_voters.filter(|voter| !is_placeholder(*voter)).collect::<Vec<_>>() {
            let body = Body::Canvass { pre: pre_vote, last: self.last, given_up: resignation.term };
            self.send(voter, Lane::Ordinary, body, out);
        }
        self.count_votes(grants, out);
    }

    /// With a majority of the latest config's voters, moves from pre-vote to vote, or from vote to
    /// leader. The first step raises the term, and is taken only if no lease grant forbids it; an
    /// expired grant is withdrawn.
    pub(super) fn count_votes(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        let Role::Candidate(candidacy) = &self.role else { return };
        let Candidacy { pre_vote, resignation, .. } = **candidacy;
        let count = self.count_voters(&candidacy.votes);
        // The candidate's fsync overlaps those of the voters: its own vote counts only afterward.
        let must_wait = if pre_vote { self.awaits_more_voters() } else { !self.fsync_term() };
        if must_wait || count < self.config.majority() {
            return;
        }
        if !pre_vote {
            return self.become_leader(resignation.leader, out);
        }
        // Voting for itself is also a vote against the previous leader.
        if self.lease_allows_vote(self.me, resignation.term, |leader, epoch| {
            grants.withdraw(leader, epoch)
        }) {
            self.become_follower(self.term.next(), NodeId::NONE, out);
            self.voted_for = self.me;
            self.request_vote(false, resignation, grants, out);
        }
    }

    /// Whether a vote for `candidate` cannot break the lease of the leader that this replica last
    /// acknowledged. True if there is no such leader, it is the candidate, it resigned, or its
    /// grant has expired. A read permit that this replica has issued forbids any vote.
    fn lease_allows_vote(
        &self,
        candidate: NodeId,
        resigned_term: Term,
        has_expired: impl Fn(NodeId, u64) -> bool,
    ) -> bool {
        if self.has_issued_permits() {
            return false;
        }
        let Some(AcknowledgedLeader { leader, term, epoch }) = self.acknowledged_leader else {
            return true;
        };
        leader == candidate || term == resigned_term || has_expired(leader, epoch)
    }

    /// Handles Raft's `RequestVote`, or a pre-vote. Beyond Raft's rules, it refuses if this replica
    /// may have forgotten data, or if a lease grant forbids the vote, in which case it requests a
    /// release. A refusal is an acknowledgement; a leader probes or dismisses the candidate.
    pub(super) fn receive_request_vote(
        &mut self,
        from: NodeId,
        pre_vote: bool,
        last: Version,
        resigned_term: Term,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        // A leader does not step down. Its reply tells the candidate that there is a leader.
        if self.is_leader() {
            return self.probe_or_dismiss(from, out);
        }
        if pre_vote && last < self.last {
            self.repeat_pre_vote_request(from, out);
        }
        let has_expired = |leader, epoch| {
            if pre_vote { grants.has_lapsed(leader, epoch) } else { grants.withdraw(leader, epoch) }
        };
        let has_vote_left = pre_vote || !self.voted_for.is_some() || self.voted_for == from;
        // An empty replica may replace a dropped one on this node that held more.
        let may_have_forgotten = self.last == Version::ZERO && !self.is_new_to_slot;
        // The term after a resignation can have no other leader that relies on an earlier grant.
        let is_transfer =
            !pre_vote && resigned_term != NO_RESIGNED_TERM && self.term == resigned_term.next();
        let may_break_lease = grants.may_have_earlier_grants() && !is_transfer;
        if !has_vote_left || may_have_forgotten || last < self.last || may_break_lease {
            return self.send_ack(from, grants, out);
        }
        if !self.lease_allows_vote(from, resigned_term, has_expired) {
            self.request_lease_release(out);
            return self.send_ack(from, grants, out);
        }
        if !pre_vote {
            self.become_follower(self.term, NodeId::NONE, out);
            self.voted_for = from;
            return self.send_vote_when_durable(out);
        }
        // Two pre-candidates that grant each other's request would split the votes, so one of them
        // gives up. It gets this request before the other's answer, which takes the same link.
        if matches!(&self.role, Role::Candidate(candidacy) if candidacy.pre_vote)
            && (last, from) > (self.last, self.me)
            && !self.awaits_more_voters()
        {
            self.become_follower(self.term, NodeId::NONE, out);
        }
        self.send(from, Lane::Ordinary, Body::Vote { pre: true }, out);
    }

    /// Makes a pre-candidate repeat its request to a `voter` that is behind it and now campaigns.
    /// So the lease grant for which that voter may have refused has expired.
    fn repeat_pre_vote_request(&self, voter: NodeId, out: &mut Vec<Effect>) {
        if let Role::Candidate(candidacy) = &self.role
            && candidacy.pre_vote
            && !candidacy.votes.contains(&voter)
            && self.config.has_voter(voter)
        {
            let given_up = candidacy.resignation.term;
            let body = Body::Canvass { pre: true, last: self.last, given_up };
            self.send(voter, Lane::Ordinary, body, out);
        }
    }

    /// Records a new vote or pre-vote for the current round, and moves on if that makes a majority.
    /// Does nothing unless this replica is a candidate.
    pub(super) fn receive_vote(
        &mut self,
        from: NodeId,
        pre_vote: bool,
        info: DiskInfo,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let Role::Candidate(candidacy) = &mut self.role else { return };
        if candidacy.pre_vote == pre_vote && !candidacy.votes.contains(&from) {
            candidacy.votes.push(from);
            candidacy.crashed_voters.extend((info == DiskInfo::MayHaveForgotten).then_some(from));
            self.count_votes(grants, out);
        }
    }

    /// Handles Raft's `TimeoutNow`: the leader of this term transfers leadership to this replica,
    /// which then commits `last` and campaigns without a pre-vote. It ignores the message unless it
    /// is a voter at `last`, and bound by no other lease.
    pub(super) fn receive_timeout_now(
        &mut self,
        from: NodeId,
        last: Version,
        info: DiskInfo,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let resigned_term = self.term;
        let can_lead = self.has_vote() && self.last() == last && !self.is_leader();
        if can_lead && self.lease_allows_vote(self.me, resigned_term, |_, _| false) {
            // The leader resigned only after everything was committed.
            self.advance_commit(last);
            self.become_follower(resigned_term.next(), NodeId::NONE, out);
            self.voted_for = self.me;
            let is_vote = info != DiskInfo::VotesSeparately;
            let resignation = Resignation { leader: from, term: resigned_term, is_vote };
            self.request_vote(false, resignation, grants, out);
        }
    }
}
