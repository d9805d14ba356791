//! The vote on the next list: one instance of Paxos for each list, whose nodes are the acceptors.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::cache::{ActiveList, Ballot, CacheReport};

use super::ListReplica;
use crate::lease_grants::LEASE;
use crate::simulation::Path;

/// How long a node leaves the first ballot to each node before it.
const TURN: Duration = Duration::from_millis(100);
/// How often further ballots double that time.
const TURN_DOUBLINGS_MAX: u64 = 3;
/// How many numbers a reset skips. The lost nodes may have chosen further lists, but not so many.
const RESET_SKIPPED_NUMBERS: u64 = 1 << 24;

impl ListReplica {
    /// The acceptor: takes over the proposal and the ballot of a node with the same list.
    pub(super) fn vote_on(&mut self, report: &CacheReport) {
        if report.accepted.as_ref().is_some_and(|(ballot, _)| *ballot >= self.own.promised) {
            self.own.accepted.clone_from(&report.accepted);
        }
        if report.promised > self.own.promised {
            (self.own.promised, self.change_due_since) = (report.promised, None);
        }
    }

    /// The proposer and the learner.
    pub(super) fn advance_vote(&mut self) {
        if self.is_turn_to_propose() {
            self.own.promised =
                Ballot { round: self.own.promised.round + 1, proposer: self.own.from };
            self.change_due_since = None;
            self.poll_at_once();
        }
        let ballot = self.own.promised;
        if ballot.proposer == self.own.from
            && !has_accepted(&self.own, ballot)
            && let Some(next) = self.proposal_with(|report| report.promised == ballot)
        {
            self.own.accepted = Some((ballot, next));
            self.poll_at_once();
        }
        if let Some((ballot, next)) = self.own.accepted.clone() {
            let has_voted = |report: &CacheReport| has_accepted(report, ballot);
            if self.is_quorum(has_voted) || self.is_reset(&next) && self.is_unanimous(has_voted) {
                Path::CacheReset.count_if(self.is_reset(&next));
                self.adopt(next);
            }
        }
    }

    /// Nodes take turns by their ids. One that resigns comes last: it might exit before the others
    /// have learned the outcome.
    fn is_turn_to_propose(&mut self) -> bool {
        if self.proposal_with(|_| true).is_none() {
            self.change_due_since = None;
            return false;
        }
        let order = |it: &CacheReport| (it.resigns, !self.list.contains(it.from), it.from);
        let rank = self.reports().filter(|it| order(it) < order(&self.own)).count() as u32;
        let round = self.own.promised.round;
        let turns = (rank + u32::from(round > 0)) << round.min(TURN_DOUBLINGS_MAX);
        self.now.since(*self.change_due_since.get_or_insert(self.now)) >= TURN * turns
    }

    /// The list to propose, if these promises suffice and a change is needed.
    fn proposal_with(
        &self,
        has_promised: impl Fn(&CacheReport) -> bool,
    ) -> Option<Arc<ActiveList>> {
        let accepted = self.reports().filter(|it| has_promised(it)).flat_map(|it| &it.accepted);
        let earlier = accepted.max_by_key(|(ballot, _)| ballot).map(|(_, list)| list.clone());
        if self.is_quorum(&has_promised) {
            earlier.or_else(|| self.wanted_list())
        } else if self.membership.has_lost_quorum(&self.list) && self.is_unanimous(&has_promised) {
            Some(earlier.filter(|it| self.is_reset(it)).unwrap_or_else(|| self.reset_list()))
        } else {
            None
        }
    }

    /// The list without the nodes that have ended, resign, or are suspects of a quorum, and with
    /// the members that this node hears. `None` if that is no change.
    fn wanted_list(&self) -> Option<Arc<ActiveList>> {
        let (number, mut nodes) = (self.list.number + 1, self.list.nodes.clone());
        for report in self.reports() {
            if report.resigns {
                nodes.remove(&report.from);
            } else if self.is_admissible(report) {
                nodes.entry(report.from).or_insert(number);
            }
        }
        let mut failed: BTreeSet<NodeId> = self.own.suspects.iter().copied().collect();
        failed.retain(|node| self.is_quorum(|report| report.suspects.contains(node)));
        nodes.retain(|node, _| !failed.contains(node) && !self.membership.ended.contains(node));
        (!nodes.is_empty() && nodes != self.list.nodes).then(|| ActiveList { number, nodes }.into())
    }

    /// A node that reaches few active nodes would be excluded again at once.
    fn is_admissible(&self, report: &CacheReport) -> bool {
        2 * report.suspects.len() <= self.list.nodes.len()
            && self.membership.is_heard(report.from)
            && !self.membership.inadmissible.contains(&report.from)
    }

    /// The list that follows the loss of a quorum. The lost nodes may have excluded any other, so
    /// it admits all members again, and they discard their slots.
    fn reset_list(&self) -> Arc<ActiveList> {
        let number = self.list.number + RESET_SKIPPED_NUMBERS;
        let admitted = self.membership.members.difference(&self.membership.inadmissible);
        ActiveList { number, nodes: admitted.map(|node| (*node, number)).collect() }.into()
    }

    fn is_reset(&self, next: &ActiveList) -> bool {
        next.number > self.list.number + 1
    }

    fn is_quorum(&self, has_voted: impl Fn(&CacheReport) -> bool) -> bool {
        self.membership.is_quorum(&self.list, |node| self.report_of(node).is_some_and(&has_voted))
    }

    /// Whether all members have voted, and none of them knows a further member.
    fn is_unanimous(&self, has_voted: impl Fn(&CacheReport) -> bool) -> bool {
        let agrees =
            |it: &CacheReport| it.members_digest == self.own.members_digest && has_voted(it);
        let members = &self.membership.members;
        !members.is_empty() && members.iter().all(|node| self.report_of(*node).is_some_and(agrees))
    }

    /// A node's recent report about the current list.
    fn report_of(&self, node: NodeId) -> Option<&CacheReport> {
        if node == self.own.from {
            return Some(&self.own);
        }
        let peer = self.peers.get(&node).filter(|it| self.now.since(it.heard_at) < LEASE)?;
        Some(&peer.report).filter(|it| (it.from, it.number) == (node, self.list.number))
    }

    fn reports(&self) -> impl Iterator<Item = &CacheReport> {
        self.peers.keys().chain([&self.own.from]).filter_map(|node| self.report_of(*node))
    }
}

fn has_accepted(report: &CacheReport, ballot: Ballot) -> bool {
    report.accepted.as_ref().is_some_and(|(accepted_in, _)| *accepted_in == ballot)
}
