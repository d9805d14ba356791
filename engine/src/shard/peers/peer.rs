//! Another node, and the two links that a shard opens to it.

use std::net::SocketAddr;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::Batch;
use piccolo_schema::time::Moment;

use crate::shard::stream::StreamKey;

pub(super) const LANES: [Lane; 2] = [Lane::Ordinary, Lane::Bulk];

/// Another node, as this shard reaches it.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) ordinary: LinkEnd,
    pub(crate) bulk: LinkEnd,
}

impl Peer {
    pub(crate) fn new(id: NodeId, address: SocketAddr) -> Self {
        Self { id, address, ordinary: LinkEnd::default(), bulk: LinkEnd::default() }
    }

    pub(crate) fn end(&mut self, lane: Lane) -> &mut LinkEnd {
        match lane {
            Lane::Ordinary => &mut self.ordinary,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

/// One of the two links to a peer.
#[derive(Debug, Default)]
pub(crate) struct LinkEnd {
    pub(crate) stream: Option<StreamKey>,
    pub(crate) open: bool,
    pub(crate) batch: Batch,
    pub(super) retry_at: Moment,
}
