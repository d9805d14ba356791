//! TCP links to and from other nodes: handshake, traffic, and detection of silent peers.
//!
//! A shard opens two links to every peer, which carry its requests and its replication messages. An
//! answer returns on the link that carried the request. In a large cluster, the bulk link connects
//! at its first use.

pub(crate) mod affinity;
mod clock;
mod handshake;
mod lifecycle;
pub(crate) mod link;
pub(crate) mod offers;
mod pacing;
mod peer;
mod reachability;
mod relay;
mod relayed;
pub(crate) mod silence;
mod table;
mod traffic;
pub(crate) mod unauthenticated;

use std::collections::{BTreeMap, VecDeque};

use piccolo_ring::group::Lane;
use piccolo_schema::features::{SUPPORTED, has};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::{Batch, Fetch};
use piccolo_schema::slot_message::{DiskInfo, Route, SlotMessage};
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::protocol::Kind;
use crate::shard::transport::{ClientOrPeer, ConnectionId, ConnectionTable};
use handshake::Handshake;
use link::{BULK_QUEUED_BYTES_TARGET, Link};
use pacing::Pacing;
use peer::{OutboundLinkState, Peer};
use relay::Splice;
use relayed::RelayedLinks;
use silence::{LivenessChanges, PeerLiveness};
use table::PeerTable;
use unauthenticated::UnauthenticatedLinks;

/// Queued bytes above which a link is congested and gets no retransmissions: about a thousand
/// messages. After a crash, the messages of thousands of slots take seconds on a slow link, and
/// longer if they are all repeated five times a second.
const CONGESTED_BYTES: usize = 2 * Slot::COUNT as usize;

/// One shard's links to the other nodes.
#[derive(Debug)]
pub(crate) struct Peers {
    /// The other nodes, each with the state of this shard's two outbound links to it.
    nodes: PeerTable,
    /// The peers that the roster on disk may not list yet. Their links carry no replication.
    unstored: Vec<NodeId>,
    pacing: Pacing,
    /// All of this shard's connections with other nodes, inbound and outbound.
    links: ConnectionTable<Link>,
    /// The inbound link that was welcomed last, and its shard, if that is a sibling.
    link_to_move: Option<(ConnectionId, u16)>,
    /// The links through a third node to each peer that is silent, but may be running.
    relayed: BTreeMap<NodeId, RelayedLinks>,
    /// The links that this shard relays between other nodes.
    splices: Vec<Splice>,
    /// The cluster keys and protocol versions that the handshakes of all links use.
    pub(crate) handshake: Handshake,
    unauthenticated: UnauthenticatedLinks,
    /// Which peers are silent, and which grant this node a lease.
    pub(crate) liveness: PeerLiveness,
    /// Inbound links with batched replies that are not written yet.
    links_with_replies: Vec<ConnectionId>,
    /// Inbound links on which more chunks of a long reply may be due.
    links_with_chunks_due: Vec<ConnectionId>,
    /// Events for `slots` and `clients`, queued until the shard passes them up.
    pub(crate) events: VecDeque<LinkEvent>,
    /// When reachability was last checked.
    reachability_checked_at: Moment,
}

/// A change in the state of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkEvent {
    /// An outbound link to this node has completed its handshake, or may now carry replication.
    Opened(NodeId, Lane),
    /// An outbound link to this node has closed or failed to open. All in flight on it is lost.
    Lost(NodeId, Lane),
    /// Requests to a silent peer now go through a relay.
    Relayed,
    /// A link that a peer opened is closed.
    InboundClosed(ConnectionId),
}

impl Peers {
    pub(crate) fn new() -> Self {
        Self {
            nodes: PeerTable::default(),
            unstored: Vec::new(),
            pacing: Pacing::default(),
            links: ConnectionTable::new(ClientOrPeer::Peer),
            link_to_move: None,
            relayed: BTreeMap::new(),
            splices: Vec::new(),
            handshake: Handshake::default(),
            unauthenticated: UnauthenticatedLinks::default(),
            liveness: PeerLiveness::default(),
            links_with_replies: Vec::new(),
            links_with_chunks_due: Vec::new(),
            events: VecDeque::new(),
            reachability_checked_at: Moment(0),
        }
    }

