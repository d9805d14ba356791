//! Link health: whether each peer is reachable over TCP and over UDP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::{Member, ShortIds, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{NodeAction, NodeState, Outputs};
use crate::interface::ShardReports;
use crate::shard::PeerView;

/// Time for which a link is down before it is reported. After a full partition heartbeats pass at
/// once, and the next connection attempt follows within about two seconds.
const LINK_DOWN_REPORT_DELAY: Duration = Duration::from_secs(3);

/// How long a route digest proves that a peer is running. A shard sends digests to its peers in
/// turn, so half a second is added per peer.
const DIGEST_LIVENESS_TTL: Duration = Duration::from_secs(3);
/// Added to `DIGEST_LIVENESS_TTL` for each peer, since a shard sends its digests to one peer at a
/// time.
const DIGEST_LIVENESS_TTL_PER_PEER: Duration = Duration::from_millis(500);

/// Time within which gossip suspects a member that no node can reach. A member that is silent for
/// longer and still alive is reachable from other nodes.
const GOSSIP_SUSPICION_DELAY_MAX: Duration = Duration::from_secs(8);

/// Time without a tick after which a shard counts as stalled.
const SHARD_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Time without a tick after which a shard lags: it may be the cause of a late handshake.
const SHARD_LAG_MIN: Duration = Duration::from_millis(500);

/// How long handshakes between two responsive nodes go unanswered until the link is down. A lag
/// is reported sooner. The time doubles where reports are slower, or tell only of stalls.
const UNANSWERED_TIME_MAX: Duration = Duration::from_secs(2);

/// The TCP links of all shards to one peer.
#[derive(Clone, Copy, Debug, Default)]
struct TcpLinks {
    is_down: bool,
    is_relayed: bool,
    unanswered_for: Duration,
    digests_at: Moment,
}

/// Which protocols do not get through to a running peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Fault {
    is_tcp_down: bool,
    is_udp_down: bool,
    /// TCP is down although it connects.
    is_data_lost: bool,
}

/// The connectivity to one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// When the peer became known.
    peer_known_since: Moment,
    /// TCP is up and the peer has answered a recent heartbeat.
    is_reachable: bool,
    /// Requests reach the peer through a third node.
    is_relayed: bool,
    /// When either node was last paused or overloaded, as far as this one knows.
    unresponsive_at: Moment,
    /// Handshakes went unanswered while both nodes were responsive, and still do.
    is_data_lost: bool,
    /// The current fault, and since when there has been any fault.
    fault: Option<(Fault, Moment)>,
    /// The fault has lasted long enough to report it.
    is_down: bool,
    /// A warning was logged, and the recovery has not been logged yet.
    is_warning_logged: bool,
}

/// The connectivity to all peers.
#[derive(Debug, Default)]
pub(super) struct Links {
    peers: BTreeMap<NodeId, Link>,
    /// Peers whose link has been down for long enough to report it, as many as a report holds.
    pub(super) tcp_down_peers: ShortIds,
    /// Like `tcp_down_peers`, for running peers that answer no heartbeats over UDP.
    pub(super) udp_down_peers: ShortIds,
    /// A shard does not run, so it neither serves nor updates its links and counts.
    pub(super) has_stalled_shard: bool,
    /// The slots that belong to stalled shards, whichever node leads them.
    pub(super) stalled_slots: u64,
    /// Those that the shards led and served at their last count.
    pub(super) stalled_slots_led: u64,
    /// A shard has lagged a moment ago.
    pub(super) has_lagging_shard: bool,
    lag_reported_until: Moment,
}

