//! One node's replica of a register.
//!
//! The replica polls its peers, adopts any newer table, and holds a lease while a [quorum] has
//! recently had nothing newer. The same messages carry the ballots of its [proposer]. In a large
//! cluster, most replicas get their lease by [delegation].

mod delegation;
mod message;
mod proposer;
mod quorum;
mod reconfiguration;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::Args;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{
    LeasePolicy, MergePolicy, Presence, Table, Value, Version, Vote, VoterId, VoterPolicy, Voters,
};
use crate::lease_grants::{LEASE, is_large_cluster};
use message::{Message, Progress};
use proposer::Proposer;
pub(crate) use proposer::{LARGE_CHANGES_MAX, Origin, Outcome};
use reconfiguration::Reconfiguration;

/// The time between two polls of a peer. Four fit into a lease.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The same while a client waits for that peer's disk.
const DURABILITY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What a replica knows of another member.
#[derive(Debug, Default)]
struct Peer {
    progress: Progress,
    /// The end of the lease from the latest answer that reported no newer table.
    confirmed_until: Moment,
    next_poll_at: Moment,
    /// The next request carries the table, which this node has just changed.
    needs_table: bool,
    /// From an answer that reported no newer table.
    voter_id: Option<VoterId>,
}

impl Peer {
    /// Whether the peer is live, and is not known to have `version`.
    fn differs(&self, node: NodeId, version: Version, voters: &Voters) -> bool {
        self.progress.version != version && !voters.dead.contains(&node)
    }
}

/// The state machine that replicates one value.
#[derive(Debug, Default)]
pub(crate) struct Replica<V: Value> {
    pub(crate) table: Arc<Table<V>>,
    /// Until when the node may serve clients with `table`.
    pub(crate) confirmed_until: Moment,
    /// The version in the node's directory; `None` without a directory.
    pub(crate) stored_version: Option<Version>,
    /// The version that all shards of this node have applied, if a change waits for that.
    pub(crate) applied_version: Option<Version>,
    /// The vote in the node's directory.
    pub(crate) stored_vote: Option<Vote>,
    /// The node has a directory for its vote.
    stores_vote: bool,
    /// Lines for the server log.
    pub(crate) warnings: Vec<String>,
    pub(crate) local: V::Local,
    /// Either half of a cache keeps serving, so a change needs more than half of the listed voters.
    pub(crate) is_cache: bool,
    /// The highest ballot that this node has seen.
    promised: Version,
    voters: Voters,
    /// The node has not entered its cluster, so `voters` is not known.
    awaits_members: bool,
    /// Until this time, the first lease needs an answer from every live voter.
    awaits_all_voters_until: Moment,
    /// Answers have arrived that [`Self::confirmed_until`] does not reflect yet.
    is_renewal_due: bool,
    peers: BTreeMap<NodeId, Peer>,
    proposer: Proposer<V>,
    reconfiguration: Reconfiguration,
}

impl<V: Value> Replica<V> {
    pub(crate) fn new(local: V::Local) -> Self {
        Self { local, confirmed_until: Moment::NEVER, ..Self::default() }
    }

    pub(crate) fn own_name(&self) -> &str {
        &self.voters.own_name
    }

    pub(crate) fn restore(&mut self, table: Arc<Table<V>>) {
        (self.promised, self.stored_version) = (table.version(), Some(table.version()));
        self.table = table;
    }

    /// Applies a change without a quorum. That is safe only while no other node is a member.
    pub(crate) fn decide_alone(&mut self, me: NodeId, change: &V::Change) {
        self.promised = Version { counter: self.promised.counter + 1, proposer: me };
        let mut value = V::clone(&self.table);
        if value.apply(change, self.promised, "").is_ok() {
            self.table = self.table.next(self.promised, value).into();
        }
    }

    pub(crate) fn table_to_store(&self) -> Option<(Arc<Table<V>>, bool)> {
        let is_stored = self.stored_version? == self.table.version();
        self.table.is_replicated().then(|| (self.table.clone(), is_stored))
    }

    /// Call this after [`Self::restore`]. Without a valid vote, the node becomes a new voter.
    pub(crate) fn restore_vote(&mut self, vote: Option<Vote>) {
        self.stores_vote = true;
        self.stored_vote = vote.filter(|vote| vote.accepted <= self.table.version());
        self.promised = self.promised.max(self.own_progress().durable_promise);
    }

    /// The vote that belongs in the node's directory, if any.
    pub(crate) fn vote(&self) -> Option<Vote> {
        let is_needed = self.stores_vote
            && self.promised > Version::default()
            && self.voters.me.is_some()
            && (self.table.config.is_some() || self.voters.can_be_listed(V::VOTERS));
        let voter = self.stored_vote.map_or(VoterId(self.voters.me), |vote| vote.voter);
        is_needed.then(|| Vote { voter, promised: self.promised, accepted: self.durable_version() })
    }

