//! One node's replica of the user table.
//!
//! The replica polls its peers, adopts any newer table, and holds a lease while a majority has
//! recently had nothing newer. The same messages carry the ballots of its [proposer].

mod message;
mod proposer;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::acl::audit::Audit;
use piccolo_resp::Args;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::files::AclFileRequest;
use super::table::{UserTable, Version};
use super::voters::Voters;
use crate::lease_grants::LEASE;
pub(crate) use message::USERS_MESSAGE_PREFIX;
use message::{Message, Progress};
use proposer::Proposer;

/// The time between two polls of a peer. Four fit into a lease.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The same while a client waits for that peer's disk.
const DURABILITY_POLL_INTERVAL: Duration = Duration::from_millis(2);

const OLD_MEMBER_WARNING: &str = "a member runs a release without users, and serves all keys to \
    any client with its --requirepass: upgrade or stop that member";

/// What a replica knows of another voter.
#[derive(Debug, Default)]
struct Peer {
    progress: Progress,
    /// The end of the lease from the latest answer that reported no newer table.
    confirmed_until: Moment,
    next_poll_at: Moment,
    /// The next request carries the table, which this node has just changed.
    needs_table: bool,
}

/// The state machine that replicates the users.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) table: Arc<UserTable>,
    /// Until when the node may serve clients with `table`.
    pub(super) confirmed_until: Moment,
    /// The version in the node's directory; `None` without a directory.
    pub(super) stored_version: Option<Version>,
    /// Lines for the server log.
    pub(crate) warnings: Vec<String>,
    /// The work for the file thread.
    pub(super) acl_file_requests: VecDeque<AclFileRequest>,
    /// The highest ballot that this node has seen.
    promised: Version,
    voters: Voters,
    /// The node has not entered its cluster, so `voters` is not known.
    awaits_members: bool,
    /// Until this time, the first lease needs an answer from every live voter.
    awaits_all_voters_until: Moment,
    peers: BTreeMap<NodeId, Peer>,
    proposer: Proposer,
}

impl Replica {
    pub(super) fn new(audit: Arc<Audit>) -> Self {
        Self {
            table: Arc::default(),
            confirmed_until: Moment::NEVER,
            stored_version: None,
            warnings: Vec::new(),
            acl_file_requests: VecDeque::new(),
            awaits_all_voters_until: Moment(0),
            promised: Version::default(),
            voters: Voters::default(),
            awaits_members: false,
            peers: BTreeMap::new(),
            proposer: Proposer::new(audit),
        }
    }

    pub(super) fn restore(&mut self, table: UserTable) {
        (self.promised, self.stored_version) = (table.version(), Some(table.version()));
        self.table = table.into();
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
        if self.awaits_members {
            self.awaits_all_voters_until = now + LEASE;
        }
        if voters.has_old_member && !self.voters.has_old_member && self.table.is_replicated() {
            self.warnings.push(OLD_MEMBER_WARNING.to_owned());
        }
        let others = voters.nodes.iter().filter(|node| **node != voters.me);
        self.peers = others.map(|it| (*it, self.peers.remove(it).unwrap_or_default())).collect();
        (self.voters, self.awaits_members) = (voters, false);
        self.renew_lease(now);
    }

    /// Whether the shards have anything to check or to send.
    pub(super) fn is_active(&self) -> bool {
        self.awaits_members || self.has_cluster_users() || !self.proposer.is_idle()
    }

    fn has_cluster_users(&self) -> bool {
        self.table.is_replicated()
            || self.voters.has_table
            || self.peers.values().any(|peer| peer.progress.version > Version::default())
    }

    pub(super) fn durable_version(&self) -> Version {
        self.stored_version.unwrap_or(self.table.version())
    }