    /// The nodes that shards have links to: members that are or may be alive.
    pub(crate) fn ids(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.nodes.iter().map(|peer| peer.id)
    }

    /// Whether a node is a peer, whether or not a link to it is open.
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.nodes.find(id).is_some()
    }

    /// Whether a node is a peer with which replication messages may be exchanged.
    pub(crate) fn replicates_with(&self, id: NodeId) -> bool {
        self.contains(id) && !self.unstored.contains(&id)
    }

    /// Whether requests reach a peer, but replication messages do not.
    pub(crate) fn takes_only_requests(&self, id: NodeId) -> bool {
        self.is_relayed(id) || self.unstored.contains(&id) && self.is_linked(id)
    }

    /// Restricts these peers to requests, and starts to replicate with all others.
    pub(crate) fn set_unstored(&mut self, unstored: Vec<NodeId>) {
        self.pacing.has_changed |= unstored != self.unstored;
        for node in std::mem::replace(&mut self.unstored, unstored) {
            let is_open = self.nodes.find(node).is_some_and(|peer| peer.ordinary_link.is_open);
            if is_open && self.replicates_with(node) {
                self.events.push_back(LinkEvent::Opened(node, Lane::Ordinary));
            }
        }
    }

    /// Whether a peer with an open link runs a release without this feature bit.
    pub(crate) fn lacks(&self, id: NodeId, feature: u64) -> bool {
        let peer = self.nodes.find(id);
        peer.is_some_and(|peer| peer.ordinary_link.is_open && !has(peer.features, feature))
    }

    /// Whether a peer's handshake shows that it cannot read a request. The simulator sends it
    /// anyway, so that a sender which has not asked for the feature is found.
    #[inline]
    pub(crate) fn cannot_read(&self, id: NodeId, kind: Kind, body: &[u8]) -> bool {
        !kind.is_from_client()
            && self.handshake.hidden_features.is_none()
            && self.lacks(id, SUPPORTED)
            && self.lacks(id, kind.required_feature(body) & SUPPORTED)
    }

    /// Fails a simulation if this node acts as a release that could not read a peer's request.
    #[inline]
    pub(crate) fn assert_readable(&self, kind: Kind, body: &[u8]) {
        let hidden = self.handshake.hidden_features.unwrap_or(0);
        let is_readable = hidden == 0 || kind.required_feature(body) & hidden == 0;
        assert!(is_readable, "an older node cannot read {}", body.escape_ascii());
    }

    /// The batch that is sent to a peer at the end of the turn, if the link is open.
    #[inline]
    pub(crate) fn outbound_batch(&mut self, id: NodeId, lane: Lane) -> Option<&mut Batch> {
        self.link_state(id, lane)
            .filter(|link_state| link_state.is_open)
            .map(|link_state| &mut link_state.batch)
    }

    /// The state of this shard's outbound link to a peer on `lane`; `None` if it is no peer.
    #[inline]
    fn link_state(&mut self, id: NodeId, lane: Lane) -> Option<&mut OutboundLinkState> {
        self.nodes.find_mut(id).map(|peer| peer.link_state(lane))
    }

    /// Sends a replication message. Without an open link it is dropped; the replicas resynchronize
    /// when a link opens. Messages to a silent node are dropped too: they are repeated and must not
    /// pile up.
    #[inline]
    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, mut message: SlotMessage) {
        self.send_with_disk_info(to, lane, &mut message, DiskInfo::None);
    }

    /// As [`Self::send`], for a message with a [`DiskInfo`].
    #[inline]
    pub(crate) fn send_with_disk_info(
        &mut self,
        to: NodeId,
        lane: Lane,
        message: &mut SlotMessage,
        info: DiskInfo,
    ) {
        if !self.liveness.drops_messages_to(to)
            && !self.unstored.contains(&to)
            && let Some(outbound_batch) = self.outbound_batch(to, lane)
        {
            outbound_batch.take_slot_message(message, info);
        }
    }

    /// Notifies every peer with an open link of the leader of one of this shard's slots.
    pub(crate) fn broadcast_route(&mut self, route: Route) {
        self.pacing.has_unsent_routes = true;
        for peer in self.nodes.iter_mut() {
            if peer.ordinary_link.is_open {
                peer.ordinary_link.batch.push_route(route);
            }
        }
    }

    /// Notifies one peer of the leaders of these slots. Does nothing if its link is not open.
    pub(crate) fn send_routes(&mut self, to: NodeId, routes: impl Iterator<Item = Route>) {
        if let Some(outbound_batch) = self.outbound_batch(to, Lane::Ordinary) {
            routes.for_each(|route| outbound_batch.push_route(route));
        }
    }

    /// Fetches or declines a reply that a peer has offered.
    pub(crate) fn send_fetch(&mut self, node: NodeId, lane: Lane, fetch: Fetch) {
        // If the link is closed, its offers are gone too.
        if let Some(outbound_batch) = self.request_batch(node, lane) {
            outbound_batch.push_fetch(fetch);
        }
    }

    /// Whether a node is not silent and the ordinary link to it is open.
    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        let is_open = |peer: &Peer| peer.ordinary_link.is_open;
        !self.liveness.is_silent(node) && self.nodes.find(node).is_some_and(is_open)
    }

    /// Whether replication messages reach a node on the ordinary link.
    pub(crate) fn can_send_to(&self, node: NodeId) -> bool {
        self.is_linked(node) && !self.unstored.contains(&node)
    }

    /// Whether replication messages reach a node on both links.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        self.has_both_links(node) && !self.unstored.contains(&node)
    }

    /// Whether a node is not silent and both links to it are open.
    fn has_both_links(&self, node: NodeId) -> bool {
        let open = |peer: &Peer| peer.ordinary_link.is_open && peer.bulk_link.is_open;
        !self.liveness.is_silent(node) && self.nodes.find(node).is_some_and(open)
    }

    /// Finds the peers that have become silent or have recovered since the last check.
    pub(crate) fn check_liveness(&mut self, context: &Context) -> LivenessChanges {
        let peers = self.ids().collect();
        let is_shutting_down = context.shutdown_began_at.is_some();
        let changes = self.liveness.check(
            peers,
            &context.members.bonds,
            context.now.moment,
            is_shutting_down,
        );
        self.pacing.has_changed |= !changes.newly_silent_or_removed.is_empty();
        changes
    }

    /// Nodes that are not silent and whose ordinary link is congested.
    pub(crate) fn congested_nodes(&self) -> Vec<NodeId> {
        let congested = |node: &NodeId| {
            !self.liveness.is_silent(*node)
                && self
                    .queued_bytes(*node, Lane::Ordinary)
                    .is_some_and(|bytes| bytes > CONGESTED_BYTES)
        };
        self.ids().filter(congested).collect()
    }

    /// Whether the socket of an ordinary link to a node that is not silent is so far behind that
    /// the messages of many slots wait for it.
    pub(crate) fn has_queued_messages(&self) -> bool {
        let live = self.nodes.iter().filter(|peer| !self.liveness.is_silent(peer.id));
        let mut links = live.filter_map(|peer| self.links.get(peer.ordinary_link.connection_id?));
        links.any(|link| link.outbox.unsent_bytes() > CONGESTED_BYTES)
    }

    /// Whether the bulk link to a node is open and accepts more. Nothing is sent to a silent node.
    pub(crate) fn has_bulk_capacity(&self, node: NodeId) -> bool {
        !self.liveness.is_silent(node)
            && !self.unstored.contains(&node)
            && self
                .queued_bytes(node, Lane::Bulk)
                .is_some_and(|bytes| bytes <= BULK_QUEUED_BYTES_TARGET)
    }

    /// Bytes queued on a link to a peer; `None` if the link is not open.
    fn queued_bytes(&self, id: NodeId, lane: Lane) -> Option<usize> {
        let peer = self.nodes.find(id)?;
        let link_state = if lane == Lane::Bulk { &peer.bulk_link } else { &peer.ordinary_link };
        if link_state.is_lazy {
            return link_state.is_open.then(|| link_state.batch.bytes());
        }
        let (batched, connection_id) =
            (link_state.batch.bytes(), link_state.connection_id.filter(|_| link_state.is_open)?);
        Some(batched + self.links.get(connection_id)?.outbox.unsent_bytes())
    }
}
