//! Another node, and the two links that a shard opens to it.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::Batch;
use piccolo_schema::time::Moment;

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
    /// When its route digests last arrived.
    pub(super) route_digests_received_at: Moment,
}

impl Peer {
    pub(crate) fn new(id: NodeId, address: SocketAddr) -> Self {
        Self {
            id,
            address,
            ordinary_link: OutboundLinkState::default(),
            bulk_link: OutboundLinkState::default(),
            features: 0,
            route_digests_received_at: Moment(0),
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
    /// The outgoing requests and messages, not yet encoded into the link's outbox.
    pub(crate) batch: Batch,
    /// The earliest time of the next connection attempt.
    pub(super) retry_at: Moment,
    /// The TCP handshake is complete; the link is `is_open` once the peer has answered the hello.
    pub(super) is_tcp_connected: bool,
    /// Time spent in failed TCP connection attempts since the link was last open.
    pub(super) failing_for: Duration,
}
