//! Bootstrap: nodes without a cluster create exactly one, by single-decree Paxos on its id.
//!
//! The node with the lowest name opens a ballot. Each node promises the highest ballot that it has
//! seen, and never a lower one afterward. With `expected_nodes` promises, the proposer proposes the
//! id that the promising nodes last accepted, or else its own. With `expected_nodes` acceptances
//! the cluster exists. Since `expected_nodes` exceeds half of all nodes, any two ballots share a
//! node, so the second ballot proposes whatever the first may have decided. Only the node that
//! chose the id counts as the creator.
//!
//! The cluster's locator is part of the proposed value.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::{Locator, LocatorRequest};
use piccolo_schema::time::Moment;

use crate::member::{Member, common_versions};
use crate::protocol::message::{Ballot, Join};

/// Maximum number of other bootstrap nodes remembered.
pub(crate) const BOOTSTRAP_NODES_MAX: usize = 256;

/// This node's Paxos state, and the last known state of the other bootstrap nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bootstrap {
    /// Number of nodes needed to bootstrap a cluster; zero if this node never takes part.
    pub(crate) expected_nodes: u16,
    /// The highest Paxos ballot that this node has promised or opened. No lower one is accepted.
    promised_ballot: Ballot,
    /// The cluster id last accepted, and in which ballot.
    accepted: Option<(Ballot, ClusterId)>,
    /// The locator that belongs to the id in `accepted`.
    accepted_locator: Locator,
    /// Our proposal, while `promised_ballot` is our own ballot.
    proposed_cluster: Option<ClusterId>,
    /// Backoff: do not open a ballot before this time, since another node's is in progress.
    backoff_until: Moment,
    /// The other nodes without a cluster that have recently sent a join, by name.
    nodes: BTreeMap<String, BootstrapNode>,
    /// Addresses learned from other nodes' joins and contacted since the last join attempt.
    contacted_addresses: BTreeSet<SocketAddr>,
}

/// Another node without a cluster.
#[derive(Clone, Debug)]
struct BootstrapNode {
    /// The node's own update about itself: its name, id and addresses.
    member: Member,
    latest_join_message: Join,
    last_seen: Moment,
}

impl BootstrapNode {
    /// Whether it takes part in the bootstrap, which it does only until it finds a cluster.
    fn is_participant(&self) -> bool {
        self.latest_join_message.expected_nodes > 0
            && !self.latest_join_message.wanted_cluster.is_some()
    }
}

impl Bootstrap {
    pub(crate) fn new(expected_nodes: u16) -> Self {
        Self { expected_nodes, ..Self::default() }
    }

    /// Builds a join with our Paxos state.
    pub(crate) fn build_join_message(
        &self,
        is_reply: bool,
        wanted_cluster: ClusterId,
        locator_request: &LocatorRequest,
    ) -> Join {
        let Self { expected_nodes, promised_ballot, accepted, proposed_cluster, .. } = *self;
        Join {
            expected_nodes,
            is_reply,
            promised: promised_ballot,
            accepted,
            proposed: proposed_cluster,
            wanted_cluster,
            accepted_locator: self.accepted_locator.clone(),
            locator_request: locator_request.clone(),
        }
    }

