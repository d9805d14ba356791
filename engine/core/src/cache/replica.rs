//! One node's replica of the list of active nodes.
//!
//! The replica polls the other members, adopts any newer list, and holds a lease while half of the
//! active nodes have recently had the same list and no proposal. The same messages carry the
//! [vote] on the next list.

#[cfg(test)]
mod tests;
mod vote;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::cache::{ActiveList, CacheReport};
use piccolo_schema::time::Moment;

use super::FIRST_LIST_NUMBER;
use super::membership::{Membership, is_majority};
use crate::lease_grants::{LEASE, LEASE_GRANT, is_large_cluster};

/// The time between two polls of a peer. Four fit into a lease.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// With no more of a shared lease left, a node polls all members itself.
const SHARED_LEASE_MIN: Duration = Duration::from_millis(400);
/// A replica that has not run for this long was paused, and may have missed messages.
const PAUSE_MIN: Duration = Duration::from_millis(700);
/// How long a node suspects no other after its own pause or partition. Links reconnect meanwhile.
const SUSPICION_HOLD_DOWN: Duration = Duration::from_secs(2);

/// What a replica knows of another member.
#[derive(Debug, Default)]
struct Peer {
    report: CacheReport,
    /// When that report arrived. No grant to the peer is later.
    heard_at: Moment,
    /// The end of the peer's latest grant to this node, under the current list.
    grant_end: Moment,
    next_poll_at: Moment,
}

/// The state machine that replicates the list.
#[derive(Debug, Default)]
pub(crate) struct ListReplica {
    pub(crate) list: Arc<ActiveList>,
    /// Once this time has passed on every active node, no excluded node has a lease.
    pub(crate) former_leases_end: Moment,
    /// The number of the list that each shard has applied to its slots.
    pub(crate) applied_numbers: Vec<u64>,
    pub(crate) membership: Membership,
    /// What this node tells the others.
    own: CacheReport,
    peers: BTreeMap<NodeId, Peer>,
    /// The latest time that any shard has passed in.
    now: Moment,
    adopted_at: Moment,
    lease_end: Moment,
    /// When this node was last paused, or had no lease.
    interrupted_at: Moment,
    /// Since when the list has needed a change without getting a new ballot.
    change_due_since: Option<Moment>,
}

impl ListReplica {
    pub(super) fn new(me: NodeId, shards: u16) -> Self {
        let own = CacheReport { from: me, ..CacheReport::default() };
        Self { own, applied_numbers: vec![0; shards.into()], ..Self::default() }
    }

    /// Starts the first list, on the node that creates all slots.
    pub(crate) fn create_list(&mut self, now: Moment) {
        self.set_time(now);
        let number = FIRST_LIST_NUMBER;
        self.adopt(ActiveList { number, nodes: [(self.own.from, number)].into() }.into());
        self.renew_lease();
    }

    pub(crate) fn set_membership(&mut self, mut next: Membership) {
        // Gossip forgets a member some time after it has left.
        let is_forgotten =
            |node: &&NodeId| self.list.contains(**node) && !next.members.contains(node);
        next.ended.extend(self.membership.ended.iter().filter(is_forgotten));
        self.peers.retain(|node, _| next.members.contains(node) || self.list.contains(*node));
        for node in next.members.iter().filter(|node| **node != self.own.from) {
            self.peers.entry(*node).or_default();
        }
        if self.own.resigns != next.resigns {
            self.poll_at_once();
        }
        (self.own.resigns, self.own.members_digest) = (next.resigns, next.digest());
        self.membership = next;
    }

    /// The end of the lease. A node that is admitted again has none until all its shards have
    /// discarded their slots, because shards also read the slots of their siblings.
    pub(super) fn serves_until(&self) -> Moment {
        let admitted_in = self.list.nodes.get(&self.own.from);
        let has_applied =
            admitted_in.is_some_and(|at| self.applied_numbers.iter().all(|it| it >= at));
        if has_applied { self.lease_end } else { Moment(0) }
    }

    /// Takes all steps that the time and the answers allow. Returns the requests that are due, each
    /// with its destination. Others stay due until `can_reach`.
    pub(crate) fn advance(
        &mut self,
        now: Moment,
        can_reach: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, CacheReport)> {
        // A process that has left still has clients, but the others change the list without it.
        if self.membership.ended.contains(&self.own.from) {
            return Vec::new();
        }
        self.set_time(now);
        self.update_suspects();
        self.advance_vote();
        self.renew_lease();
        // The others must exchange their suspects and votes in order to exclude the source.
        let only = self
            .lease_source()
            .filter(|source| !self.own.suspects.contains(source))
            .filter(|source| *source != self.own.from && self.lease_end > now + SHARED_LEASE_MIN);
        let mut due = Vec::new();
        for (node, peer) in &mut self.peers {
            if peer.next_poll_at <= now && only.is_none_or(|it| it == *node) && can_reach(*node) {
                peer.next_poll_at = now + POLL_INTERVAL;
                due.push(*node);
            }
        }
        due.into_iter().map(|node| (node, self.report_for(node))).collect()
    }

