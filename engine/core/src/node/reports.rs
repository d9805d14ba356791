//! The status reports of this node and its peers. A peer's report expires unless it is confirmed:
//! by the peer's heartbeats, or through a third node if these do not arrive.

use std::collections::BTreeMap;

use piccolo_gossip::{Member, Report};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::NodeState;
use crate::lease_grants::Timing;

/// For how many lease grants a confirmation lasts. Relays are asked after the first.
const REPORT_LIFETIME_GRANTS: u32 = 3;

/// How many nodes are asked at once. Some may not hear the peer either.
const RELAYS_PER_REQUEST: usize = 3;

/// The report of this node, and the current report of each peer.
#[derive(Debug, Default)]
pub(super) struct Reports {
    pub(super) own_report: Report,
    by_peer: BTreeMap<NodeId, PeerReport>,
    checked_at: Moment,
    /// After a pause of this node, the peers have until then to confirm their reports.
    expiry_resumes_at: Moment,
}

#[derive(Debug, Default)]
struct PeerReport {
    /// Kept when it expires: a heartbeat omits the report that this node has acknowledged.
    latest: Option<Report>,
    is_expired: bool,
    /// When the peer's last heartbeat arrived.
    heard_at: Option<Moment>,
    /// When `latest` was last known to be current, or else when the peer became known.
    confirmed_at: Moment,
    /// When relays are next asked, unless a heartbeat comes first.
    next_request_at: Moment,
    requested_at: Moment,
    /// The index of the first relay among the candidates.
    relay_index: usize,
}

impl PeerReport {
    fn current(&self) -> Option<&Report> {
        self.latest.as_ref().filter(|_| !self.is_expired)
    }

    fn is_heard(&self, now: Moment, timing: Timing) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) < timing.grant())
    }

    /// The index of the first relay to ask, if a request is due. Relays that fail are replaced.
    fn take_due_request(&mut self, now: Moment, timing: Timing) -> Option<usize> {
        if now < self.next_request_at {
            return None;
        }
        if self.confirmed_at < self.requested_at {
            self.relay_index += RELAYS_PER_REQUEST;
        }
        (self.requested_at, self.next_request_at) = (now, now + timing.heartbeat_interval());
        Some(self.relay_index)
    }
}

impl Reports {
    /// A peer's report, unless it has expired.
    pub(super) fn peer_report(&self, node: NodeId) -> Option<&Report> {
        self.by_peer.get(&node)?.current()
    }

    /// The peers' reports that have not expired.
    pub(super) fn peer_reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.by_peer.iter().filter_map(|(node, peer)| Some((*node, peer.current()?)))
    }
}

/// A peer's report that has arrived or is valid again.
pub(super) struct ReportChange {
    pub(super) before: Option<Report>,
    pub(super) report: Report,
}

impl NodeState {
    /// Stores the report in a peer's heartbeat. A heartbeat without one confirms the previous.
    pub(super) fn receive_heartbeat_report(
        &mut self,
        from: NodeId,
        now: Moment,
    ) -> Option<ReportChange> {
        let peer = self.reports.by_peer.entry(from).or_default();
        peer.heard_at = Some(now);
        peer.next_request_at = now + self.heartbeats.granted_timing(from).grant();
        let report = self.gossip.take_request_report(from);
        self.confirm_report(from, report.as_ref(), now)
    }

    /// Handles a request for another node's report, or an answer, if the last datagram was one.
    pub(super) fn receive_report_relay_message(&mut self, now: Moment) -> Option<ReportChange> {
        let Self { gossip, reports, heartbeats, .. } = self;
        let is_heard = |node| {
            let peer = reports.by_peer.get(&node);
            peer.is_some_and(|peer| peer.is_heard(now, heartbeats.granted_timing(node)))
        };
        // Nodes that passed on relayed reports would keep confirming that of a dead node.
        if let Some((requester, node)) = gossip.take_report_request()
            && is_heard(node)
            && let Some(report) = reports.peer_report(node)
        {
            gossip.relay_report(requester, node, report);
        }
        // A late answer must not replace the newer report of a heartbeat.
        let (node, report) = gossip.take_relayed_report().filter(|(node, _)| !is_heard(*node))?;
        self.confirm_report(node, Some(&report), now)
    }

    /// Expires old reports, and asks other nodes for those of the live peers that are not heard.
    pub(super) fn refresh_reports(&mut self, now: Moment) {
        let own_grant = Timing::long_if(self.is_in_large_cluster()).grant();
        let Self { gossip, reports, heartbeats, members, .. } = self;
        if now.since(std::mem::replace(&mut reports.checked_at, now)) > own_grant {
            reports.expiry_resumes_at = now + own_grant;
        }
        reports.by_peer.retain(|node, _| heartbeats.contains(*node));
        let mut requests = Vec::new();
        for node in members.peers.iter().map(|peer| peer.id) {
            let timing = heartbeats.granted_timing(node);
            let is_new = !reports.by_peer.contains_key(&node);
            let peer = reports.by_peer.entry(node).or_default();
            // A passive peer sends its urgent changes, and gossip detects its failure.
            if is_new || heartbeats.is_passive(node) {
                (peer.confirmed_at, peer.next_request_at) = (now, now + timing.grant());
            }
            peer.is_expired |= now >= reports.expiry_resumes_at
                && now.since(peer.confirmed_at) >= timing.grant() * REPORT_LIFETIME_GRANTS;
            if let Some(relay_index) = peer.take_due_request(now, timing)
                && gossip.member(node).is_some_and(|it| it.state.is_live())
            {
                requests.push((node, relay_index));
            }
        }
        for (node, relay_index) in requests {
            for relay in choose_relays(self, node, relay_index) {
                self.gossip.request_report(relay, node);
            }
        }
    }

    fn confirm_report(
        &mut self,
        node: NodeId,
        report: Option<&Report>,
        now: Moment,
    ) -> Option<ReportChange> {
        let peer = self.reports.by_peer.get_mut(&node)?;
        peer.confirmed_at = now;
        if report.is_none() && !peer.is_expired {
            return None;
        }
        let before = peer.current().copied();
        (peer.latest, peer.is_expired) = (report.copied().or(peer.latest), false);
        Some(ReportChange { before, report: peer.latest? })
    }
}

/// The nodes to ask for the report of `node`.
fn choose_relays(state: &NodeState, node: NodeId, first_index: usize) -> Vec<NodeId> {
    let can_relay = |it: &&Member| it.id != node && state.has_recent_reply(it.id);
    let mut relays: Vec<NodeId> = state.members().filter(can_relay).map(|it| it.id).collect();
    let first = first_index.checked_rem(relays.len()).unwrap_or(0);
    relays.rotate_left(first);
    relays.truncate(RELAYS_PER_REQUEST);
    relays
}
