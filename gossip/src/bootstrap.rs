//! Bootstrap: nodes without a cluster create exactly one, by single-decree Paxos on its id.
//!
//! The node with the lowest name opens a ballot. Each node promises the highest ballot that it has
//! seen, and never a lower one afterward. With `expect` promises, the proposer proposes the id that
//! the promising nodes last accepted, or else its own. With `expect` acceptances the cluster
//! exists. Since `expect` exceeds half of all nodes, any two ballots share a node, so the second
//! ballot proposes whatever the first may have decided. Only the node that chose the id counts as
//! the creator.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::gossip::join::common_versions;
use crate::gossip::merge::Source;
use crate::gossip::{Gossip, Phase};
use crate::member::Member;
use crate::protocol::message::{Ballot, Body, Join};
use crate::protocol::reject::Reject;

/// Maximum number of other bootstrap nodes remembered.
pub(crate) const BOOTSTRAP_NODES_MAX: usize = 256;

/// This node's Paxos state, and the last known state of the other bootstrap nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bootstrap {
    /// No lower ballot is accepted.
    promised: Ballot,
    /// The cluster id last accepted, and in which ballot.
    accepted: Option<(Ballot, ClusterId)>,
    /// Our proposal, while `promised` is our own ballot.
    proposed: Option<ClusterId>,
    /// Backoff: do not open a ballot before this time, since another node's is in progress.
    backoff_until: Moment,
    nodes: BTreeMap<String, BootstrapNode>,
    /// Addresses learned from other nodes' joins and contacted since the last join attempt.
    pub(crate) contacted: BTreeSet<SocketAddr>,
}

/// Another node without a cluster.
#[derive(Clone, Debug)]
struct BootstrapNode {
    member: Member,
    join: Join,
    last_seen: Moment,
}

impl BootstrapNode {
    /// Whether it takes part in the bootstrap, which it does only until it finds a cluster.
    fn takes_part(&self) -> bool {
        self.join.expect > 0 && !self.join.wanted_cluster.is_some()
    }
}

impl Bootstrap {
    /// Builds a join with our Paxos state.
    pub(crate) const fn join(
        &self,
        expect: u16,
        is_reply: bool,
        wanted_cluster: ClusterId,
    ) -> Join {
        let Self { promised, accepted, proposed, .. } = *self;
        Join { expect, is_reply, promised, accepted, proposed, wanted_cluster }
    }

    /// The addresses of the other bootstrap nodes.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.nodes.values().map(|node| node.member.peer)
    }

    /// The names of the other nodes that take part.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.values().filter(|of| of.takes_part()).map(|of| of.member.name.as_str())
    }

    /// The other bootstrap nodes' updates about themselves.
    pub(crate) fn members(&self) -> impl Iterator<Item = Member> {
        self.nodes.values().map(|node| node.member.clone())
    }

    /// The nodes that want to join `cluster`, or have not chosen a cluster.
    fn candidates_for(&self, cluster: ClusterId) -> Vec<Member> {
        let nodes = self.nodes.values();
        let free = nodes.filter(|node| {
            !node.join.wanted_cluster.is_some() || node.join.wanted_cluster == cluster
        });
        free.map(|node| node.member.clone()).collect()
    }

    /// The other nodes that take part, and the quorum size.
    fn acceptors(&self, expect: u16) -> (Vec<&BootstrapNode>, usize) {
        let participants: Vec<_> = self.nodes.values().filter(|f| f.takes_part()).collect();
        let most = participants.iter().map(|node| node.join.expect).max().unwrap_or(0);
        (participants, usize::from(most.max(expect)))
    }

    /// The Paxos acceptor: promises the proposer's ballot and accepts its proposal, unless a higher
    /// ballot was promised. Returns whether anything changed.
    fn promise_and_accept(
        &mut self,
        now: Moment,
        proposer: &BootstrapNode,
        backoff: std::time::Duration,
    ) -> bool {
        let ballot = proposer.join.promised;
        if ballot.node != proposer.member.id || ballot < self.promised {
            return false;
        }
        let mut changed = false;
        if ballot > self.promised {
            (self.promised, self.proposed) = (ballot, None);
            self.backoff_until = now + backoff;
            changed = true;
        }
        if let Some(cluster) = proposer.join.proposed
            && self.accepted != Some((ballot, cluster))
        {
            self.accepted = Some((ballot, cluster));
            changed = true;
        }
        changed
    }
}

impl Gossip {
    /// Handles a join from another node without a cluster, while this node has none either.
    pub(crate) fn handle_bootstrap_join(
        &mut self,
        now: Moment,
        from: SocketAddr,
        member: Member,
        others: &[Member],
        join: Join,
    ) -> Result<(), Reject> {
        if self.is_us(&member.name) {
            return Err(Reject::NoCluster);
        }
        let (theirs, ours) = (member.protocol, self.me().protocol);
        if common_versions(theirs, ours).is_none() {
            return Err(Reject::Version { theirs, ours });
        }
        self.drop_silent_bootstrap_nodes(now);
        let nodes = &self.bootstrap.nodes;
        let holds_name = nodes.get(&member.name).is_none_or(|known| {
            known.member.id == member.id
                || (known.member.peer == member.peer && known.member.generation < member.generation)
        });
        if !holds_name || (nodes.len() >= BOOTSTRAP_NODES_MAX && !nodes.contains_key(&member.name))
        {
            return Err(Reject::NoCluster);
        }
        let to = member.id;
        let node = BootstrapNode { member, join, last_seen: now };
        let backoff =
            self.random_duration_up_to(self.config.founder_silence) + self.config.join_retry;
        let takes_part = self.expect > 0 && join.expect > 0 && !self.has_chosen(now);
        let changed = takes_part && self.bootstrap.promise_and_accept(now, &node, backoff);
        self.bootstrap.nodes.insert(node.member.name.clone(), node);
        self.contact_new_nodes(others);
        let broadcast = self.advance_bootstrap(now);
        if self.cluster.is_some() {
            return Ok(());
        }
        if broadcast {
            self.send_joins(now);
        } else if changed || !join.is_reply {
            let answer =
                Body::Join(self.bootstrap.join(self.expect, true, self.wanted_cluster(now)));
            let updates = self.join_updates();
            self.send(from, to, answer, updates);
        }
        Ok(())
    }

