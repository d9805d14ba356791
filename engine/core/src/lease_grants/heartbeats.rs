//! Lease heartbeats, as the reactor drives them: scheduling requests, granting leases, and
//! recording replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::HeartbeatQuery;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::peer::{Peer, Schedule};
use super::{PeerLease, PeerLeases, RetryHistory, Timing};

/// The average time between two regular heartbeats to any passive peers.
const PASSIVE_TURN_INTERVAL: Duration = Duration::from_millis(200);

/// The heartbeat state for all peers of this node.
///
/// A node that gets no replies from a peer stops requesting a lease from it. In an asymmetric
/// partition the peer must be free to elect another leader, and this node could not serve anyway.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    me: NodeId,
    leases: PeerLeases,
    peers: BTreeMap<NodeId, Peer>,
    /// No heartbeat is due before this time.
    next_due: Moment,
    /// The number of this node's current status report.
    status_report_seq: u64,
    schedule: Schedule,
    last_passive_turn_at: Moment,
}

/// A heartbeat to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Heartbeat {
    /// The peer that gets the heartbeat.
    pub(crate) to: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) request: HeartbeatQuery,
}

impl Heartbeats {
    /// The state of a node without peers.
    pub(crate) fn new(me: NodeId) -> Self {
        Self { me, next_due: Moment::NEVER, ..Self::default() }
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
        self.leases.by_peer.retain(|node, _| self.peers.contains_key(node) || !is_gone(*node));
        for node in self.peers.keys() {
            self.leases.by_peer.entry(*node).or_insert_with(|| Arc::new(PeerLease::new()));
        }
    }

    /// Chooses each peer's timing, and makes those passive that answer and of which this node
    /// `needs_no_lease`. Call it at least every second or two.
    pub(crate) fn set_modes(
        &mut self,
        now: Moment,
        timing_for: impl Fn(NodeId) -> Timing,
        needs_no_lease: impl Fn(NodeId) -> bool,
    ) {
        for (node, peer) in &mut self.peers {
            peer.granted_timing = timing_for(*node);
            let is_passive = peer.granted_timing == Timing::Long
                && needs_no_lease(*node)
                && peer.is_answering(now)
                && !peer.is_link_down
                && !peer.is_link_suspect;
            peer.is_passive = is_passive;
            let Some(lease) = self.leases.get(*node) else { continue };
            lease.expect_first_request(now, peer.granted_timing);
            if is_passive != (lease.expected_from() == Moment::NEVER) {
                let first_request_by = now + Timing::Long.grant();
                lease.expect_from(if is_passive { Moment::NEVER } else { first_request_by });
            }
        }
        self.give_passive_turns(now);
        self.next_due = self.earliest_due_time();
    }

    /// Schedules heartbeats, at a constant rate, to the passive peers with the oldest replies.
    fn give_passive_turns(&mut self, now: Moment) {
        let passed = now.since(self.last_passive_turn_at).min(Timing::Long.grant());
        for _ in 0..passed.as_millis() / PASSIVE_TURN_INTERVAL.as_millis() {
            self.last_passive_turn_at = now;
            let waiting = self.peers.values_mut().filter(|it| it.is_passive && !it.has_turn);
            let Some(peer) = waiting.min_by_key(|it| it.last_answered_send()) else { return };
            peer.has_turn = true;
        }
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// Whether this node needs no lease from `node`, and leaves its failure detection to gossip.
    pub(crate) fn is_passive(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_passive)
    }

