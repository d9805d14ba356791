//! Opening, retrying and closing links.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::Keyring;
use piccolo_gossip::State;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link;
use piccolo_schema::link::Item;

use super::handshake::{is_about_former_instance, write_padding};
use super::link::{Direction, InboundLink, Link, LinkRemoteEnd, OutboundLink, Path};
use super::peer::{LANES, OutboundLinkState, Peer};
use super::{LinkEvent, Peers};
use crate::lease_grants::is_large_cluster;
use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::context::members::PeerView;
use crate::shard::mesh::work::RequestingShard;
use crate::shard::transport::ConnectionId;

/// Delay between two attempts to open a link.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// The same for a dead member of a large cluster, of which hundreds may refuse connections at once.
const DEAD_PEER_RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// Time limit for an outbound link to get its welcome, and for an inbound link's handshake.
pub(super) const LINK_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

impl Peers {
    /// Opens links to the peers in the member list, and closes the links to all other nodes.
    pub(crate) fn sync_with_members(&mut self, context: &mut Context) {
        let views = &Arc::clone(&context.members).peers;
        let is_gone =
            |peer: &mut Peer| !views.contains(&PeerView { id: peer.id, address: peer.address });
        let gone: Vec<Peer> = self.nodes.edit(|peers| peers.extract_if(.., is_gone).collect());
        for connection_id in gone
            .iter()
            .flat_map(|peer| [peer.ordinary_link.connection_id, peer.bulk_link.connection_id])
            .flatten()
        {
            self.disconnect(context, connection_id);
        }
        let new = views.iter().filter(|view| !self.contains(view.id));
        let is_large = is_large_cluster(views.len());
        let new: Vec<Peer> = new.map(|view| Peer::new(view.id, view.address, is_large)).collect();
        self.nodes.edit(|peers| peers.extend(new));
        self.pacing.has_changed = true;
        self.tick(context);
    }

    /// Opens missing links, and closes links whose handshake has timed out. Also updates and
    /// publishes the reachability of each peer.
    pub(crate) fn tick(&mut self, context: &mut Context) {
        let now = context.now.moment;
        self.close_broken_splices(context);
        self.tick_relayed_links(context);
        self.check_reachability(context);
        let mut overdue = Vec::new();
        let dead = context.members.nodes.iter().filter(|it| it.state == State::Dead);
        let dead: BTreeSet<NodeId> = dead.filter(|_| self.are_many()).map(|it| it.id).collect();
        for index in 0..self.nodes.len() {
            let (node, address) = (self.nodes[index].id, self.nodes[index].address);
            let delay =
                if dead.contains(&node) { DEAD_PEER_RECONNECT_DELAY } else { RECONNECT_DELAY };
            for lane in LANES {
                let end = self.nodes[index].link_state(lane);
                match end.connection_id {
                    None if end.attempted_at.is_none_or(|at| at + delay <= now) && !end.is_lazy => {
                        end.attempted_at = Some(now);
                        self.connect(context, node, address, lane);
                    }
                    Some(connection_id) if !end.is_open || end.is_lazy => {
                        overdue.push(connection_id);
                    }
                    _ => {}
                }
            }
        }
        overdue.extend(self.unauthenticated.still_unauthenticated(&self.links));
        for key in overdue {
            let Some(link) = self.links.get(key) else { continue };
            if now.since(link.created_at) > LINK_HANDSHAKE_TIMEOUT {
                context.counters.links_closed_for_peer_fault += u64::from(link.is_inbound());
                if let Some(end) = self.outbound_state_by_connection(key) {
                    end.on_hello_timeout();
                }
                self.disconnect(context, key);
            }
        }
    }

    /// Starts connecting to a peer, and queues the hello on the new link.
    pub(super) fn connect(
        &mut self,
        context: &mut Context,
        node: NodeId,
        address: SocketAddr,
        lane: Lane,
    ) {
        let hello = self.handshake.hello(context, node, lane);
        let outlink = OutboundLink::new(node, lane, hello, Path::Direct);
        let mut link = Link::new(Direction::Out(outlink), context.now.moment);
        link = link.sized_for(self.nodes.len());
        write_padding(&mut link.outbox.bytes);
        link::write_hello(&hello, &mut link.outbox.bytes);
        let connection_id = self.links.open(|_| link);
        if let Some(end) = self.link_state(node, lane) {
            end.connection_id = Some(connection_id);
        }
        context.actions.push_back(Action::Connect { stream: connection_id, address });
        self.links.mark_dirty(connection_id);
    }

    /// Registers an inbound link. Its hello follows. Closes the oldest unauthenticated link if
    /// there are too many.
    pub(crate) fn accept(&mut self, context: &mut Context) -> ConnectionId {
        let link = Link::new(Direction::In(InboundLink::default()), context.now.moment);
        let connection_id = self.links.open(|_| link.sized_for(self.nodes.len()));
        if let Some(oldest) =
            self.unauthenticated.register_and_pick_eviction(connection_id, &self.links)
        {
            context.counters.links_closed_for_peer_fault += 1;
            self.disconnect(context, oldest);
        }
        connection_id
    }