    /// Sends joins to the nodes that another node has found and this node has not.
    fn contact_new_nodes(&mut self, others: &[Member]) {
        for other in others {
            let known = self.is_us(&other.name)
                || other.peer == self.peer
                || self.bootstrap.nodes.contains_key(&other.name)
                || self.seeds.contains(&other.peer);
            let contacted = &mut self.bootstrap.contacted;
            if !known && contacted.len() < BOOTSTRAP_NODES_MAX && contacted.insert(other.peer) {
                self.send_join(other.peer, NodeId::NONE, ClusterId::NONE);
            }
        }
    }

    pub(crate) fn drop_silent_bootstrap_nodes(&mut self, now: Moment) {
        let silence = self.config.founder_silence;
        self.bootstrap.nodes.retain(|_, node| now.since(node.last_seen) < silence);
    }

    /// Advances the bootstrap as far as possible. Returns whether our state has to be broadcast.
    pub(crate) fn advance_bootstrap(&mut self, now: Moment) -> bool {
        let Phase::Seeking { since } = self.phase else { return false };
        // Give an existing cluster time to reply before creating a new one.
        if self.expect == 0 || now.since(since) < self.config.create_wait || self.has_chosen(now) {
            return false;
        }
        // A node that restarted with a roster is about to resume its cluster by itself.
        let resumes = |of: &BootstrapNode| of.join.expect == 0 && of.join.wanted_cluster.is_some();
        if self.bootstrap.nodes.values().any(resumes) {
            return false;
        }
        let opened = self.open_ballot(now);
        let proposed = self.propose();
        if let Some(cluster) = self.decided_cluster() {
            self.enter_and_admit(now, cluster);
        }
        opened || proposed
    }

    /// Paxos phase 1: opens a ballot if enough nodes take part and this one has the lowest name.
    fn open_ballot(&mut self, now: Moment) -> bool {
        let bootstrap = &self.bootstrap;
        let (participants, needed) = bootstrap.acceptors(self.expect);
        let lowest = participants.iter().all(|node| node.member.name > self.name);
        let open = bootstrap.promised.node == self.id;
        let mut versions = participants.iter().map(|node| node.member.protocol);
        let has_common_version = versions.try_fold(self.me().protocol, common_versions).is_some();
        let ready = participants.len() + 1 >= needed && lowest && has_common_version;
        if !ready || open || now < bootstrap.backoff_until {
            return false;
        }
        let highest = participants.iter().map(|node| node.join.promised.round).max().unwrap_or(0);
        let round = highest.max(bootstrap.promised.round).saturating_add(1);
        self.bootstrap.promised = Ballot { round, node: self.id };
        self.bootstrap.proposed = None;
        true
    }

    /// Paxos phase 2: proposes a cluster id once a quorum has promised our ballot.
    fn propose(&mut self) -> bool {
        let bootstrap = &self.bootstrap;
        let ballot = bootstrap.promised;
        if ballot.node != self.id || bootstrap.proposed.is_some() {
            return false;
        }
        let (participants, needed) = bootstrap.acceptors(self.expect);
        let promised: Vec<_> = participants.iter().filter(|f| f.join.promised == ballot).collect();
        if promised.len() + 1 < needed {
            return false;
        }
        let accepted = promised.iter().filter_map(|node| node.join.accepted);
        let latest = accepted.chain(bootstrap.accepted).max_by_key(|(ballot, _)| *ballot);
        let cluster = latest.map_or(self.own_cluster, |(_, cluster)| cluster);
        self.bootstrap.proposed = Some(cluster);
        self.bootstrap.accepted = Some((ballot, cluster));
        true
    }

    /// The cluster id that a quorum has accepted in our ballot.
    fn decided_cluster(&self) -> Option<ClusterId> {
        let bootstrap = &self.bootstrap;
        let cluster = bootstrap.proposed.filter(|_| bootstrap.promised.node == self.id)?;
        let (participants, needed) = bootstrap.acceptors(self.expect);
        let decision = Some((bootstrap.promised, cluster));
        let accepted = participants.iter().filter(|node| node.join.accepted == decision).count();
        (accepted + 1 >= needed).then_some(cluster)
    }

    /// Enters the decided cluster, and admits the other bootstrap nodes at once.
    pub(crate) fn enter_and_admit(&mut self, now: Moment, cluster: ClusterId) {
        let nodes = self.bootstrap.candidates_for(cluster);
        self.enter(now, cluster);
        self.merge(now, self.id, nodes.clone(), Source::Gossip);
        for node in nodes {
            self.send_table((node.peer, node.id), &Body::Welcome);
        }
    }
}