    /// The addresses of the other bootstrap nodes.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.nodes.values().map(|node| node.member.peer)
    }

    /// The names of the other nodes that take part.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes
            .values()
            .filter(|node| node.is_participant())
            .map(|node| node.member.name.as_str())
    }

    /// The other bootstrap nodes' updates about themselves.
    pub(crate) fn members(&self) -> impl Iterator<Item = Member> {
        self.nodes.values().map(|node| node.member.clone())
    }

    /// The bootstrap node with this id.
    pub(crate) fn member(&self, id: NodeId) -> Option<&Member> {
        self.nodes.values().map(|node| &node.member).find(|member| member.id == id)
    }

    /// The nodes that want to join `cluster`, or have not chosen a cluster, and can use `locator`.
    pub(crate) fn nodes_willing_to_join(
        &self,
        cluster: ClusterId,
        locator: &Locator,
    ) -> Vec<Member> {
        let can_use =
            |node: &&BootstrapNode| node.latest_join_message.locator_request.check(locator).is_ok();
        let nodes = self.nodes.values().filter(can_use);
        let free = nodes.filter(|node| {
            !node.latest_join_message.wanted_cluster.is_some()
                || node.latest_join_message.wanted_cluster == cluster
        });
        free.map(|node| node.member.clone()).collect()
    }

    /// Whether a node can be recorded: its name is new and there is room, or the name belongs to
    /// the same instance or to an older one at the same address.
    pub(crate) fn can_record_node(&self, member: &Member) -> bool {
        let Some(BootstrapNode { member: known, .. }) = self.nodes.get(&member.name) else {
            return self.nodes.len() < BOOTSTRAP_NODES_MAX;
        };
        known.id == member.id || (known.peer == member.peer && known.generation < member.generation)
    }

    /// Records another node and the Paxos state in its latest join.
    pub(crate) fn record_node_and_join(
        &mut self,
        now: Moment,
        member: Member,
        latest_join_message: Join,
    ) {
        self.nodes.insert(
            member.name.clone(),
            BootstrapNode { member, latest_join_message, last_seen: now },
        );
    }

    /// Forgets the bootstrap nodes that have sent no join for `silence` or longer.
    pub(crate) fn drop_silent_nodes(&mut self, now: Moment, silence: Duration) {
        self.nodes.retain(|_, node| now.since(node.last_seen) < silence);
    }

    /// Notes a node that is listed in another node's join. Returns whether to contact it, which
    /// happens once per join attempt while it is unknown.
    pub(crate) fn record_listed_node(&mut self, listed: &Member) -> bool {
        !self.nodes.contains_key(&listed.name)
            && self.contacted_addresses.len() < BOOTSTRAP_NODES_MAX
            && self.contacted_addresses.insert(listed.peer)
    }

    /// Starts a new join attempt, in which listed nodes are contacted again.
    pub(crate) fn forget_contacted(&mut self) {
        self.contacted_addresses.clear();
    }

    /// Whether a node that restarted with a roster is about to resume its cluster by itself.
    pub(crate) fn knows_rejoining_node(&self) -> bool {
        self.nodes.values().any(|node| {
            node.latest_join_message.expected_nodes == 0
                && node.latest_join_message.wanted_cluster.is_some()
        })
    }

    /// Paxos phase 1: opens a ballot if enough nodes with a common version take part, this one has
    /// the lowest name, and neither its own ballot nor a backoff is running. Returns whether it
    /// did.
    pub(crate) fn open_ballot(&mut self, now: Moment, me: &Member) -> bool {
        let (participants, needed) = self.acceptors();
        let lowest = participants.iter().all(|node| node.member.name > me.name);
        let open = self.promised_ballot.node == me.id;
        let mut versions = participants.iter().map(|node| node.member.protocol);
        let has_common_version = versions.try_fold(me.protocol, common_versions).is_some();
        let ready = participants.len() + 1 >= needed && lowest && has_common_version;
        if !ready || open || now < self.backoff_until {
            return false;
        }
        let highest = participants
            .iter()
            .map(|node| node.latest_join_message.promised.round)
            .max()
            .unwrap_or(0);
        let round = highest.max(self.promised_ballot.round).saturating_add(1);
        self.promised_ballot = Ballot { round, node: me.id };
        self.proposed_cluster = None;
        true
    }

    /// Paxos phase 2: once a quorum has promised our ballot, proposes and accepts the id that was
    /// last accepted, or else `own_cluster`. Returns whether it made a new proposal.
    pub(crate) fn propose(
        &mut self,
        me: &Member,
        own_cluster: ClusterId,
        request: &LocatorRequest,
    ) -> bool {
        let ballot = self.promised_ballot;
        if ballot.node != me.id || self.proposed_cluster.is_some() {
            return false;
        }
        let (participants, needed) = self.acceptors();
        let promised: Vec<_> = participants
            .iter()
            .filter(|node| node.latest_join_message.promised == ballot)
            .collect();
        if promised.len() + 1 < needed {
            return false;
        }
        let joins = promised.iter().map(|node| &node.latest_join_message);
        let accepted = joins.filter_map(|join| Some((join.accepted?, &join.accepted_locator)));
        let own = self.accepted.map(|it| (it, &self.accepted_locator));
        let latest = accepted.chain(own).max_by_key(|((ballot, _), _)| *ballot);
        let cluster = latest.map_or(own_cluster, |((_, cluster), _)| cluster);
        self.accepted_locator =
            latest.map_or_else(|| self.new_locator(request), |(_, locator)| locator.clone());
        self.proposed_cluster = Some(cluster);
        self.accepted = Some((ballot, cluster));
        true
    }

    /// The Paxos acceptor: promises the proposer's ballot and accepts its proposal, unless a higher
    /// ballot was promised. Returns whether anything changed. A new promise also keeps this node
    /// from opening a ballot for `backoff`.
    pub(crate) fn promise_and_accept(
        &mut self,
        now: Moment,
        proposer: NodeId,
        join: &Join,
        backoff: Duration,
    ) -> bool {
        let ballot = join.promised;
        if ballot.node != proposer || ballot < self.promised_ballot {
            return false;
        }
        let mut changed = false;
        if ballot > self.promised_ballot {
            (self.promised_ballot, self.proposed_cluster) = (ballot, None);
            self.backoff_until = now + backoff;
            changed = true;
        }
        if let Some(cluster) = join.proposed
            && self.accepted != Some((ballot, cluster))
        {
            self.accepted = Some((ballot, cluster));
            self.accepted_locator = join.accepted_locator.clone();
            changed = true;
        }
        changed
    }

    /// The cluster id that a quorum has accepted in our ballot.
    pub(crate) fn decided_cluster(&self, me: &Member) -> Option<ClusterId> {
        let cluster = self.proposed_cluster.filter(|_| self.promised_ballot.node == me.id)?;
        let (participants, needed) = self.acceptors();
        let decision = Some((self.promised_ballot, cluster));
        let accepted = participants
            .iter()
            .filter(|node| node.latest_join_message.accepted == decision)
            .count();
        (accepted + 1 >= needed).then_some(cluster)
    }

    /// The locator of the id that was last accepted, and so of a decided one.
    pub(crate) fn accepted_locator(&self) -> &Locator {
        &self.accepted_locator
    }

    /// The locator for a new id: what any node has requested.
    fn new_locator(&self, own: &LocatorRequest) -> Locator {
        let requests =
            self.acceptors().0.into_iter().map(|it| &it.latest_join_message.locator_request);
        requests.fold(own.clone(), LocatorRequest::or).with_defaults()
    }

    /// The other nodes that take part, and the quorum size: the highest that any of them or we
    /// expect.
    fn acceptors(&self) -> (Vec<&BootstrapNode>, usize) {
        let participants: Vec<_> =
            self.nodes.values().filter(|node| node.is_participant()).collect();
        let most = participants
            .iter()
            .map(|node| node.latest_join_message.expected_nodes)
            .max()
            .unwrap_or(0);
        (participants, usize::from(most.max(self.expected_nodes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::member;

    /// Delivers the join of `from` to `to`.
    fn deliver(from: &(Member, Bootstrap), to: &mut (Member, Bootstrap)) {
        let join = from.1.build_join_message(false, ClusterId::NONE, &LocatorRequest::default());
        to.1.promise_and_accept(Moment(0), from.0.id, &join, Duration::ZERO);
        to.1.record_node_and_join(Moment(0), from.0.clone(), join);
    }

    /// Runs a ballot of `proposer` with one other acceptor, and returns the decision.
    fn run_ballot(
        proposer: &mut (Member, Bootstrap),
        acceptor: &mut (Member, Bootstrap),
        own_cluster: ClusterId,
    ) -> Option<ClusterId> {
        deliver(acceptor, proposer);
        assert!(proposer.1.open_ballot(Moment(0), &proposer.0));
        assert!(
            !proposer.1.propose(&proposer.0, own_cluster, &LocatorRequest::default()),
            "no quorum has promised yet"
        );
        deliver(proposer, acceptor);
        deliver(acceptor, proposer);
        assert!(proposer.1.propose(&proposer.0, own_cluster, &LocatorRequest::default()));
        assert_eq!(proposer.1.decided_cluster(&proposer.0), None, "no quorum has accepted yet");
        deliver(proposer, acceptor);
        deliver(acceptor, proposer);
        proposer.1.decided_cluster(&proposer.0)
    }

    #[test]
    fn a_later_ballot_decides_the_same_cluster() {
        let [mut a, mut b, mut c] =
            [("a", 1), ("b", 2), ("c", 3)].map(|(name, id)| (member(name, id), Bootstrap::new(2)));
        assert_eq!(run_ballot(&mut a, &mut c, ClusterId(1)), Some(ClusterId(1)));
        assert_eq!(run_ballot(&mut b, &mut c, ClusterId(2)), Some(ClusterId(1)));
    }
}