    /// Handles a handshake message, or returns the reason to close the link. The message that
    /// completes an outbound link's handshake marks it open and queues `LinkEvent::Opened`.
    pub(crate) fn handle_handshake(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        item: &Item<'_>,
    ) -> Result<(), String> {
        let Some(link) = self.links.mark_dirty(connection_id) else { return Ok(()) };
        self.handshake.handle_message(context, link, item)?;
        match &mut link.direction {
            Direction::In(inbound) => {
                if let Item::Hello { relay_to, .. } = item {
                    inbound.relay_to = *relay_to;
                }
                let to = inbound.relay_to;
                match inbound.source {
                    Some(source) if to.is_some() => {
                        self.splice(context, (source.node, connection_id), to);
                    }
                    Some(source) => self.choose_shard(context, connection_id, source),
                    None => {}
                }
                return Ok(());
            }
            Direction::Out(OutboundLink { path: Path::Direct, .. }) => {}
            _ => return Ok(()),
        }
        if let LinkRemoteEnd::Responder(node, lane) = link.remote() {
            let mut was_lazy = false;
            if let Some(peer) = self.nodes.find_mut(node) {
                let end = peer.link_state(lane);
                (end.is_open, was_lazy) = (true, std::mem::take(&mut end.is_lazy));
                end.unanswered_since = None;
                peer.update_lazy_link();
            }
            if let Item::Welcome(welcome) = item
                && let Some(peer) = self.nodes.find_mut(node)
            {
                peer.features = welcome.features;
            }
            // A lazy link has dropped no message that would have to be repeated.
            self.events.extend((!was_lazy).then_some(LinkEvent::Opened(node, lane)));
        }
        Ok(())
    }

    /// Replaces the secrets, and closes the links whose secret `keyring` revokes. A rotation of
    /// this node's keys closes no link.
    pub(crate) fn set_keyring(&mut self, context: &mut Context, keyring: Keyring) {
        let earlier = std::mem::replace(&mut self.handshake.keyring, keyring);
        let is_revoked = |link: &Link| {
            link.remote() != LinkRemoteEnd::Unauthenticated
                && self.handshake.keyring.revokes(&earlier, link.signature)
        };
        for connection_id in self.links.ids_where(is_revoked) {
            self.disconnect(context, connection_id);
        }
    }

    /// Counts and logs a fault of the other side, and closes the link. An inbound link is sent the
    /// reason first, unless this node has no cluster yet.
    pub(crate) fn close_on_fault(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        why: &str,
    ) {
        context.counters.links_closed_for_peer_fault += 1;
        self.warn(context, connection_id, why);
        // A node that has no cluster yet sends no refusal: the peer is just early and will retry.
        match self
            .links
            .get_mut(connection_id)
            .filter(|link| link.is_inbound() && context.cluster.is_some())
        {
            Some(link) => {
                link::write_refusal(why, &mut link.outbox.bytes);
                link.is_closing = true;
                self.links.mark_dirty(connection_id);
            }
            None => self.disconnect(context, connection_id),
        }
    }

    /// Logs why a link is closed, unless this node has no cluster yet: such links come from peers
    /// of its former instance that have not learned of the restart.
    pub(super) fn warn(&mut self, context: &mut Context, connection_id: ConnectionId, why: &str) {
        match self.link_remote_end(connection_id).filter(|_| context.cluster.is_some()) {
            Some(
                LinkRemoteEnd::Requester(RequestingShard { node, .. })
                | LinkRemoteEnd::Responder(node, _),
            ) => {
                let peer = context.members.node(node).map_or("a node", |node| &node.name);
                context.warn(format!("closed the link with {peer}: {why}"));
            }
            Some(LinkRemoteEnd::Unauthenticated) if !is_about_former_instance(why) => {
                self.unauthenticated.warn(context, why);
            }
            Some(LinkRemoteEnd::Unauthenticated | LinkRemoteEnd::Spliced) | None => {}
        }
    }

    /// Closes a link from this side.
    pub(super) fn disconnect(&mut self, context: &mut Context, connection_id: ConnectionId) {
        context.actions.push_back(Action::Close(connection_id));
        self.on_closed(connection_id);
    }

    /// Handles EOF: the other side of a link will send nothing more. The link is closed once its
    /// output is sent.
    pub(crate) fn on_eof(&mut self, connection_id: ConnectionId) {
        if let Some(link) = self.links.mark_dirty(connection_id) {
            link.eof_received = true;
        }
    }

    /// Removes a link that either side closed. For an outbound link, also discards its batched
    /// requests and queues `LinkEvent::Lost`. For relayed links, the next tick does that.
    pub(crate) fn on_closed(&mut self, connection_id: ConnectionId) {
        self.pacing.has_changed = true;
        let link = match self.links.close(connection_id).map(|link| link.direction) {
            Some(Direction::Out(link)) if link.path == Path::Direct => link,
            Some(Direction::In(InboundLink { source: Some(_), .. })) => {
                return self.events.push_back(LinkEvent::InboundClosed(connection_id));
            }
            _ => return,
        };
        if let Some(peer) = self.nodes.find_mut(link.node) {
            let end = peer.link_state(link.lane);
            *end = OutboundLinkState {
                attempted_at: end.attempted_at,
                failing_for: end.failing_for,
                unanswered_since: end.unanswered_since_after_close(),
                ..OutboundLinkState::default()
            };
            peer.update_lazy_link();
        }
        if !self.is_relayed(link.node) {
            self.events.push_back(LinkEvent::Lost(link.node, link.lane));
        }
    }
}