impl Links {
    /// Whether the link to a running peer has had a fault for long enough to report it.
    fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|link| link.is_down)
    }

    /// Updates link health, logs faults, and detects stalled shards. Stops the leases with peers
    /// without TCP, or with all if the node `gives_up_leases`.
    pub(super) fn observe(
        &mut self,
        state: &mut NodeState,
        log: &mut Outputs,
        now: Moment,
        shards: &ShardReports,
        gives_up_leases: bool,
        tls_error: impl Fn(SocketAddr) -> Option<String>,
    ) {
        self.observe_own_shards(now, shards);
        let over_tcp = tcp_links_by_peer(now, shards);
        // In a large cluster, every second digest may go to a partner.
        let rounds =
            state.members.peers.len() as u32 * if state.is_in_large_cluster() { 2 } else { 1 };
        let digest_ttl = DIGEST_LIVENESS_TTL + DIGEST_LIVENESS_TTL_PER_PEER * rounds;
        let before = std::mem::take(&mut self.peers);
        for member in state.gossip.members().filter(|_| !state.has_left) {
            if !state.heartbeats.contains(member.id) {
                continue;
            }
            let mut link = before.get(&member.id).copied().unwrap_or(Link::new(now));
            let tcp = over_tcp.get(&member.id).copied().unwrap_or_default();
            link.observe_handshakes(state, member, tcp.unanswered_for, now);
            let (is_tcp_down, digests_at) = (tcp.is_down || link.is_data_lost, tcp.digests_at);
            state.heartbeats.set_link_suspect(member.id, tcp.unanswered_for >= SHARD_LAG_MIN);
            state.heartbeats.set_link_down(member.id, is_tcp_down || gives_up_leases);
            let answered_at = state
                .heartbeats
                .last_answered_send_time(member.id)
                .unwrap_or(link.peer_known_since);
            let grant = state.heartbeats.timing(member.id).grant();
            let is_udp_down = now.since(answered_at) >= grant
                && !state.heartbeats.is_exempt_from_replying(member.id, now);
            link.is_relayed = tcp.is_relayed;
            // Only a running peer counts as a link fault; a crashed one does not.
            let runs = !is_udp_down
                || (digests_at > answered_at + grant && now.since(digests_at) < digest_ttl)
                || link.is_relayed
                // A false suspicion ends the relay for a moment, but not the relayed reports.
                || (link.is_down && state.report_of(member.id).is_some())
 || (member.state < State::Suspect
                    && now.since(answered_at) >= GOSSIP_SUSPICION_DELAY_MAX);
            link.is_reachable = !is_tcp_down && !is_udp_down;
            let since = link.fault.map_or(now, |(_, since)| since);
            let fault = Fault { is_tcp_down, is_udp_down, is_data_lost: link.is_data_lost };
            link.fault = (runs && !link.is_reachable).then_some((fault, since));
            link.is_down = link.lasting_fault(now).is_some();
            if let Some(fault) = link.lasting_fault(now).filter(|_| !link.is_warning_logged) {
                link.is_warning_logged = true;
                let text = link_down_warning(member, fault, tls_error(member.peer));
                log.push(NodeAction::Warn(text));
            } else if link.is_reachable && std::mem::take(&mut link.is_warning_logged) {
                let text = format!("the link to {} ({}) is up again", member.name, member.peer);
                log.push(NodeAction::Say(text));
            }
            self.peers.insert(member.id, link);
        }
        let peers_with = |has_fault: fn(Fault) -> bool| -> ShortIds {
            let peers = self.peers.iter();
            let down = peers.filter(|(_, link)| link.lasting_fault(now).is_some_and(has_fault));
            down.map(|(node, _)| *node).collect()
        };
        (self.tcp_down_peers, self.udp_down_peers) =
            (peers_with(|of| of.is_tcp_down), peers_with(|of| of.is_udp_down));
    }

    fn observe_own_shards(&mut self, now: Moment, shards: &ShardReports) {
        let lag = now.since(shards.iter().filter_map(|it| it.ticked_at).min().unwrap_or(now));
        if lag >= SHARD_LAG_MIN {
            self.lag_reported_until = now + UNANSWERED_TIME_MAX / 2;
        }
        self.has_lagging_shard = now < self.lag_reported_until;
        self.has_stalled_shard = lag >= SHARD_STALL_TIMEOUT;
        (self.stalled_slots, self.stalled_slots_led) = (0, 0);
        for shard in shards.iter() {
            if shard.ticked_at.is_some_and(|at| now.since(at) >= SHARD_STALL_TIMEOUT) {
                let led = shard.census.led_slots_with_quorum;
                self.stalled_slots += shard.service.slots_by_leader.values().sum::<u64>();
                self.stalled_slots_led += led.saturating_sub(shard.service.unreadable_here);
            }
        }
    }

    /// The running `peers` whose link has been down for a while, in either direction.
    pub(super) fn peers_with_link_down(
        &self,
        state: &NodeState,
        peers: &[PeerView],
    ) -> BTreeSet<NodeId> {
        let is_down = |node: &NodeId| self.is_down(*node) || peer_reports_tcp_down(state, *node);
        peers.iter().map(|peer| peer.id).filter(is_down).collect()
    }

    pub(super) fn is_unreachable(&self, state: &NodeState, node: NodeId) -> bool {
        let link = self.peers.get(&node).filter(|link| !link.is_relayed);
        link.is_some_and(|link| !link.is_reachable || peer_reports_tcp_down(state, node))
    }

    /// Names of the running peers whose link has been down for a while.
    pub(super) fn peer_names_with_link_down(&self, state: &NodeState) -> Vec<String> {
        let down = state.members().filter(|member| self.is_down(member.id));
        down.map(|member| member.name.clone()).collect()
    }
}

