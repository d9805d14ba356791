//! Another node, and the two links that a shard opens to it.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::Batch;
use piccolo_schema::time::Moment;

use super::clock::PeerClock;
use crate::shard::transport::ConnectionId;

/// The two links to every peer: one for ordinary traffic, and one for snapshots and long requests.
pub(super) const LANES: [Lane; 2] = [Lane::Ordinary, Lane::Bulk];

/// Another node and this shard's outbound links to it.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) ordinary_link: OutboundLinkState,
    pub(crate) bulk_link: OutboundLinkState,
    /// The feature bits in its welcome.
    pub(super) features: u64,
    pub(super) clock: Option<PeerClock>,
    /// When its route digests last arrived.
    pub(super) route_digests_received_at: Moment,
    /// Its batches may have grown in this turn.
    pub(super) is_written: bool,
}

impl Peer {
    pub(crate) fn new(id: NodeId, address: SocketAddr, is_bulk_lazy: bool) -> Self {
        Self {
            id,
            address,
            ordinary_link: OutboundLinkState::default(),
            bulk_link: OutboundLinkState { is_lazy: is_bulk_lazy, ..OutboundLinkState::default() },
            features: 0,
            clock: None,
            route_digests_received_at: Moment(0),
            is_written: false,
        }
    }

    /// Makes a lazy link without output follow the state of the ordinary link.
    pub(super) fn update_lazy_link(&mut self) {
        if self.bulk_link.is_lazy && self.bulk_link.batch.is_empty() {
            self.bulk_link.is_open = self.ordinary_link.is_open;
        }
    }

    pub(crate) fn link_state(&mut self, lane: Lane) -> &mut OutboundLinkState {
        match lane {
            Lane::Ordinary => &mut self.ordinary_link,
            Lane::Bulk => &mut self.bulk_link,
        }
    }
}

/// One of the two links to a peer.
#[derive(Debug, Default)]
pub(crate) struct OutboundLinkState {
    /// The link's connection, from the start of an attempt to connect until it closes.
    pub(crate) connection_id: Option<ConnectionId>,
    /// The peer has sent its welcome, which completes the handshake.
    pub(crate) is_open: bool,
    /// This bulk link connects once it has output, which waits in the batch for the welcome. Until
    /// then it counts as open whenever the ordinary link is.
    pub(super) is_lazy: bool,
    /// The outgoing requests and messages, not yet encoded into the link's outbox.
    pub(crate) batch: Batch,
    /// When the last attempt to connect began.
    pub(super) attempted_at: Option<Moment>,
    /// The TCP handshake is complete; the link is `is_open` once the peer has answered the hello.
    pub(super) is_tcp_connected: bool,
    /// Time spent in failed TCP connection attempts since the link was last open.
    pub(super) failing_for: Duration,
    /// How long the current TCP connection has waited for its welcome.
    pub(super) welcome_awaited_for: Duration,
    /// Since when TCP connects, but no handshake is either completed or refused.
    pub(super) unanswered_since: Option<Moment>,
}