    /// The requests that are due, each with its destination. Others stay due until `can_reach`.
    pub(crate) fn take_requests(
        &mut self,
        now: Moment,
        can_reach: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Vec<u8>)> {
        if !self.has_cluster_users() && !self.proposer.has_ballot() {
            return Vec::new();
        }
        let (from, progress) = (self.voters.me, self.own_progress());
        let mut requests = Vec::new();
        for (node, peer) in &mut self.peers {
            if peer.next_poll_at <= now && can_reach(*node) {
                peer.next_poll_at = now + POLL_INTERVAL;
                let table = std::mem::take(&mut peer.needs_table).then(|| self.table.encoded());
                let message = Message { from, progress, table: table.unwrap_or_default() };
                requests.push((*node, message.encode()));
            }
        }
        requests
    }

    /// Handles a peer's request, and returns the answer; `None` if the request is malformed.
    pub(crate) fn on_request(&mut self, request: &Args<'_>, now: Moment) -> Option<Vec<u8>> {
        let request = Message::decode(request)?;
        self.merge(&request);
        let (theirs, ours) = (request.progress.version, self.table.version());
        if let Some(peer) = self.peers.get_mut(&request.from).filter(|_| theirs > ours) {
            peer.next_poll_at = now;
        }
        self.renew_lease(now);
        let table = if theirs < ours { self.table.encoded() } else { &[] };
        Some(Message { from: self.voters.me, progress: self.own_progress(), table }.encode())
    }

    /// Handles the answer to a request that was sent at `sent_at`.
    pub(crate) fn on_answer(&mut self, answer: &Args<'_>, sent_at: Moment, now: Moment) {
        let Some(answer) = Message::decode(answer) else { return };
        self.merge(&answer);
        let Some(peer) = self.peers.get_mut(&answer.from) else { return };
        if answer.progress.version <= self.table.version() {
            peer.confirmed_until = peer.confirmed_until.max(sent_at + LEASE);
        }
        if self.proposer.awaits_durability_beyond(peer.progress.durable) {
            peer.next_poll_at = peer.next_poll_at.min(now + DURABILITY_POLL_INTERVAL);
        }
        self.renew_lease(now);
    }

    /// Takes over the ballot, the table and the progress in a message.
    fn merge(&mut self, message: &Message<'_>) {
        self.promised = self.promised.max(message.progress.promised);
        // Without a table that it can read, this node gets no lease.
        if message.progress.version > self.table.version()
            && let Ok(table) = UserTable::decode(message.table, &self.table)
        {
            self.table = table.into();
        }
        if let Some(peer) = self.peers.get_mut(&message.from) {
            peer.progress.merge(message.progress);
        }
    }

    fn renew_lease(&mut self, now: Moment) {
        self.confirmed_until = if self.awaits_members || self.awaits_first_answers(now) {
            Moment(0)
        } else if self.table.is_replicated() {
            let of = |node| self.peers.get(&node).map_or(Moment::NEVER, |it| it.confirmed_until);
            // A new voter has not answered yet, which is no reason to end the current lease.
            let current = self.confirmed_until.min(now + LEASE);
            self.voters.majority_value(of).unwrap_or(Moment::NEVER).max(current)
        } else if self.has_cluster_users() {
            Moment(0)
        } else {
            Moment::NEVER
        };
    }

    /// After an outage, the member that has stopped last may have the only current table.
    fn awaits_first_answers(&self, now: Moment) -> bool {
        let mut live = self.peers.iter().filter(|(node, _)| !self.voters.dead.contains(node));
        now < self.awaits_all_voters_until
            && self.confirmed_until == Moment(0)
            && self.table.is_replicated()
            && live.any(|(_, peer)| peer.confirmed_until == Moment(0))
    }

    fn own_progress(&self) -> Progress {
        let (version, durable) = (self.table.version(), self.durable_version());
        Progress { promised: self.promised, version, durable }
    }

    fn progress_of(&self, voter: NodeId) -> Progress {
        self.peers.get(&voter).map_or_else(|| self.own_progress(), |peer| peer.progress)
    }

    /// Makes a request to every peer due.
    fn broadcast(&mut self, with_table: bool) {
        for peer in self.peers.values_mut() {
            peer.next_poll_at = Moment(0);
            peer.needs_table |= with_table;
        }
    }
}
