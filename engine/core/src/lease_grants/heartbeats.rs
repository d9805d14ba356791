//! Lease heartbeats, as the reactor drives them: scheduling requests, granting leases, and
//! recording replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::peer::{HeartbeatContent, Peer};
use super::{PeerLease, PeerLeases};

/// The heartbeat state for all peers of this node.
///
/// A node that gets no replies from a peer stops requesting a lease from it. In an asymmetric
/// partition the peer must be free to elect another leader, and this node could not serve anyway.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    me: NodeId,
    leases: PeerLeases,
    peers: BTreeMap<NodeId, Peer>,
    /// No heartbeat is due before this time.
    next_due: Moment,
    /// The number of this node's current status report.
    status_report_seq: u64,
    /// The number of the latest status report that peers must get at once.
    last_urgent_report_seq: u64,
}

/// A heartbeat to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Heartbeat {
    /// The peer that gets the heartbeat.
    pub(crate) to: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) request: HeartbeatContent,
}

impl Heartbeats {
    /// The state of a node without peers.
    pub(crate) fn new(me: NodeId) -> Self {
        let (leases, peers) = (PeerLeases::default(), BTreeMap::new());
        Self {
            me,
            leases,
            peers,
            next_due: Moment::NEVER,
            status_report_seq: 0,
            last_urgent_report_seq: 0,
        }
    }

    /// Sets the peers that get heartbeats. A former peer's grants are dropped only if it is gone
    /// permanently: if it may return, its epochs must keep rising.
    pub(crate) fn set_peers(
        &mut self,
        peers: impl Iterator<Item = (NodeId, SocketAddr)>,
        is_gone: impl Fn(NodeId) -> bool,
    ) {
        let previous_peers = std::mem::take(&mut self.peers);
        let peer = |(node, address)| {
            let known = previous_peers.get(&node).map(|known| known.with_address(address));
            (node, known.unwrap_or_else(|| Peer::new(address, node < self.me)))
        };
        self.peers = peers.map(peer).collect();
        self.next_due = self.earliest_due_time();
        self.leases.0.retain(|node, _| self.peers.contains_key(node) || !is_gone(*node));
        for node in self.peers.keys() {
            self.leases.0.entry(*node).or_insert_with(|| Arc::new(PeerLease::new()));
        }
    }

    /// The lease grants between this node and its peers.
    pub(crate) fn leases(&self) -> &PeerLeases {
        &self.leases
    }

    /// When the latest heartbeat that `node` answered was sent.
    pub(crate) fn last_answered_send_time(&self, node: NodeId) -> Option<Moment> {
        self.peers.get(&node)?.last_answered_send()
    }

    /// Sets whether TCP to a peer is down. Changes cannot be replicated then, so the two nodes let
    /// their grants to each other expire, as in a full partition, even if only one of them notices.
    pub(crate) fn set_link_down(&mut self, node: NodeId, is_unlinked: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_link_down = is_unlinked;
        }
    }

    /// Notes that this node has a new status report. An `urgent` report goes to all peers at the
    /// retry interval, without waiting for the regular heartbeats.
    pub(crate) fn on_new_report(&mut self, is_urgent: bool) {
        self.status_report_seq += 1;
        if is_urgent {
            self.last_urgent_report_seq = self.status_report_seq;
            self.next_due = self.earliest_due_time();
        }
    }

    /// When [`Self::take_due_heartbeats`] next returns a heartbeat, or earlier.
    pub(crate) fn deadline(&self) -> Moment {
        self.next_due
    }

    fn earliest_due_time(&self) -> Moment {
        let due =
            self.peers.values().map(|peer| peer.next_heartbeat_at(self.last_urgent_report_seq));
        due.min().unwrap_or(Moment::NEVER)
    }

    /// The heartbeats to send now. They are recorded as sent.
    pub(crate) fn take_due_heartbeats(&mut self, now: Moment) -> Vec<Heartbeat> {
        if now < self.next_due {
            return Vec::new();
        }
        let (report_number, urgent_report_number) =
            (self.status_report_seq, self.last_urgent_report_seq);
        let due = self
            .peers
            .iter_mut()
            .filter(|(_, peer)| peer.next_heartbeat_at(urgent_report_number) <= now);
        let heartbeat = |(to, peer): (&NodeId, &mut Peer)| {
            let request = peer.build_next_heartbeat(now, report_number);
            Heartbeat { to: *to, address: peer.address, request }
        };
        let heartbeats = due.map(heartbeat).collect();
        self.next_due = self.earliest_due_time();
        heartbeats
    }

    /// Handles a heartbeat: renews the sender's grant if requested, and returns its epoch, or 0
    /// without a grant. `None` if the sender is not a current peer.
    pub(crate) fn receive_heartbeat(
        &self,
        from: NodeId,
        requests_lease: bool,
        now: Moment,
    ) -> Option<u64> {
        let (lease, peer) = self.leases.get(from).zip(self.peers.get(&from))?;
        Some(if requests_lease && !peer.is_link_down { lease.renew_grant(now) } else { 0 })
    }

    /// The heartbeat to piggyback on the reply that `node` is sent now, if one is due soon. It is
    /// recorded as sent.
    pub(crate) fn piggyback_request(
        &mut self,
        node: NodeId,
        now: Moment,
    ) -> Option<HeartbeatContent> {
        let peer = self.peers.get_mut(&node).filter(|peer| peer.is_due_soon(now))?;
        let request = peer.build_next_heartbeat(now, self.status_report_seq);
        self.next_due = self.next_due.min(peer.next_heartbeat_at(self.last_urgent_report_seq));
        Some(request)
    }

    /// Handles the reply to a heartbeat sent at `sent`, and records the peer's grant unless `epoch`
    /// is 0. Returns whether the epoch is new: earlier acknowledgements must then be confirmed.
    pub(crate) fn receive_reply(
        &mut self,
        by: NodeId,
        sent: Moment,
        epoch: u64,
        now: Moment,
    ) -> bool {
        // A timestamp in the future cannot have come from this node's clock.
        let Some(peer) = self.peers.get_mut(&by).filter(|_| sent <= now) else { return false };
        peer.record_reply(sent);
        let lease = self.leases.get(by).filter(|_| epoch > 0);
        lease.is_some_and(|lease| lease.record_grant(epoch, sent) < epoch)
    }
}

#[cfg(test)]
mod tests;