    /// Returns the answer to a request, unless its sender is no member. `now` must follow the
    /// request's arrival.
    pub(crate) fn on_request(&mut self, request: CacheReport, now: Moment) -> Option<CacheReport> {
        let from = request.from;
        self.merge(request, now)?;
        let mut answer = self.report_for(from);
        if self.lease_source() == Some(self.own.from) {
            answer.shared_lease = self.lease_end.since(self.now);
        }
        Some(answer)
    }

    /// Handles the answer to a request that was sent at `sent_at`.
    pub(crate) fn on_answer(&mut self, answer: CacheReport, sent_at: Moment, now: Moment) {
        let from = answer.from;
        if self.merge(answer, now).is_some()
            && self.list.contains(self.own.from)
            && let Some(peer) = self.peers.get_mut(&from)
            && grants_lease(&peer.report, &self.list)
        {
            peer.grant_end = peer.grant_end.max(sent_at + LEASE);
            if !peer.report.shared_lease.is_zero() {
                self.lease_end = self.lease_end.max(sent_at + peer.report.shared_lease);
            }
        }
    }

    fn set_time(&mut self, now: Moment) {
        if now.since(self.now) >= PAUSE_MIN || self.lease_end <= now {
            self.interrupted_at = now;
        }
        self.now = self.now.max(now);
    }

    fn report_for(&self, node: NodeId) -> CacheReport {
        let lacks_list = self.peers[&node].report.number < self.list.number;
        CacheReport { list: lacks_list.then(|| self.list.clone()), ..self.own.clone() }
    }

    /// Takes over the list and the vote in a report. Returns `None` if its sender is no member.
    fn merge(&mut self, mut report: CacheReport, now: Moment) -> Option<()> {
        self.set_time(now);
        self.membership.members.get(&report.from)?;
        if let Some(list) = report.list.take().filter(|it| it.number > self.list.number) {
            self.adopt(list);
        }
        if report.number == self.list.number {
            self.vote_on(&report);
        }
        let peer = self.peers.get_mut(&report.from)?;
        (peer.report, peer.heard_at) = (report, self.now);
        Some(())
    }

    /// Takes over a list that is chosen.
    fn adopt(&mut self, next: Arc<ActiveList>) {
        let end = self.last_grant_to_excluded(&next) + LEASE_GRANT;
        self.former_leases_end = self.former_leases_end.max(end);
        if !next.has_kept(self.own.from, &self.list) {
            (self.lease_end, self.own.suspects) = Default::default();
        }
        self.peers.values_mut().for_each(|peer| peer.grant_end = Moment(0));
        (self.own.promised, self.own.accepted, self.change_due_since) = Default::default();
        (self.own.number, self.adopted_at, self.list) = (next.number, self.now, next);
        self.poll_at_once();
    }

    /// No lease on the current list starts after `next` is chosen. If `next` keeps a majority, each
    /// such lease also needs the grant of a node that stays. That is usually long expired.
    fn last_grant_to_excluded(&self, next: &ActiveList) -> Moment {
        let is_kept = |node| next.has_kept(node, &self.list);
        if next.number != self.list.number + 1
            || self.lease_source().is_some()
            || !is_majority(&self.list, is_kept)
        {
            return self.now;
        }
        let excluded = self.list.nodes.keys().filter(|node| !is_kept(**node));
        let heard = excluded.filter_map(|node| Some(self.peers.get(node)?.heard_at));
        // A node keeps the lease that it had under an earlier list.
        heard.fold(self.adopted_at, Moment::max)
    }

    /// Half of the active nodes suffice for a lease, because every majority includes one of them.
    fn renew_lease(&mut self) {
        if !self.list.contains(self.own.from) || !grants_lease(&self.own, &self.list) {
            return;
        }
        let grant_end = |node: &NodeId| match self.peers.get(node) {
            _ if *node == self.own.from => self.now + LEASE,
            peer => peer.map_or(Moment(0), |it| it.grant_end),
        };
        let mut ends: Vec<Moment> = self.list.nodes.keys().map(grant_end).collect();
        ends.sort_unstable();
        self.lease_end = self.lease_end.max(ends[ends.len() / 2]);
    }

    /// In a large cluster, the one node that polls all others, and shares its lease with them.
    fn lease_source(&self) -> Option<NodeId> {
        let mut nodes = self.list.nodes.keys().copied();
        nodes.next().filter(|_| is_large_cluster(nodes.len()))
    }

    /// A suspect neither sends heartbeats nor polls. So a busy shard makes no node a suspect.
    fn update_suspects(&mut self) {
        // Only the suspects of active nodes count. Those of the others delay their admission.
        let may_suspect = !self.list.contains(self.own.from)
            || self.now.since(self.interrupted_at) >= SUSPICION_HOLD_DOWN;
        let is_suspect = |node: &NodeId| {
            may_suspect
                && !self.membership.is_heard(*node)
                && self.peers.get(node).is_none_or(|it| self.now.since(it.heard_at) >= LEASE_GRANT)
        };
        let suspects = self.list.nodes.keys().copied().filter(is_suspect).collect();
        if std::mem::replace(&mut self.own.suspects, suspects) != self.own.suspects {
            self.poll_at_once();
        }
    }

    fn poll_at_once(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.next_poll_at = Moment(0));
    }
}

/// A node that has accepted a proposal grants nothing, since that proposal may be chosen.
fn grants_lease(report: &CacheReport, list: &ActiveList) -> bool {
    report.number == list.number && report.accepted.is_none()
}