    /// Whether `node` has replied within the length of a grant, which a passive peer need not do.
    pub(crate) fn has_recent_reply(&self, node: NodeId, now: Moment) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.has_recent_reply(now))
    }

    /// Whether `node` is passive, or was until a moment ago, and has missed no heartbeat.
    pub(crate) fn is_exempt_from_replying(&self, node: NodeId, now: Moment) -> bool {
        self.leases.get(node).is_some_and(|lease| now < lease.expected_from())
            && self.peers.get(&node).is_some_and(|peer| peer.is_answering(now))
    }

    /// The timing of the heartbeats to `node`.
    pub(crate) fn timing(&self, node: NodeId) -> Timing {
        self.peers.get(&node).map_or(Timing::Short, Peer::timing)
    }

    /// The timing with which [`Self::receive_heartbeat`] grants `node` a lease.
    pub(crate) fn granted_timing(&self, node: NodeId) -> Timing {
        self.peers.get(&node).map_or(Timing::Short, |peer| peer.granted_timing)
    }

    /// The lease grants between this node and its peers.
    pub(crate) fn leases(&self) -> &PeerLeases {
        &self.leases
    }

    /// When the latest heartbeat that `node` answered was sent.
    pub(crate) fn last_answered_send_time(&self, node: NodeId) -> Option<Moment> {
        self.peers.get(&node)?.last_answered_send()
    }

    /// The retries of the heartbeats to each peer that has just answered, and is not passive.
    pub(crate) fn retry_histories(&self, now: Moment) -> Vec<RetryHistory> {
        let is_current = |at| now.since(at) < RetryHistory::AGE_MAX;
        let peers =
            self.peers.values().filter(|it| it.last_answered_send().is_some_and(is_current));
        peers.filter(|peer| !peer.is_passive).map(|peer| peer.retries).collect()
    }

    /// Sets whether to send extra heartbeats, which fill the retry histories faster.
    pub(crate) fn set_measures_loss(&mut self, measures_loss: bool) {
        if std::mem::replace(&mut self.schedule.measures_loss, measures_loss) != measures_loss {
            self.next_due = self.earliest_due_time();
        }
    }

    /// Sets whether TCP to a peer is down. Changes cannot be replicated then, so the two nodes let
    /// their grants to each other expire, as in a full partition, even if only one of them notices.
    pub(crate) fn set_link_down(&mut self, node: NodeId, is_unlinked: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_link_down = is_unlinked;
        }
    }

    /// Sets whether TCP to a peer may be down. Only regular heartbeats show that the peer runs.
    pub(crate) fn set_link_suspect(&mut self, node: NodeId, is_suspect: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_link_suspect = is_suspect;
        }
    }

    /// Notes that this node has a new status report. An `urgent` report goes to all peers
    /// without waiting for the regular heartbeats.
    pub(crate) fn on_new_report(&mut self, is_urgent: bool) {
        self.status_report_seq += 1;
        if is_urgent {
            self.schedule.urgent_report_seq = self.status_report_seq;
            self.next_due = self.earliest_due_time();
        }
    }

    /// Notes that the current report has new counts of slots, which every node sums up.
    pub(crate) fn on_new_slot_counts(&mut self) {
        self.schedule.slot_counts_report_seq = self.status_report_seq;
    }

    /// When [`Self::take_due_heartbeats`] next returns a heartbeat, or earlier.
    pub(crate) fn deadline(&self) -> Moment {
        self.next_due
    }

    fn earliest_due_time(&self) -> Moment {
        let due = self.peers.values().map(|peer| peer.next_heartbeat_at(self.schedule));
        due.min().unwrap_or(Moment::NEVER)
    }

    /// The heartbeats to send now. They are recorded as sent.
    pub(crate) fn take_due_heartbeats(&mut self, now: Moment) -> Vec<Heartbeat> {
        if now < self.next_due {
            return Vec::new();
        }
        let (report_number, schedule) = (self.status_report_seq, self.schedule);
        let due = self.peers.iter_mut().filter(|(_, peer)| peer.next_heartbeat_at(schedule) <= now);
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
        let grants = requests_lease && !peer.is_link_down;
        Some(if grants { lease.renew_grant(now, peer.granted_timing) } else { 0 })
    }

    /// The heartbeat to piggyback on the reply that `node` is sent now, if one is due soon. It is
    /// recorded as sent.
    pub(crate) fn piggyback_request(
        &mut self,
        node: NodeId,
        now: Moment,
    ) -> Option<HeartbeatQuery> {
        let has_grant = self.leases.get(node)?.granted_until() > now;
        let peer = self.peers.get_mut(&node).filter(|it| it.should_piggyback(now, has_grant))?;
        let request = peer.build_next_heartbeat(now, self.status_report_seq);
        self.next_due = self.next_due.min(peer.next_heartbeat_at(self.schedule));
        Some(request)
    }

    /// Handles the reply to a heartbeat sent at `sent`, and records the peer's grant unless `epoch`
    /// is 0. Returns whether the epoch is new: earlier acknowledgements must then be confirmed.
    pub(crate) fn receive_reply(
        &mut self,
        by: NodeId,
        sent: Moment,
        epoch: u64,
        timing: Timing,
        now: Moment,
    ) -> bool {
        // A timestamp in the future cannot have come from this node's clock.
        let Some(peer) = self.peers.get_mut(&by).filter(|_| sent <= now) else { return false };
        peer.record_reply(sent);
        if epoch > 0 {
            peer.held_timing = Some(timing);
        }
        let lease = self.leases.get(by).filter(|_| epoch > 0);
        lease.is_some_and(|lease| lease.record_grant(epoch, sent, timing) < epoch)
    }
}

#[cfg(test)]
mod tests;