    /// Withholds the lease until [`Self::set_voters`].
    pub(crate) fn await_members(&mut self) {
        (self.awaits_members, self.confirmed_until) = (true, Moment(0));
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.awaits_members
    }

    pub(crate) fn set_voters(&mut self, voters: Voters, now: Moment) {
        if voters.nodes != self.voters.nodes {
            self.proposer.restart_round();
        }
        if self.is_starting() {
            self.awaits_all_voters_until = now + LEASE;
        }
        let others = voters.members.values().filter(|it| {
            it.id != voters.me && !matches!(it.presence, Presence::Stopped | Presence::Departed)
        });
        let peers = others.map(|it| (it.id, self.peers.remove(&it.id).unwrap_or_default()));
        self.peers = peers.collect();
        (self.voters, self.awaits_members) = (voters, false);
        self.renew_lease(now);
    }

    /// Whether the shards have anything to check or to send.
    pub(crate) fn is_active(&self) -> bool {
        if V::LEASE == LeasePolicy::Propose {
            return self.proposer.has_work()
                || self
                    .peers
                    .iter()
                    .any(|(node, peer)| peer.differs(*node, self.table.version(), &self.voters));
        }
        self.awaits_members || self.has_cluster_table() || !self.proposer.is_idle()
    }

    fn has_cluster_table(&self) -> bool {
        self.table.is_replicated()
            || self.voters.has_table
            || self.peers.values().any(|peer| peer.progress.version > Version::default())
    }

    fn durable_version(&self) -> Version {
        let stored = self.stored_version.unwrap_or(self.table.version());
        self.applied_version.map_or(stored, |applied| applied.min(stored))
    }

    /// The requests that are due, each with its destination. Others stay due until `can_reach`.
    pub(crate) fn take_requests(
        &mut self,
        now: Moment,
        can_reach: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Vec<u8>)> {
        if !self.has_cluster_table() && !self.proposer.has_ballot() {
            return Vec::new();
        }
        let (from, progress) = (self.voters.me, self.own_progress());
        let voter_id = self.voter_id_of(from, now);
        let is_on_demand = V::LEASE == LeasePolicy::Propose;
        let source = self.lease_source(now);
        let polls_all = !is_on_demand && source.is_none() || self.proposer.has_work();
        let mut requests = Vec::new();
        for (node, peer) in &mut self.peers {
            let is_polled = polls_all
                || if is_on_demand {
                    peer.differs(*node, self.table.version(), &self.voters)
                } else {
                    source == Some(*node)
                        || peer.needs_table
                        || peer.voter_id.is_none()
                        || peer.progress.version > progress.version
                };
            if is_polled && peer.next_poll_at <= now && can_reach(*node) {
                peer.needs_table |= is_on_demand && peer.progress.version < progress.version;
                peer.next_poll_at = now + POLL_INTERVAL;
                let table = std::mem::take(&mut peer.needs_table).then(|| self.table.encoded());
                let (table, is_long) =
                    (table.unwrap_or_default(), V::VOTERS == VoterPolicy::Listed);
                let message =
                    Message { from, progress, table, voter_id, is_long, lease_left: None };
                requests.push((*node, message.encode::<V>()));
            }
        }
        requests
    }

    /// Handles a peer's request, and returns the answer; `None` if the request is malformed.
    pub(crate) fn on_request(&mut self, request: &Args<'_>, now: Moment) -> Option<Vec<u8>> {
        let request = Message::decode(request)?;
        let before = self.table.version();
        self.merge(&request);
        let (theirs, ours) = (request.progress.version, self.table.version());
        if let Some(peer) = self.peers.get_mut(&request.from).filter(|_| theirs > ours) {
            peer.next_poll_at = now;
        }
        self.renew_lease_in_this_turn(before, now);
        let table = if theirs < ours { self.table.encoded() } else { &[] };
        // This node may decide without an instance that it does not know, so it gives that no vote.
        // Nor does it vote for a retired one, which may not know of that.
        let is_known =
            self.voters.members.values().any(|it| it.id == request.from && !it.is_retired);
        let from = if is_known && !self.voters.abstains { self.voters.me } else { NodeId::NONE };
        let (progress, voter_id) = (self.own_progress(), self.voter_id_of(self.voters.me, now));
        let lease_left = self.lease_to_delegate(now).filter(|_| request.is_long);
        Some(
            Message { from, progress, table, voter_id, is_long: request.is_long, lease_left }
                .encode::<V>(),
        )
    }

    /// Handles the answer to a request that was sent at `sent_at`.
    pub(crate) fn on_answer(&mut self, answer: &Args<'_>, sent_at: Moment, now: Moment) {
        let Some(answer) = Message::decode(answer) else { return };
        let before = self.table.version();
        self.merge(&answer);
        let Some(peer) = self.peers.get_mut(&answer.from) else { return self.renew_lease(now) };
        if answer.progress.version <= self.table.version() {
            peer.confirmed_until = peer.confirmed_until.max(sent_at + LEASE);
            peer.voter_id = peer.voter_id.or(answer.voter_id);
        }
        if self.proposer.awaits_disk_of(peer.progress) {
            peer.next_poll_at = peer.next_poll_at.min(now + DURABILITY_POLL_INTERVAL);
        }
        self.accept_delegated_lease(&answer, sent_at);
        self.renew_lease_in_this_turn(before, now);
    }