impl Link {
    fn new(now: Moment) -> Self {
        Self { peer_known_since: now, is_reachable: true, ..Self::default() }
    }

    /// Blames the link for unanswered handshakes once neither node can be their cause.
    fn observe_handshakes(
        &mut self,
        state: &NodeState,
        peer: &Member,
        unanswered_for: Duration,
        now: Moment,
    ) {
        let runs = |node| state.report_of(node).is_some_and(|it| !it.stalled && !it.is_lagging);
        if !(state.heartbeats.has_recent_reply(peer.id, now) && runs(peer.id) && runs(state.me())) {
            self.unresponsive_at = now;
        }
        let is_lag_known = !state.is_in_large_cluster();
        let limit = UNANSWERED_TIME_MAX * if is_lag_known { 1 } else { 2 };
        self.is_data_lost = unanswered_for >= limit
            && (self.is_data_lost || now.since(self.unresponsive_at) >= limit);
    }

    /// The current fault, once there has been one for `LINK_DOWN_REPORT_DELAY`. Lost data has taken
    /// that long to detect.
    fn lasting_fault(&self, now: Moment) -> Option<Fault> {
        self.fault
            .filter(|(fault, since)| {
                fault.is_data_lost || now.since(*since) >= LINK_DOWN_REPORT_DELAY
            })
            .map(|(fault, _)| fault)
    }
}

fn tcp_links_by_peer(now: Moment, shards: &ShardReports) -> BTreeMap<NodeId, TcpLinks> {
    let mut by_peer = BTreeMap::<NodeId, TcpLinks>::new();
    for link in shards.iter().flat_map(|it| &it.links) {
        let all = by_peer.entry(link.node).or_default();
        all.is_down |= link.is_down;
        all.is_relayed |= link.is_relayed;
        all.unanswered_for =
            all.unanswered_for.max(now.since(link.unanswered_since.unwrap_or(now)));
        all.digests_at = all.digests_at.max(link.route_digest_received_at);
    }
    by_peer
}

/// Whether a peer reports that it cannot open a link to this node.
fn peer_reports_tcp_down(state: &NodeState, node: NodeId) -> bool {
    state.reports.peer_report(node).is_some_and(|of| of.no_tcp.contains(state.me()))
}

fn link_down_warning(
    Member { name, peer, .. }: &Member,
    fault: Fault,
    tls_error: Option<String>,
) -> String {
    if fault.is_data_lost {
        return format!(
            "the link to {name} ({peer}) is down for TCP, though it connects and answers \
             heartbeats: large packets may be lost, so check the MTU of both nodes and of the \
             path; meanwhile the two nodes grant each other no leases"
        );
    }
    if let Some(why) = tls_error.filter(|_| fault.is_tcp_down) {
        return format!("the link to {name} ({peer}) is down, because TLS fails: {why}");
    }
    let (protocols, evidence) = match (fault.is_tcp_down, fault.is_udp_down) {
        (true, true) => ("TCP and UDP", "other members reach it"),
        (true, false) => ("TCP", "it answers heartbeats"),
        (false, _) => ("UDP", "it is running"),
    };
    format!(
        "the link to {name} ({peer}) is down for {protocols}, though {evidence}: check firewalls \
         and routes; meanwhile the two nodes grant each other no leases"
    )
}
