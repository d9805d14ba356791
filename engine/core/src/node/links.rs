//! Link health: whether each peer is reachable over TCP and over UDP.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_gossip::{Member, ShortIds, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{Node, NodeAction};
use crate::lease::LEASE_GRANT;
use crate::shard::{PeerView, SharedCounters};

/// Time for which a link is down before it is reported. After a full partition heartbeats pass at
/// once, and the next connection attempt follows within about two seconds.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// How long a route digest proves that a peer is running. A shard sends digests to its peers in
/// turn, so half a second is added per peer.
const DIGEST_TTL: Duration = Duration::from_secs(3);
const DIGEST_TTL_PER_PEER: Duration = Duration::from_millis(500);

/// Time within which gossip suspects a member that no node can reach. A member that is silent for
/// longer and still alive is reachable from other nodes.
const SUSPECTED_WITHIN: Duration = Duration::from_secs(8);

/// Time without a check of its links after which a shard counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// Which protocols do not get through to a running peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Fault {
    tcp: bool,
    udp: bool,
}

/// The connectivity to one peer.
#[derive(Clone, Copy, Debug)]
struct Link {
    /// When the peer became known.
    known_since: Moment,
    is_reachable: bool,
    /// The current fault, and since when there has been any fault.
    fault: Option<(Fault, Moment)>,
    /// The fault has lasted long enough to report it.
    is_down: bool,
    /// A warning was logged, and the recovery has not been logged yet.
    is_logged: bool,
}

/// The connectivity to all peers.
#[derive(Debug, Default)]
pub(super) struct Links {
    peers: BTreeMap<NodeId, Link>,
    /// Peers whose link has been down for long enough to report it, as many as a report holds.
    pub(super) no_tcp: ShortIds,
    pub(super) no_udp: ShortIds,
    /// A shard does not run, so it neither serves nor updates its links and counts.
    pub(super) is_stalled: bool,
}

impl Links {
    fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|link| link.is_down)
    }
}

impl Link {
    fn new(now: Moment) -> Self {
        Self { known_since: now, is_reachable: true, fault: None, is_down: false, is_logged: false }
    }

    fn lasting_fault(&self, now: Moment) -> Option<Fault> {
        self.fault.filter(|(_, since)| now.since(*since) >= REPORT_AFTER).map(|(fault, _)| fault)
    }
}

impl Node {
    /// Updates link health from the shards' link states. Call it at least ten times a second.
    pub fn observe_links(&mut self, now: Moment, shared: &[SharedCounters]) {
        let checked = shared.iter().map(|shared| shared.links_checked.get()).filter(|at| *at > 0);
        self.links.is_stalled =
            checked.min().is_some_and(|at| now.since(Moment(at)) >= STALLED_AFTER);
        let mut over_tcp: BTreeMap<NodeId, (bool, Moment)> = BTreeMap::new();
        for state in shared.iter().flat_map(|shared| shared.links.items()) {
            let (is_down, received_at) = over_tcp.entry(state.node).or_default();
            (*is_down, *received_at) =
                (*is_down || state.is_down, state.last_received.max(*received_at));
        }
        let digest_ttl = DIGEST_TTL + DIGEST_TTL_PER_PEER * self.members.peers.len() as u32;
        let before = std::mem::take(&mut self.links.peers);
        let is_peer = |member: &&Member| self.members.peers.iter().any(|peer| peer.id == member.id);
        for member in self.gossip.members().filter(is_peer).filter(|_| !self.leave.is_finished) {
            let mut link = before.get(&member.id).copied().unwrap_or(Link::new(now));
            let (tcp, digests_at) = over_tcp.get(&member.id).copied().unwrap_or_default();
            self.heartbeats.set_unlinked(member.id, tcp);
            let answered_at = self.heartbeats.answered_at(member.id).unwrap_or(link.known_since);
            let udp = now.since(answered_at) >= LEASE_GRANT;
            // Only a running peer counts as a link fault; a crashed one does not.
            let runs = !udp
                || (digests_at > answered_at + LEASE_GRANT && now.since(digests_at) < digest_ttl)
                || (member.state < State::Suspect && now.since(answered_at) >= SUSPECTED_WITHIN);
            link.is_reachable = !tcp && !udp;
            let since = link.fault.map_or(now, |(_, since)| since);
            link.fault = (runs && !link.is_reachable).then_some((Fault { tcp, udp }, since));
            link.is_down = link.lasting_fault(now).is_some();
            if let Some(fault) = link.lasting_fault(now).filter(|_| !link.is_logged) {
                link.is_logged = true;
                self.actions.push_back(NodeAction::Warn(link_down_warning(member, fault)));
            } else if link.is_reachable && std::mem::take(&mut link.is_logged) {
                let text = format!("the link to {} ({}) is up again", member.name, member.peer);
                self.actions.push_back(NodeAction::Say(text));
            }
            self.links.peers.insert(member.id, link);
        }
        let peers_with = |has_fault: fn(Fault) -> bool| -> ShortIds {
            let peers = self.links.peers.iter();
            let down = peers.filter(|(_, link)| link.lasting_fault(now).is_some_and(has_fault));
            down.map(|(node, _)| *node).collect()
        };
        (self.links.no_tcp, self.links.no_udp) = (peers_with(|of| of.tcp), peers_with(|of| of.udp));
        self.needs_refresh |= self.unlinked(&self.members.peers) != self.members.unlinked;
        self.log_failovers(now);
    }

    /// The running `peers` whose link has been down for a while, in either direction.
    pub(super) fn unlinked(&self, peers: &[PeerView]) -> BTreeSet<NodeId> {
        let is_down = |node: &NodeId| self.links.is_down(*node) || self.reports_tcp_cut(*node);
        peers.iter().map(|peer| peer.id).filter(is_down).collect()
    }

    /// Whether a peer has answered no heartbeat for a second, or TCP to or from it is down.
    pub fn is_unreachable(&self, node: NodeId) -> bool {
        let link = self.links.peers.get(&node);
        link.is_some_and(|link| !link.is_reachable || self.reports_tcp_cut(node))
    }

    /// Whether a peer reports that it cannot open a link to this node.
    fn reports_tcp_cut(&self, node: NodeId) -> bool {
        self.reports.of(node).is_some_and(|of| of.no_tcp.contains(self.me()))
    }

    /// Whether a peer has answered a heartbeat within the last second, so its report is recent.
    pub fn has_recent_reply(&self, node: NodeId) -> bool {
        self.heartbeats.answered_at(node).is_some_and(|at| self.last_tick.since(at) < LEASE_GRANT)
    }

    /// Names of the running peers whose link has been down for a while.
    pub(super) fn unlinked_names(&self) -> Vec<String> {
        let down = self.members().filter(|member| self.links.is_down(member.id));
        down.map(|member| member.name.clone()).collect()
    }
}

fn link_down_warning(Member { name, peer, .. }: &Member, fault: Fault) -> String {
    let (protocols, evidence) = match (fault.tcp, fault.udp) {
        (true, true) => ("TCP and UDP", "other members reach it"),
        (true, false) => ("TCP", "it answers heartbeats"),
        (false, _) => ("UDP", "it is running"),
    };
    format!(
        "the link to {name} ({peer}) is down for {protocols}, though {evidence}: check firewalls \
         and routes; meanwhile the two nodes grant each other no leases"
    )
}