    /// A renewal visits all voters, so a large cluster leaves it to [`Self::advance`] instead of
    /// repeating it for each message. With the table that it had `before`, a lease can only grow.
    fn renew_lease_in_this_turn(&mut self, before: Version, now: Moment) {
        let has_lease = self.confirmed_until > now && self.table.is_replicated();
        if is_large_cluster(self.peers.len()) && has_lease && self.table.version() == before {
            self.is_renewal_due = true;
        } else {
            self.renew_lease(now);
        }
    }

    /// Takes over the ballot, the table and the progress in a message.
    fn merge(&mut self, message: &Message<'_>) {
        self.promised = self.promised.max(message.progress.promised);
        // Without a table that it can read, this node gets no lease.
        if message.progress.version > self.table.version()
            && let Ok(table) = Table::decode(message.table, &self.table)
        {
            self.adopt(table);
        }
        if let Some(peer) = self.peers.get_mut(&message.from) {
            peer.progress.merge(message.progress);
        }
    }

    /// Takes over a newer table.
    fn adopt(&mut self, table: Table<V>) {
        let merged = match V::MERGE {
            MergePolicy::Replace => None,
            MergePolicy::Merge(merge) => merge(&table, &self.table),
        };
        let Some(value) = merged else { return self.table = table.into() };
        if self.has_members() {
            // Only with the members does the replica have the id that makes a version unique.
            let counter = self.promised.counter + 1;
            self.promised = Version { counter, proposer: self.voters.me };
            self.table = table.next(self.promised, value).into();
            self.broadcast(true);
        }
    }

    fn is_starting(&self) -> bool {
        self.awaits_members || self.voters.awaits_leader || self.voters.abstains
    }

    fn renew_lease(&mut self, now: Moment) {
        self.is_renewal_due = false;
        self.track_unknown_voters(now);
        self.confirmed_until = if self.is_starting() || self.awaits_first_answers(now) {
            Moment(0)
        } else if self.table.is_replicated() {
            let of = |node| self.confirmation_by(node);
            // A new voter has not answered yet, which is no reason to end the current lease.
            let current = self.confirmed_until.min(now + LEASE);
            current.max(match &self.table.config {
                Some(config) => self.lease_end(config, now, of),
                None if self.awaits_unheard_member() => Moment(0),
                None => self.voters.majority_value(of).unwrap_or(Moment::NEVER),
            })
        } else if self.has_cluster_table() {
            Moment(0)
        } else {
            Moment::NEVER
        };
    }

    /// Until when `node` has confirmed that it has no newer table.
    fn confirmation_by(&self, node: NodeId) -> Moment {
        let of_others = || self.peers.get(&node).map_or(Moment(0), |peer| peer.confirmed_until);
        if node == self.voters.me { Moment::NEVER } else { of_others() }
    }

    /// If the table lists no voters, the member that stopped last may have the only current one.
    fn awaits_unheard_member(&self) -> bool {
        matches!(V::MERGE, MergePolicy::Replace)
            && self.confirmed_until == Moment(0)
            && self
                .voters
                .members
                .values()
                .any(|it| it.has_disk && it.presence == Presence::Unheard && !it.is_retired)
    }

    /// A node that starts first hears all live members: one may have the only current table.
    fn awaits_first_answers(&self, now: Moment) -> bool {
        now < self.awaits_all_voters_until
            && self.confirmed_until == Moment(0)
            && self.has_cluster_table()
            && self.has_unheard_live_peer()
    }

    fn has_unheard_live_peer(&self) -> bool {
        let mut live = self.peers.iter().filter(|(node, _)| !self.voters.dead.contains(node));
        live.any(|(_, peer)| peer.confirmed_until == Moment(0))
    }

    fn own_progress(&self) -> Progress {
        let (version, durable) = (self.table.version(), self.durable_version());
        let stored_promise = self.stored_vote.map(|vote| vote.promised).unwrap_or_default();
        let durable_promise = if self.stores_vote { stored_promise } else { self.promised };
        Progress { promised: self.promised, version, durable, durable_promise }
    }

    fn progress_of(&self, voter: NodeId) -> Progress {
        let of_others = || self.peers.get(&voter).map(|peer| peer.progress).unwrap_or_default();
        if voter == self.voters.me { self.own_progress() } else { of_others() }
    }

    /// Makes a request to every peer due.
    fn broadcast(&mut self, with_table: bool) {
        for peer in self.peers.values_mut() {
            peer.next_poll_at = Moment(0);
            peer.needs_table |= with_table;
        }
    }
}
