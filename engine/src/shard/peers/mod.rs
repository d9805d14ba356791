//! Links to other nodes and from them, who may open one, and who is heard.
//!
//! A shard opens two links to every peer, for what it asks and for what its replicas say. Answers
//! come back on the link by which was asked.

mod handshake;
mod lifecycle;
pub(crate) mod link;
pub(crate) mod offers;
mod peer;
mod reachability;
pub(crate) mod silence;
pub(crate) mod strangers;
mod traffic;

use std::collections::{BTreeSet, VecDeque};

use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::{Batch, Fetch};
use piccolo_schema::slot_message::{Route, SlotMessage};
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::stream::{Party, StreamKey, Streams};
use handshake::Handshake;
use link::{BULK_BYTES_AIM, Link};
use peer::{LinkEnd, Peer};
use silence::{RollCall, Silence};
use strangers::Strangers;

/// Bytes that wait on a link from which on nothing is said again on it: a thousand messages. What
/// thousands of slots have to say after a crash takes seconds on a slow link, and longer if all of
/// it is repeated five times a second.
const CROWDED_BYTES: usize = 32 << 10;

/// The other nodes, as one shard reaches them.
#[derive(Debug)]
pub(crate) struct Peers {
    nodes: Vec<Peer>,
    /// Those of them that have opened a link without the feature bit for renames.
    pub(crate) without_renames: BTreeSet<NodeId>,
    links: Streams<Link>,
    pub(crate) handshake: Handshake,
    strangers: Strangers,
    pub(crate) silence: Silence,
    /// Links of peers with replies that are gathered and not written.
    replied: Vec<StreamKey>,
    /// Links of peers for which more of a long reply may be due.
    parts_due: Vec<StreamKey>,
    /// For slots and clients, until the shard passes it up.
    pub(crate) news: VecDeque<LinkNews>,
    /// When reachability was last checked.
    checked: Moment,
}

/// What has become of a link that this shard opens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkNews {
    Opened(NodeId, Lane),
    /// And with it all that was on its way.
    Lost(NodeId, Lane),
}

impl Peers {
    pub(crate) fn new() -> Self {
        Self {
            nodes: Vec::new(),
            without_renames: BTreeSet::new(),
            links: Streams::new(Party::Peer),
            handshake: Handshake::default(),
            strangers: Strangers::default(),
            silence: Silence::default(),
            replied: Vec::new(),
            parts_due: Vec::new(),
            news: VecDeque::new(),
            checked: Moment(0),
        }
    }

    /// The nodes that shards have links to: members that live, or may.
    pub(crate) fn ids(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.nodes.iter().map(|peer| peer.id)
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.nodes.iter().any(|peer| peer.id == id)
    }

    /// What is said to a peer at the end of the turn, if the link is open.
    #[inline]
    pub(crate) fn link(&mut self, id: NodeId, lane: Lane) -> Option<&mut Batch> {
        self.end(id, lane).filter(|end| end.open).map(|end| &mut end.batch)
    }

    #[inline]
    fn end(&mut self, id: NodeId, lane: Lane) -> Option<&mut LinkEnd> {
        self.nodes.iter_mut().find(|peer| peer.id == id).map(|peer| peer.end(lane))
    }

    /// Sends what a replica says. Without an open link it is lost: a new link asks anew. Who is
    /// silent is asked again and again: nothing may pile up on the way to it.
    #[inline]
    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, message: SlotMessage) {
        if !self.silence.spares(to)
            && let Some(link) = self.link(to, lane)
        {
            link.push_slot(message);
        }
    }

    /// Tells every peer who leads a slot of this shard.
    pub(crate) fn tell_route(&mut self, route: Route) {
        for peer in &mut self.nodes {
            if peer.ordinary.open {
                peer.ordinary.batch.push_route(route);
            }
        }
    }

    /// Tells one peer who leads these slots.
    pub(crate) fn tell_routes(&mut self, to: NodeId, routes: impl Iterator<Item = Route>) {
        if let Some(link) = self.link(to, Lane::Ordinary) {
            routes.for_each(|route| link.push_route(route));
        }
    }

    /// Tells a peer what becomes of a reply that it has offered.
    pub(crate) fn say_fetch(&mut self, node: NodeId, lane: Lane, fetch: Fetch) {
        // If the link is gone, so is what was offered on it.
        if let Some(link) = self.link(node, lane) {
            link.push_fetch(fetch);
        }
    }

    /// Whether a node is heard, and both links to it are open.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        let open = |peer: &Peer| peer.id == node && peer.ordinary.open && peer.bulk.open;
        !self.silence.is_silent(node) && self.nodes.iter().any(open)
    }

    /// Finds out who has fallen silent, and who is heard again.
    pub(crate) fn call_roll(&mut self, context: &Context) -> RollCall {
        let peers = self.ids().collect();
        self.silence.look(peers, &context.members.bonds, context.now.moment)
    }

    /// Live nodes to which much is on its way still.
    pub(crate) fn crowded(&self) -> Vec<NodeId> {
        let crowded = |node: &NodeId| {
            !self.silence.is_silent(*node)
                && self.waiting(*node, Lane::Ordinary).is_some_and(|bytes| bytes > CROWDED_BYTES)
        };
        self.ids().filter(crowded).collect()
    }

    /// Whether the bulk link to a node is open and takes more. Nothing is sent to one that is
    /// silent.
    pub(crate) fn has_bulk_room(&self, node: NodeId) -> bool {
        !self.silence.is_silent(node)
            && self.waiting(node, Lane::Bulk).is_some_and(|bytes| bytes <= BULK_BYTES_AIM)
    }

    /// Bytes that wait on a link to a peer; `None` if it is not open.
    fn waiting(&self, id: NodeId, lane: Lane) -> Option<usize> {
        let peer = self.nodes.iter().find(|peer| peer.id == id)?;
        let end = if lane == Lane::Bulk { &peer.bulk } else { &peer.ordinary };
        let (gathered, stream) = (end.batch.bytes(), end.stream.filter(|_| end.open)?);
        Some(gathered + self.links.get(stream)?.outbox.unsent_bytes())
    }
}
